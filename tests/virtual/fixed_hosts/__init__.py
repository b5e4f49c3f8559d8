"""Two to five hosts with fixed seeds: each way to start them, and to restart them."""
