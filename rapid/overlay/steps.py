"""Long computations in steps, so that an event loop can handle other inputs in between.

A computation is a generator that yields the work done since its last yield, in units of about a microsecond,
and returns its result. The units are counted and not timed, so the steps are the same in every run.
"""

from collections.abc import Generator, Iterator, Sequence
from typing import Generic, TypeVar

STEP = 8000
"""The work after which a step ends."""
PAUSE = 1e-6
"""Seconds between two steps of a node. Inputs that arrive together have the same time, and share a step."""
AT_ONCE = 256
"""The number of members that a computation handles between two yields."""

_T = TypeVar("_T")
Work = Generator[int, None, _T]


def complete(work: Work[_T]) -> _T:
    """Run a computation to its end, and return its result."""
    try:
        while True:
            next(work)
    except StopIteration as done:
        result: _T = done.value
        return result


class Computation(Generic[_T]):
    """A computation in progress. ``result`` exists once :meth:`advance` has returned True."""

    def __init__(self, work: Work[_T]) -> None:
        self._work = work
        self.result: _T

    def advance(self) -> bool:
        """Run one step, and return whether it was the last."""
        units = 0
        try:
            while units < STEP:
                units += next(self._work)
        except StopIteration as done:
            self.result = done.value
            return True
        return False


def portions(items: Sequence[_T]) -> Iterator[Sequence[_T]]:
    """Split a sequence into slices of :data:`AT_ONCE` items."""
    for start in range(0, len(items), AT_ONCE):
        yield items[start : start + AT_ONCE]
