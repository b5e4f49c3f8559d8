"""Receives published messages: orders them, drops repeated ones, and notices those that may be lost."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from math import inf
from typing import Any

from rapid.messaging.backlog import OVERHEAD
from rapid.messaging.batch import LAST, Batch
from rapid.overlay.cut import Removal
from rapid.overlay.member import Member

SILENT_HEARTBEATS = 3
"""Heartbeats that a sender may omit before its messages count as missed."""
STREAMS_REMEMBERED = 1024
"""Streams that are kept after they have ended or fallen silent, to recognise a repeated batch."""
DELIVERIES_PER_TURN = 64
"""Handlers that do not wait give the event loop a turn after so many messages."""


class Stream:
    """The messages of one sending block."""

    def __init__(self, sender: Member, expected: int) -> None:
        self.sender = sender
        self.expected = expected
        """The number of the next message."""
        self.deadline = inf
        """When the sender counts as silent. Infinite once that was reported, or the stream is complete."""
        self.complete = False
        self.queue: deque[bytes | str] = deque()
        """Payloads, and between them the reason for each gap."""
        self.size = 0
        self.task: asyncio.Task[None] | None = None

    @property
    def is_idle(self) -> bool:
        return self.task is None or self.task.done()


class Inbox:
    """Delivers each sender's messages and gaps in order, on a task for each sender.

    A gap waits for the messages before it: a cache that was emptied must not be filled from older messages.
    """

    def __init__(
        self,
        me: Member,
        limit: int,
        deliver: Callable[[Member, bytes], Awaitable[None]],
        report: Callable[[Member, str], Awaitable[None]],
        spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
    ) -> None:
        self.entering = True
        """While true, a stream may begin anywhere: earlier messages were published before the block began."""
        self._limit = limit
        self._deliver = deliver
        self._report = report
        self._spawn = spawn
        self._streams: dict[int, Stream] = {}
        self._notices = Stream(me, 0)
        """The gaps that belong to no known stream."""
        self._size = 0

    @property
    def tasks(self) -> list[asyncio.Task[None]]:
        """The deliveries that are under way."""
        return [one.task for one in (*self._streams.values(), self._notices) if one.task and not one.is_idle]

    def accept(self, sender: Member, batch: Batch, now: float) -> None:
        """Queue the messages of a batch that are new."""
        stream = self._streams.get(batch.session)
        if stream is None:
            self._interrupt(sender, "its block has ended before it had sent everything")
            stream = self._streams[batch.session] = Stream(sender, batch.first if self.entering else 0)
        stream.sender = sender
        if batch.first > stream.expected:
            self._add_gap(stream, f"{batch.first - stream.expected} of its messages did not arrive")
            stream.expected = batch.first
        if new := batch.payloads[stream.expected - batch.first :]:
            stream.expected += len(new)
            size = sum(map(len, new)) + OVERHEAD * len(new)
            self._make_room(size)
            stream.queue.extend(new)
            stream.size += size
            self._size += size
            self._start(stream)
        stream.complete |= bool(batch.flags & LAST)
        stream.deadline = inf if stream.complete else now + SILENT_HEARTBEATS * batch.heartbeat

    def remove(self, gone: Removal) -> None:
        """Report a member that is gone, unless it has left after it had sent everything."""
        member = Member(gone.endpoint, gone.node_id)
        reason = "it has left before it had sent everything" if gone.left else "it has failed"
        if self._interrupt(member, reason):
            return
        streams = [stream for stream in self._streams.values() if stream.sender.node_id == gone.node_id]
        if not (gone.left and streams and streams[-1].complete):
            # it may have entered a block that never reached this member
            self.notify(f"{gone.endpoint} has {'left' if gone.left else 'failed'}")

    def notify(self, reason: str) -> None:
        """Report that messages of any sender may be lost."""
        self._add_gap(self._notices, reason)

    def check_silence(self, now: float) -> None:
        """Report the senders whose heartbeats are overdue, and forget the oldest former ones."""
        for stream in self._streams.values():
            if now > stream.deadline:
                stream.deadline = inf
                self._add_gap(stream, "it is silent")
        former = [key for key, one in self._streams.items() if one.deadline == inf and one.is_idle]
        for key in former[:-STREAMS_REMEMBERED]:
            del self._streams[key]

    def _interrupt(self, sender: Member, reason: str) -> bool:
        """Report the open streams from a member's address, and return whether there were any."""
        found = [
            s for s in self._streams.values() if s.sender.endpoint == sender.endpoint and s.deadline < inf
        ]
        for stream in found:
            stream.deadline = inf
            self._add_gap(stream, reason)
        return bool(found)

    def _make_room(self, size: int) -> None:
        """Drop the longest queues until so many more bytes fit."""
        while self._size and self._size + size > self._limit:
            stream = max(self._streams.values(), key=lambda stream: stream.size)
            self._size -= stream.size
            stream.size = 0
            stream.queue.clear()
            self._add_gap(stream, "the handler is too slow, and its queue has reached queue_limit")

    def _add_gap(self, stream: Stream, reason: str) -> None:
        if not (stream.queue and isinstance(stream.queue[-1], str)):
            stream.queue.append(reason)
            self._start(stream)

    def _start(self, stream: Stream) -> None:
        if stream.is_idle:
            stream.task = self._spawn(self._drain(stream))

    async def _drain(self, stream: Stream) -> None:
        delivered = 0
        while stream.queue:
            item = stream.queue.popleft()
            if isinstance(item, str):
                await self._report(stream.sender, item)
                continue
            stream.size -= len(item) + OVERHEAD
            self._size -= len(item) + OVERHEAD
            await self._deliver(stream.sender, item)
            delivered += 1
            if delivered % DELIVERIES_PER_TURN == 0:
                await asyncio.sleep(0)
