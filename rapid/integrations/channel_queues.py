"""The channels and groups of one process, for the channel layer."""

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress

from rapid._base.concurrency.futures import resolve
from rapid._base.concurrency.originals import RLock
from rapid._member.process.clock import clock

GAP = b""
"""The marker in a queue at the position where messages were lost."""


class _Channel:
    def __init__(self, capacity: int) -> None:
        self.capacity = capacity
        self.queue: deque[tuple[float, bytes]] = deque()
        """The messages, each with the time of its arrival."""
        self.groups: dict[str, None] = {}
        self.readers: list[asyncio.Future[None]] = []
        self.used = clock()


class Queues:
    """Bounded queues that any thread and any event loop may use.

    A message leaves its queue only in the step that returns it, so a cancelled reader loses none.

    Args:
        capacity: Returns the most messages of a channel.
        expiry: Seconds after which an unread message is dropped.
        group_expiry: Seconds after which a channel without a reader leaves its groups.
        watchers: The group whose channels get :data:`GAP` for their losses.
        dropped: Called with the reason for each loss.
    """

    def __init__(
        self,
        capacity: Callable[[str], int],
        expiry: float,
        group_expiry: float,
        watchers: str,
        dropped: Callable[[str], None],
    ) -> None:
        self._capacity = capacity
        self._expiry = expiry
        self._group_expiry = group_expiry
        self._watchers = watchers
        self._dropped = dropped
        self._channels: dict[str, _Channel] = {}
        self._groups: dict[str, dict[str, _Channel]] = {}
        self._lock = RLock()
        self._swept = clock()

    def put(self, name: str, message: bytes) -> bool:
        """Queue a message, or return False when the channel is full."""
        with self._lock:
            return self._put(self._find(name), message, clock())

    def put_group(self, group: str, message: bytes) -> None:
        with self._lock:
            self._sweep()
            now = clock()
            for channel in self._groups.get(group, {}).values():
                self._put(channel, message, now)

    async def get(self, name: str) -> bytes:
        while True:
            with self._lock:
                channel = self._find(name)
                channel.used = clock()
                self._expire(channel, channel.used)
                if channel.queue:
                    return channel.queue.popleft()[1]
                channel.readers.append(reader := asyncio.get_running_loop().create_future())
            try:
                await reader
            finally:
                with self._lock, suppress(ValueError):
                    channel.used = clock()
                    channel.readers.remove(reader)

    def add(self, group: str, name: str) -> None:
        with self._lock:
            channel = self._groups.setdefault(group, {})[name] = self._find(name)
            channel.groups[group], channel.used = None, clock()

    def discard(self, group: str, name: str) -> None:
        with self._lock:
            if (channel := self._groups.get(group, {}).pop(name, None)) is not None:
                del channel.groups[group]
                if not self._groups[group]:
                    del self._groups[group]

    def clear(self) -> None:
        with self._lock:
            self._groups.clear()
            for channel in self._channels.values():
                channel.groups.clear()
                channel.queue.clear()

    def _find(self, name: str) -> _Channel:
        self._sweep()
        if (channel := self._channels.get(name)) is None:
            channel = self._channels[name] = _Channel(self._capacity(name))
        return channel

    def _put(self, channel: _Channel, message: bytes, now: float) -> bool:
        self._expire(channel, now)
        fits = message == GAP or len(channel.queue) < channel.capacity
        if not fits:
            self._dropped("it has reached its capacity")
            message = GAP
        if message != GAP or (self._watchers in channel.groups and not _is_gap(channel.queue, -1)):
            channel.queue.append((now, message))
            readers, channel.readers = channel.readers, []
            for reader in readers:
                with suppress(RuntimeError):  # its loop is closed
                    reader.get_loop().call_soon_threadsafe(resolve, reader, None)
        return fits

    def _expire(self, channel: _Channel, now: float) -> None:
        queue, has_lost = channel.queue, False
        while queue and queue[0][0] < now - self._expiry:
            has_lost = True
            if queue.popleft()[1] != GAP:
                self._dropped("a message has expired")
        if has_lost and self._watchers in channel.groups and not _is_gap(queue, 0):
            queue.appendleft((queue[0][0] if queue else now, GAP))

    def _sweep(self) -> None:
        """Drop expired messages and idle channels, at most once per expiry period."""
        if (now := clock()) < self._swept + min(self._expiry, self._group_expiry):
            return
        self._swept = now
        for name, channel in list(self._channels.items()):
            self._expire(channel, now)
            if not channel.readers and channel.used < now - self._group_expiry:
                for group in list(channel.groups):
                    self.discard(group, name)
            if not (channel.readers or channel.groups or channel.queue):
                del self._channels[name]


def _is_gap(queue: deque[tuple[float, bytes]], index: int) -> bool:
    return bool(queue) and queue[index][1] == GAP
