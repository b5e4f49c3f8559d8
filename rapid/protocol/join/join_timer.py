"""Warnings and the timeout of a process that waits for a cluster."""

from math import inf

from rapid.settings import Settings

LONGEST = 64
"""The longest time between two warnings, in ``join_warning``."""


def is_bootstrapped(size: int, version: int, expected: int) -> bool:
    """Return whether a view has ``expected`` members, or its version shows that the start is over.

    While a cluster only grows, its version is at most its size.
    """
    return size >= expected or version > size


class JoinTimer:
    """Schedules the warnings of a process that waits to join a cluster, and the timeout of a rejoin.

    The first warning is due after ``settings.join_warning``, and each further one after twice as long.
    ``ends`` is when the process gives up, and ``due`` the next time at which either is due.
    """

    def __init__(self, settings: Settings, now: float, *, rejoining: bool) -> None:
        self.rejoining = rejoining
        self.ends = now + settings.rejoin_timeout if rejoining else inf
        self._began = now
        self._pause = settings.join_warning
        self._longest = LONGEST * settings.join_warning
        self._warn_at = now + self._pause

    @property
    def due(self) -> float:
        return min(self._warn_at, self.ends)

    def elapsed(self, now: float) -> float:
        """Seconds since the beginning."""
        return now - self._began

    def on_warned(self, now: float) -> None:
        """Schedule the next warning."""
        self._pause = min(2 * self._pause, self._longest)
        self._warn_at = now + self._pause
