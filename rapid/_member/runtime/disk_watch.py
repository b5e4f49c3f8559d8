"""Times the writes of the state file. Each blocks the library's thread, and so all its members."""

import asyncio
import os
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from typing import NamedTuple
from weakref import WeakKeyDictionary

from rapid._base.concurrency.originals import monotonic
from rapid._base.log import log
from rapid._member.runtime import causes
from rapid.protocol.reasons import Reason
lazy from rapid._member.process.gil.selector import GilSelector
lazy from rapid.settings import Settings

NOTABLE, KEPT = 0.05, 512
"""The seconds from which a write is recorded, and the most writes that are kept."""
SLOW, SLOW_AT_LEAST = 0.1, 0.25
"""A write is slow from this fraction of the lease on, but never below this many seconds. Each view takes
several writes."""
WARN_EVERY = 60.0
"""The fewest seconds between two warnings, unless the second write takes twice as long."""


@dataclass
class _Write:
    file: str
    began_at: float
    ended_at: float = inf


class DiskStall(NamedTuple):
    """A run of consecutive writes: its end and total seconds, and the file and seconds of its longest."""

    ended_at: float
    seconds: float
    file: str
    longest: float

    def explain(self) -> Reason:
        return causes.explain_slow_write(self.file, self.longest)


_writes = WeakKeyDictionary[asyncio.AbstractEventLoop, deque[_Write]]()
"""The writes of at least ``NOTABLE`` seconds on each library loop. The last one may be in progress."""


class DiskWatch:
    """Times one member's writes, and lists the slow writes of all members on ``loop``, for any thread."""

    def __init__(
        self,
        settings: Settings,
        loop: asyncio.AbstractEventLoop,
        clock: Callable[[], float],
        counts: Counter[str],
    ) -> None:
        self._clock, self._counts, self._began_at = clock, counts, clock()
        self._gil: GilSelector | None = getattr(loop, "gil", None)
        self._writes = _writes.setdefault(loop, deque(maxlen=KEPT))
        # even under a long lease, a write that outlasts a probe brings the member closer to its eviction
        self._slow = max(SLOW_AT_LEAST, min(SLOW * settings.lease, settings.probe_timeout))
        self._seconds = 0.0
        self._warned_at, self._warned_of = -inf, 0.0

    @contextmanager
    def time_write(self, file: str | os.PathLike[str]) -> Iterator[None]:
        """Time the ``with`` block in which the library's thread writes this file."""
        if self._gil is not None:
            self._gil.read(monotonic())
        self._writes.append(write := _Write(os.fspath(file), self._clock()))
        try:
            yield
        finally:
            write.ended_at = self._clock()
            seconds = write.ended_at - write.began_at
            # SQLite releases the GIL, so a busy application delays a write too
            gil = self._gil
            is_disk = gil is None or gil.meter.skip_write(monotonic(), is_starved=gil.is_starved)
            if seconds < NOTABLE or not is_disk:
                self._writes.pop()
            self._counts["state_writes"] += 1
            if is_disk:
                self._record(write, seconds)

    def _record(self, write: _Write, seconds: float) -> None:
        self._seconds += seconds
        self._counts["state_write_milliseconds"] = int(1000 * self._seconds)
        if seconds < self._slow:
            return
        self._counts["slow_state_writes"] += 1
        if write.ended_at >= self._warned_at + WARN_EVERY or seconds >= 2 * self._warned_of:
            self._warned_at, self._warned_of = write.ended_at, seconds
            log.warning(
                "the disk of the state file is slow",
                file=write.file,
                seconds=round(seconds, 2),
                remedy=causes.FASTER_DISK,
            )

    def list_stalls(self, within: float) -> list[DiskStall]:
        """Return the runs of writes that have blocked the library's thread in the last ``within`` seconds."""
        now, stalls = self._clock(), list[DiskStall]()
        for write in self._writes.copy():
            ended_at = min(write.ended_at, now)
            seconds = ended_at - write.began_at
            stall = DiskStall(ended_at, seconds, write.file, seconds)
            if stalls and write.began_at - stalls[-1].ended_at < seconds:
                earlier = stalls.pop()
                stall = earlier if earlier.longest > seconds else stall
                stall = stall._replace(ended_at=ended_at, seconds=earlier.seconds + seconds)
            stalls.append(stall)
        return [stall for stall in stalls if stall.ended_at > max(now - within, self._began_at)]

    def find_slowest(self, within: float) -> DiskStall | None:
        """Return the stall with the longest write of the last ``within`` seconds, if that write was slow."""
        slow = (stall for stall in self.list_stalls(within) if stall.longest >= self._slow)
        return max(slow, key=lambda stall: stall.longest, default=None)

    def explain(self, within: float) -> Reason | None:
        """Name the longest slow write of the last ``within`` seconds, with its remedy."""
        return (stall := self.find_slowest(within)) and stall.explain()
