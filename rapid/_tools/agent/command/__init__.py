"""Runs another program as exclusive work, for ``rapid run``."""
