"""Lets a singleton's exit wait for the library's calls that its function has moved to threads.

Cancelling ``asyncio.to_thread`` does not stop the thread. An application closes its database after the exit,
and closing a SQLite connection that a thread uses crashes Python.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from rapid._base.concurrency.originals import Lock
from rapid.views.token import FencingToken

POLL = 0.02
"""Seconds between checks. A wake-up from the thread would overtake the application's code around the call."""


class ThreadCalls:
    """Counts the library calls that a singleton's ``run`` is making on threads, so the exit can wait."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._running = 0
        self._token: FencingToken | None = None
        self._closed = False

    def track(self, token: FencingToken) -> None:
        """Start counting the library calls of the current task, and of threads with its context variables."""
        self._token = token
        _current.set(self)

    async def close(self) -> None:
        """Refuse further calls with the singleton's fencing token, and wait for the running ones."""
        with self._lock:
            self._closed = True
        while self._running:  # noqa: ASYNC110 - see POLL
            await asyncio.sleep(POLL)

    @contextmanager
    def _count(self, token: FencingToken) -> Iterator[bool]:
        with self._lock:
            self._running += 1
            admitted = not (self._closed and token == self._token)
        try:
            yield admitted
        finally:
            with self._lock:
                self._running -= 1


_current: ContextVar[ThreadCalls | None] = ContextVar("rapid.thread_calls", default=None)


@contextmanager
def keep_context_open(token: FencingToken) -> Iterator[bool]:
    """Keep the calling singleton's context from exiting until the ``with`` block ends.

    Yield False if the context that had this fencing token has already exited.
    """
    with (_current.get() or ThreadCalls())._count(token) as admitted:
        yield admitted
