"""The tests of ``scripts/mutation``."""
