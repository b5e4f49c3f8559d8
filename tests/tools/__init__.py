"""The tests of ``rapid/_tools``."""
