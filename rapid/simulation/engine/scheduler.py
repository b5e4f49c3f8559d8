"""Virtual time: an event loop that makes scheduled calls one after another, without waiting."""

from collections.abc import Callable
from heapq import heappop, heappush
from typing import TypeVarTuple

Arguments = TypeVarTuple("Arguments")


class Scheduler:
    """Makes scheduled calls in the order of their times. Time starts at 0 and is measured in seconds.

    The clock advances only from one call to the next. Calls that are due at the same time are made in the
    order in which they were scheduled.
    """

    def __init__(self) -> None:
        self.now: float = 0.0
        self.scheduled: int = 0
        """The number of calls ever scheduled."""
        self.changed: bool = False
        """Set by a call after which :meth:`run` has to evaluate its condition."""
        self._calls: list[tuple[float, int, Callable[..., object], tuple[object, ...]]] = []

    def at(self, moment: float, handler: Callable[[*Arguments], object], *arguments: *Arguments) -> None:
        """Schedule a call of the handler at a time that is not in the past."""
        self.scheduled += 1
        heappush(self._calls, (moment, self.scheduled, handler, arguments))

    def after(self, delay: float, handler: Callable[[*Arguments], object], *arguments: *Arguments) -> None:
        """Schedule a call of the handler ``delay`` seconds from now."""
        self.at(self.now + delay, handler, *arguments)

    def run(self, until: float, condition: Callable[[], bool] | None = None) -> bool:
        """Make all calls that are due up to ``until``, and set the clock to that time.

        Returns True as soon as the condition holds, and False at the end. The condition is evaluated after
        each call that set ``changed``.
        """
        calls = self._calls
        self.changed = False
        while calls and calls[0][0] <= until:
            self.now, _, handler, arguments = heappop(calls)
            handler(*arguments)
            if self.changed and condition is not None:
                self.changed = False
                if condition():
                    return True
        self.now = until
        return False
