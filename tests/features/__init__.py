"""The tests of ``rapid/_features``."""
