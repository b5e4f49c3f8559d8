"""The tests of ``rapid/_member``."""
