"""Random worlds of 22 to 300 members with the default settings: python -m tests.virtual.worlds large."""
