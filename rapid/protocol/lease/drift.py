"""Converts durations between clocks that run at different rates (docs/internals/ownership.md)."""

DRIFT = 0.1
"""The largest tolerated deviation of a clock's rate from true time.

Linux lets a clock be corrected by 10 % at most, and chrony corrects large offsets at 8.3 % by default.
"""


def at_most(seconds: float) -> float:
    """Return a clock duration that certainly lasts at most ``seconds`` of true time."""
    return seconds * (1 - DRIFT)


def at_least(seconds: float) -> float:
    """Return a clock duration that certainly lasts at least ``seconds`` of true time."""
    return seconds * (1 + DRIFT)


def at_least_there(seconds: float) -> float:
    """Return a local duration in which another member's clock certainly advances by ``seconds``."""
    return at_least(seconds / (1 - DRIFT))
