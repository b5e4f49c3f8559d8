"""The timers of an epoch: single deadlines, and parts with deadlines of their own."""

from collections.abc import Iterable
from math import inf
from operator import attrgetter
from typing import Protocol


class Timed(Protocol):
    """Anything that has to be woken at the time ``due``, which is infinite while there is nothing to do."""

    @property
    def due(self) -> float: ...


class Timer:
    """A single deadline, ``due``, which its owner polls with :meth:`fires`."""

    __slots__ = ("due",)

    def __init__(self) -> None:
        self.due: float = inf

    @property
    def is_running(self) -> bool:
        return self.due < inf

    def stop(self) -> None:
        self.due = inf

    def fires(self, now: float) -> bool:
        """Stop the timer if it is due, and return whether it was."""
        if now < self.due:
            return False
        self.due = inf
        return True


_DUE = attrgetter("due")


def earliest(timers: Iterable[Timed]) -> float:
    """Return the time at which the first of these is due."""
    due: float = min(map(_DUE, timers))
    return due
