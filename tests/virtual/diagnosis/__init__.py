"""Runs ``rapid status`` in random worlds, and follows its remedies."""
