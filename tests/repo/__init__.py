"""The manual, the examples and the scripts."""
