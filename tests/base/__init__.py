"""The tests of ``rapid/_base``."""
