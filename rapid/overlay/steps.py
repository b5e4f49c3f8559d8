"""Long computations in steps, so that an event loop can handle other inputs in between.

A computation is a generator that yields the work done since its last yield, in units of about a microsecond,
and returns its result. The units are counted and not timed, so the steps are the same in every run.
"""

from collections.abc import Generator, Iterator, Sequence

STEP = 8000
"""The work after which a step ends."""
PAUSE = 1e-6
"""Seconds between two steps of a node. Inputs that arrive together have the same time, and share a step."""
AT_ONCE = 256
"""The number of members that a computation handles between two yields."""

type Work[T] = Generator[int, None, T]


def complete[T](work: Work[T]) -> T:
    """Run a computation to its end, and return its result."""
    try:
        while True:
            next(work)
    except StopIteration as done:
        result: T = done.value
        return result


class Computation[T]:
    """A computation in progress. ``result`` exists once :meth:`advance` has returned True."""

    def __init__(self, work: Work[T]) -> None:
        self._work = work
        self.result: T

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


def portions[T](items: Sequence[T]) -> Iterator[Sequence[T]]:
    """Split a sequence into slices of :data:`AT_ONCE` items."""
    for start in range(0, len(items), AT_ONCE):
        yield items[start : start + AT_ONCE]
