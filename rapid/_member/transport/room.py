"""The room that a member has for the connections of clients. Runs on the library's thread.

One rule covers the streams of views and of calls. **Clients keep at most two thirds of the file descriptors
that the rest of the process leaves free, and the connection that was idle for longest gives way.** The last
third takes new members, the application's new files and the handshakes of further clients, until the next
measurement has made room again.

A client that loses its place only becomes slower: it polls for views, and connects again for its next call.
"""

import asyncio
import sys
from collections import Counter
from collections.abc import Callable
from operator import attrgetter
from typing import Protocol

from rapid._base.concurrency.originals import select
from rapid._base.log import log
from rapid._member.transport import capacity

SHARE = 2 / 3
"""The share of the free descriptors that clients may keep."""
MEASURE_EVERY = 1.0
"""Seconds between two counts of the free descriptors, while clients are connected."""
FULL = "too many clients to keep connected"
"""The event in the log when the first client finds no free place."""


class Place(Protocol):
    """A stream of a client. Each has a connection of its own."""

    @property
    def idle_time(self) -> float:
        """Seconds since its last use; negative while it is in use."""

    def give_way(self) -> None:
        """End the stream, so that the client closes its connection."""


class ClientRoom:
    """Admits the streams of clients, and ends some when the process needs their descriptors.

    ``count_member_streams`` stands in for the count of open descriptors where the system has none.
    """

    def __init__(self, stats: Counter[str], count_member_streams: Callable[[], int]) -> None:
        self._stats, self._count_member_streams = stats, count_member_streams
        self._loop = asyncio.get_running_loop()
        self._limit = capacity.descriptor_limit()
        self.has_descriptors = hasattr(select, "poll")
        """Whether each connection takes a descriptor. It does not on Windows and in test networks."""
        self._places: dict[Place, None] = {}
        self._measuring: asyncio.TimerHandle | None = None
        self._was_full = False
        self.size = 0
        """The number of places at the last measurement."""

    @property
    def remedy(self) -> str:
        """How to get more room."""
        spread = "spread the clients' work over more members"
        return f"raise its `ulimit -n`, or {spread}" if self.size < capacity.MAX_CLIENTS else spread

    def enter(self, place: Place) -> bool:
        """Give a new stream a free place, or that of a stream which is idler. Return False without one."""
        if self._measuring is None:
            self._measure()
        if len(self._places) >= self.size:
            if not self._was_full:
                self._was_full = True
                log.warning(FULL, limit=self.size, consequence="some become slower", remedy=self.remedy)
            idlest = max(self._places, key=attrgetter("idle_time"))
            if idlest.idle_time < 0 or idlest.idle_time <= place.idle_time:
                return False
            self._evict(idlest)
        self._places[place] = None
        self._measure_later()
        return True

    def leave(self, place: Place) -> None:
        """Free the place of a stream, if it has one."""
        self._places.pop(place, None)

    def close(self) -> None:
        """Stop measuring."""
        if self._measuring is not None:
            self._measuring.cancel()

    def _measure_later(self) -> None:
        if self._places and self._measuring is None:
            self._measuring = self._loop.call_later(MEASURE_EVERY, self._measure)

    def _measure(self) -> None:
        places, self._measuring = self._places, None
        share = int(SHARE * (self._count_free() + len(places)))
        self.size = min(capacity.MAX_CLIENTS, max(capacity.MIN_STREAMS, share))
        if len(places) > self.size:
            for place in sorted(places, key=attrgetter("idle_time"))[self.size :]:
                if place.idle_time >= 0:
                    self._evict(place)
        elif 2 * len(places) < self.size:
            self._was_full = False
        self._measure_later()

    def _evict(self, place: Place) -> None:
        self._stats["streams_evicted_inbound"] += 1
        del self._places[place]
        place.give_way()

    def _count_free(self) -> int:
        # gRPC's limit on connections stays as it was at the start
        limit = min(self._limit, capacity.descriptor_limit())
        if not self.has_descriptors:
            return limit - self._count_member_streams() - len(self._places)
        return _count_free_descriptors(limit, 2 * capacity.MAX_CLIENTS)


def _count_free_descriptors(limit: int, most: int) -> int:
    """Count the free ones among the ``most`` highest descriptors, which the system assigns last.

    That takes one system call. Listing ``/dev/fd`` would wait for the GIL after each entry.
    """
    if sys.platform == "win32":
        raise NotImplementedError("Windows has no poll()")
    poll = select.poll()
    for descriptor in range(max(0, limit - most), limit):
        poll.register(descriptor, select.POLLIN)
    return sum(events == select.POLLNVAL for _, events in poll.poll(0))
