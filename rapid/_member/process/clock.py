"""The clocks of the running code's :mod:`~rapid._member.process.environment`."""

from rapid._member.process.environment import environment

__all__ = ["clock", "wall_clock_ns"]


def clock() -> float:
    """Return the protocol's time in seconds. It never goes backwards, and advances during a suspension."""
    return environment().clock()


def wall_clock_ns() -> int:
    """Return the nanoseconds since the Unix epoch. This clock may be set at any time."""
    return environment().wall_clock_ns()


def wall_clock_origin() -> float:
    """Return the time of :func:`clock` at which the wall clock read zero."""
    return clock() - wall_clock_ns() / 1e9
