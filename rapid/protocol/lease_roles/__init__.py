"""A member's part in the leases of one epoch. ``lease/`` has the rules, and the state that outlives it."""
