"""The grantor's table: who holds each name, and who waits in which order."""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field

from rapid._features.locking.wire import BUSY

WAITERS_LIMIT = 10_000
"""The most claims that wait for one name."""


@dataclass(eq=False, slots=True)
class Entry:
    """A member's claim. ``tell`` sends it a verdict: None for a grant, or the reason for a refusal."""

    name: str
    limit: int
    waits: bool
    holds: bool
    tell: Callable[[str | None], object]


@dataclass(slots=True)
class _Lock:
    holders: Counter[int] = field(default_factory=Counter)
    """The number of holders with each limit."""
    queue: OrderedDict[Entry, None] = field(default_factory=OrderedDict)

    def has_room(self, entry: Entry) -> bool:
        """Return whether one more holder respects each limit, so that a writer excludes later readers."""
        return self.holders.total() < min((entry.limit, *self.holders))


class Table:
    """Grants in the order of arrival, from :meth:`open` on. A name without claims takes no memory."""

    def __init__(self) -> None:
        self._locks: dict[str, _Lock] = {}
        self._early: dict[Entry, None] = {}
        """The waiters from before :meth:`open`. Even a try waits: its name may turn out to be free."""
        self._is_open = False

    def open(self) -> None:
        """Begin to grant, because all holders are known."""
        early, self._early, self._is_open = self._early, {}, True
        for entry in early:
            self.add(entry)

    def add(self, entry: Entry) -> None:
        """Record a holder whatever the limits, since it holds already. Grant, queue or refuse any other."""
        if not (entry.holds or self._is_open):
            self._early[entry] = None
            return
        lock = self._locks.get(entry.name) or self._locks.setdefault(entry.name, _Lock())
        if entry.holds:
            lock.holders[entry.limit] += 1
        elif not entry.waits and (lock.queue or not lock.has_room(entry)):
            entry.tell(BUSY)
        elif len(lock.queue) >= WAITERS_LIMIT:
            entry.tell(f"{WAITERS_LIMIT} requests wait for it, which is the limit")
        else:
            lock.queue[entry] = None
            self._grant(lock)

    def remove(self, entry: Entry) -> None:
        """Drop a claim, and grant to the waiters that it has kept out."""
        self._early.pop(entry, None)
        if (lock := self._locks.get(entry.name)) is not None:
            if entry.holds:
                lock.holders -= {entry.limit: 1}
            lock.queue.pop(entry, None)
            self._grant(lock)
            if not lock.holders:  # then nobody waits either
                del self._locks[entry.name]

    def _grant(self, lock: _Lock) -> None:
        # nobody overtakes the first waiter, or a stream of readers would starve a writer
        while lock.queue and lock.has_room(first := next(iter(lock.queue))):
            del lock.queue[first]
            lock.holders[first.limit] += 1
            first.holds = True
            first.tell(None)
