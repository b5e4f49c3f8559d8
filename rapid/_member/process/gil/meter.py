"""Measures how long the calling thread waits for the GIL, and how long it does not run for other reasons.

A thread that waits for the GIL wakes once in each switch interval, and the kernel counts each of these
wake-ups. A thread that is suspended, or waits for a processor, has none.
"""

import sys
from collections import deque
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Any, NamedTuple

from rapid._base.concurrency.green import count_threads
from rapid._base.concurrency.originals import monotonic

if TYPE_CHECKING and sys.platform != "linux":  # where no meter is made
    resource: Any
else:
    with suppress(ImportError):
        import resource

STALL = 0.05
"""The shortest delay, in seconds, that is recorded as a stall."""
STALLS_KEPT = 512
TIMER_SLACK = 0.0001
"""Seconds by which the kernel prolongs each timed wait."""
SLOWEST_WAKEUP = 5
"""The factor by which a loaded machine may prolong each timed wait. A longer delay is no wait for the GIL."""
WAKEUPS_OF_START = 50
"""The number of wake-ups between two sleeps that are not blamed on the GIL while gRPC starts its threads."""
STRAY_WAKEUPS = 5
"""The number of wake-ups in one measurement that may have causes other than the GIL, such as a mutex."""
WAKEUPS_OF_WRITE = 15
"""The wake-ups that a disk causes during one write of the state file: about three for each fsync."""


class Wait(NamedTuple):
    """The time that the thread has waited for the GIL since the previous reading."""

    seconds: float
    step: float
    """An upper bound of the average seconds between two wake-ups. It is below the switch interval only if the
    GIL's holder keeps releasing it for a moment."""


NO_WAIT = Wait(0.0, inf)


class Meter:
    """Measures one thread's waits for the GIL. Other threads may read its attributes."""

    def __init__(self) -> None:
        self.waited = 0.0
        """The total seconds that the thread has waited for the GIL."""
        self.stalls = deque[tuple[float, float, bool]](maxlen=STALLS_KEPT)
        """The last long delays: when each ended, its seconds, and whether it was a wait for the GIL."""
        self.wakeups_of_work = WAKEUPS_OF_START
        self.restart()

    def restart(self) -> None:
        """Start measuring the calling thread from now, ignoring the time since the last reading."""
        self._read_at = self._counted_at = monotonic()
        self._usage = resource.getrusage(resource.RUSAGE_THREAD)
        self._process_wakeups = resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw

    def read(self, now: float, slack: float, slept: float, may_have_slept: float) -> Wait:
        """Return how long this thread has waited for the GIL since the last reading.

        Meanwhile the thread has slept at most once, for between ``slept`` and ``may_have_slept`` seconds.
        ``slack`` is the extra time by which the kernel may prolong its timed waits.
        """
        before, usage = self._usage, resource.getrusage(resource.RUSAGE_THREAD)
        wakeups = usage.ru_nvcsw - before.ru_nvcsw - (may_have_slept > 0)
        idle = now - self._read_at - (usage.ru_utime + usage.ru_stime - before.ru_utime - before.ru_stime)
        self._usage, self._read_at = usage, now
        wait, late = NO_WAIT, idle - may_have_slept
        if wakeups > (0 if may_have_slept else self.wakeups_of_work):
            span, timed = max(0.0, idle - slept), wakeups * (sys.getswitchinterval() + slack + TIMER_SLACK)
            seconds = max(min(span, timed), min(late, SLOWEST_WAKEUP * timed))
            wait = Wait(seconds, span / max(1, wakeups - STRAY_WAKEUPS))
            self.waited += seconds
            if seconds >= STALL:
                self.stalls.append((now, seconds, True))
        if (paused := late - wait.seconds) >= STALL:
            self.stalls.append((now, paused, False))
        return wait

    def skip_write(self, now: float, *, is_starved: bool = False) -> bool:
        """Exclude the disk write since the last reading from the measured delays, and return True.

        If waits for the GIL explain the write's duration, exclude nothing and return False.
        """
        wakeups = resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw - self._usage.ru_nvcsw
        # beside a busy application any wake-up may be for the GIL: a disk with a cache causes none
        timed = (wakeups - (0 if is_starved else WAKEUPS_OF_WRITE)) * (sys.getswitchinterval() + TIMER_SLACK)
        if SLOWEST_WAKEUP * timed > now - self._read_at:
            return False
        self._usage, self._read_at = resource.getrusage(resource.RUSAGE_THREAD), now
        return True

    def count_waiters(self, now: float, during: float = inf) -> float:
        """Return how many threads have waited for the GIL at a time, on average since the last call.

        ``during`` limits the seconds of that average, for a load that has only just begun.
        """
        total = resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw
        wakeups, span = total - self._process_wakeups, min(during, now - self._counted_at)
        self._counted_at, self._process_wakeups = now, total
        waiters = wakeups * (sys.getswitchinterval() + TIMER_SLACK) / max(span, STALL)
        return max(1.0, min(waiters, count_threads()))
