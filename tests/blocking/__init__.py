"""The tests of ``rapid/blocking``."""
