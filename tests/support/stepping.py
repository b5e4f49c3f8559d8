"""Virtual time for harnesses that interleave scheduled calls with timers of their own."""

from heapq import heappop
from math import inf

from rapid.simulation.engine.scheduler import Scheduler


class SteppingScheduler(Scheduler):
    """A scheduler whose calls can be made one at a time."""

    @property
    def due(self) -> float:
        """The time of the next call. Infinite when there is none."""
        return self._calls[0][0] if self._calls else inf

    def step(self) -> None:
        """Advance the clock to the next scheduled call, and make that call. There must be one."""
        moment, _, handler, arguments = heappop(self._calls)
        if moment > self.now:
            self.now = moment
        handler(*arguments)
