"""Receives published messages: orders them, drops repeated ones, and notices those that may be lost."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Container, Iterator
from contextvars import Context, copy_context
from functools import partial
from typing import cast

from rapid._base.concurrency.calling import Spawn, Worker
from rapid._base.concurrency.originals import RLock
from rapid._features.messaging.backlog import OVERHEAD
from rapid._features.messaging.batch import EARLY, FINAL, Batch
from rapid.overlay.cut import Removal
from rapid.overlay.member import Member

STREAMS_REMEMBERED = 1024
"""How many removed senders are remembered, to recognise a repeated batch if one of them returns."""
DELIVERIES_PER_TURN = 64
"""Delivery yields to the event loop after this many messages, in case the handler never awaits."""


class Stream:
    """The received messages of one sender that wait for the handler."""

    def __init__(self, sender: Member, expected: int) -> None:
        self.sender = sender
        self.expected = expected
        """The number of the next message."""
        self.is_final = False
        """Whether the sender has said that it will publish nothing more."""
        self.queue: deque[bytes | str] = deque()
        """The undelivered payloads in order. A str between them is the reason for a possible loss."""
        self.size = 0
        self.worker: Worker | None = None

    @property
    def is_idle(self) -> bool:
        return self.worker is None or self.worker.task is None


class Inbox:
    """Delivers each sender's messages in order, on one task per sender, and reports possible losses.

    A loss is reported only after the messages before it were handled: a cache that ``missed`` has emptied
    must not be refilled from older messages. ``deliver`` returns whether its message was handled. Any thread
    may take the next messages from its last argument, because a thread for each would cost too much.
    """

    def __init__(
        self,
        me: Member,
        limit: int,
        deliver: Callable[[Member, bytes, Iterator[bytes]], Awaitable[bool]],
        report: Callable[[Member, str], Awaitable[None]],
        spawn: Spawn,
        is_stopped: Callable[[], bool],
    ) -> None:
        self.entering = True
        """True while the context is being entered. Messages published before then do not count as lost."""
        self.has_publishers = False
        """Whether any member is known to have published on this topic."""
        self._limit = limit
        self._deliver = deliver
        self._report = report
        self._spawn = spawn
        self._is_stopped = is_stopped
        self._streams: dict[int, Stream] = {}
        self._notices = Stream(me, 0)
        """The reports of possible losses that belong to no known sender."""
        self._size = 0
        self._lock = RLock()
        """Guards the queues and their sizes against :meth:`_take_more`."""

    @property
    def tasks(self) -> list[asyncio.Task[None]]:
        """The tasks that are currently delivering messages."""
        workers = (one.worker for one in (*self._streams.values(), self._notices))
        return [worker.task for worker in workers if worker and worker.task]

    def accept(self, sender: Member, batch: Batch) -> None:
        """Queue a batch's messages for the handler, skipping duplicates and recording any gap."""
        self.has_publishers |= bool(batch.first or batch.payloads)
        stream = self._streams.get(batch.origin)
        if batch.flags & EARLY and (stream is None or batch.first > stream.expected):
            return
        if stream is None:  # a later sender numbers from 0, so any higher number is a gap
            stream = self._streams[batch.origin] = Stream(sender, batch.first if self.entering else 0)
        stream.sender = sender
        if batch.first > stream.expected:
            self._add_gap(stream, f"{batch.first - stream.expected} of its messages did not arrive")
            stream.expected = batch.first
        # a repeated batch overlaps what has arrived
        if new := batch.payloads[stream.expected - batch.first :]:
            stream.expected += len(new)
            size = sum(map(len, new)) + OVERHEAD * len(new)
            with self._lock:
                self._make_room(size)
                stream.queue.extend(new)
                stream.size += size
                self._size += size
            self._start(stream)
        stream.is_final |= bool(batch.flags & FINAL)

    def accept_farewell(self, batch: Batch) -> None:
        """Accept the final batch of a sender that has left the view, so that no false loss is reported."""
        if batch.flags & FINAL and (stream := self._streams.get(batch.origin)) is not None:
            self.accept(stream.sender, batch)

    def remove(self, gone: Removal) -> None:
        """Report that a removed member's messages may be lost, unless its final batch has arrived."""
        if not self._find(gone.member).is_final:
            self.suspect(
                gone.member, "has left without confirming its last message" if gone.left else "has failed"
            )

    def suspect(self, sender: Member, reason: str) -> None:
        """Report that messages of one sender may be lost."""
        self._add_gap(self._find(sender), f"{sender.endpoint} {reason}")

    def notify(self, reason: str) -> None:
        """Report that messages of any sender may be lost."""
        self._add_gap(self._notices, reason)

    def forget_former(self, view: Container[Member]) -> None:
        """Limit memory use by dropping the oldest records of senders that are no longer in the view."""
        if len(self._streams) > STREAMS_REMEMBERED:
            former = [key for key, one in self._streams.items() if one.sender not in view and one.is_idle]
            for key in former[:-STREAMS_REMEMBERED]:
                del self._streams[key]

    def _find(self, sender: Member) -> Stream:
        found = (stream for stream in self._streams.values() if stream.sender.node_id == sender.node_id)
        return next(found, self._notices)

    def _make_room(self, size: int) -> None:
        """Drop the senders' longest message queues until ``size`` more bytes fit, and record each loss."""
        while self._size and self._size + size > self._limit:
            stream = max(self._streams.values(), key=lambda stream: stream.size)
            self._size -= stream.size
            stream.size = 0
            stream.queue.clear()
            self._add_gap(stream, "the handler is too slow, and its queue has reached queue_limit")

    def _add_gap(self, stream: Stream, reason: str) -> None:
        with self._lock:
            if not (stream.queue and isinstance(stream.queue[-1], str)):  # one call of missed covers both
                stream.queue.append(reason)
        self._start(stream)

    def _start(self, stream: Stream) -> None:
        if stream.worker is None:
            stream.worker = Worker(partial(self._drain, stream), partial(self._is_due, stream), self._spawn)
        stream.worker.wake()

    def _is_due(self, stream: Stream) -> bool:
        return bool(stream.queue) and not self._is_stopped()

    def _take(self, stream: Stream) -> bytes | str:
        with self._lock:
            if not isinstance(item := stream.queue.popleft(), str):
                stream.size -= len(item) + OVERHEAD
                self._size -= len(item) + OVERHEAD
        return item

    def _take_more(self, stream: Stream) -> Iterator[bytes]:
        """Yield the queued messages before the next loss; only one turn's, as a greenlet may never yield."""
        for _ in range(DELIVERIES_PER_TURN):
            with self._lock:
                if not stream.queue or isinstance(stream.queue[0], str):
                    return
                item = self._take(stream)
            yield cast("bytes", item)

    async def _drain(self, stream: Stream) -> None:
        """Deliver one sender's queued messages; return early if a handler cancels or alters the shared task.

        A handler alters the task by leaving a context variable changed.

        A task for each message would cost more than most handlers.
        """
        delivered, context, task = 0, copy_context(), asyncio.current_task()
        assert task is not None, "the worker has one"
        while stream.queue:
            if isinstance(item := self._take(stream), str):
                await self._report(stream.sender, item)
            elif not await self._deliver(stream.sender, item, self._take_more(stream)):
                stream.queue.appendleft("the handler has raised an exception")
            if task.cancelling() or not _is_unchanged(context):
                return
            delivered += 1
            if delivered % DELIVERIES_PER_TURN == 0:
                await asyncio.sleep(0)


def _is_unchanged(before: Context) -> bool:
    """Return whether all context variables still refer to the same objects as in ``before``."""
    now = copy_context()
    return len(now) == len(before) and all(now.get(key, now) is value for key, value in before.items())
