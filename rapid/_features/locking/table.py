"""The grantor's table: who holds each lock, and who waits for it in which order."""

from collections import Counter, OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field

from rapid._features.locking.wire import BUSY

WAITERS_LIMIT = 10_000
"""The maximum number of requests that may wait for one lock."""


@dataclass(eq=False, slots=True)
class Entry:
    """A request for a lock in the grantor's table. ``tell`` gets None for a grant, or a refusal's reason."""

    name: str
    limit: int
    waits: bool
    holds: bool
    tell: Callable[[str | None], object]


@dataclass(slots=True)
class _Lock:
    holders: Counter[int] = field(default_factory=Counter)
    """The number of holders that have passed each value of ``limit``."""
    queue: OrderedDict[Entry, None] = field(default_factory=OrderedDict)

    def has_room(self, entry: Entry) -> bool:
        """Return whether another holder would stay within its own ``limit`` and that of every holder."""
        return self.holders.total() < min((entry.limit, *self.holders))


class Table:
    """The holders and waiters of all locks. After :meth:`open`, it grants requests in order of arrival."""

    def __init__(self) -> None:
        self._locks: dict[str, _Lock] = {}
        self._early: dict[Entry, None] = {}
        """The requests that arrived before :meth:`open`. Even a try waits, since its lock may be free."""
        self._is_open = False

    def open(self) -> None:
        """Start granting locks, first to the requests that arrived before all current holders were known."""
        early, self._early, self._is_open = self._early, {}, True
        for entry in early:
            self.add(entry)

    def add(self, entry: Entry) -> None:
        """Add a claim: record an existing holder regardless of limits; grant, queue or refuse a request."""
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
        """Remove a claim, and grant the lock to the waiters that now fit."""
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
