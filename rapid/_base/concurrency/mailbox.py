"""Passes work to an event loop on another thread, with one wake-up for a whole batch."""

import asyncio
from collections import deque
from collections.abc import Callable
from contextvars import Context
from typing import TypeVarTuple

Arguments = TypeVarTuple("Arguments")


def find_running_loop() -> asyncio.AbstractEventLoop | None:
    """Return the event loop that runs on this thread, or None."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


class Mailbox:
    """Runs functions on an event loop, in order. Thread-safe.

    ``loop.call_soon_threadsafe()`` writes to a socket each time. A mailbox does so once, until the loop
    wakes up. It runs at most ``batch`` functions in one turn of the loop.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, batch: int = 256) -> None:
        self.loop = loop
        self._batch = batch
        self._queue: deque[tuple[Callable[..., object], tuple[object, ...]]] = deque()
        self._scheduled = False
        # otherwise a whole batch would run with the context variables of its first sender
        self._context = Context()

    @property
    def is_here(self) -> bool:
        """Whether the caller runs on the mailbox's loop."""
        return find_running_loop() is self.loop

    def post(self, function: Callable[[*Arguments], object], *arguments: *Arguments) -> bool:
        """Schedule a function that does not raise. Return False when the loop is closed."""
        if self.loop.is_closed():
            return False
        self._queue.append((function, arguments))
        if not self._scheduled:
            self._scheduled = True
            try:
                schedule = self.loop.call_soon if self.is_here else self.loop.call_soon_threadsafe
                schedule(self._drain, context=self._context)
            except RuntimeError:  # the loop was closed meanwhile
                return False
        return True

    def _drain(self) -> None:
        # reset first, so that a function posted from now on gets a wake-up of its own
        self._scheduled = False
        queue = self._queue
        for _ in range(min(len(queue), self._batch)):
            function, arguments = queue.popleft()
            function(*arguments)
        if queue and not self._scheduled:
            self._scheduled = True
            self.loop.call_soon(self._drain, context=self._context)
