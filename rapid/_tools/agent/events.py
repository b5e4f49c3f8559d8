"""A stream of reports for any number of readers on any event loops. Each reads at its own speed."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import suppress

from rapid._base.concurrency.originals import Lock
from rapid._tools.agent.reports import Report, now

KEPT = 1024
"""The number of reports that are kept for slow or reconnecting readers."""


class Events:
    """A thread-safe log of a member's events, numbered from 1. It retains the last ``kept`` reports."""

    def __init__(self, kept: int = KEPT) -> None:
        self._reports: deque[Report] = deque(maxlen=kept)
        self.last = 0
        """The number of the newest report."""
        self._closed = False
        self._lock = Lock()
        self._waiting: dict[asyncio.Event, asyncio.AbstractEventLoop] = {}

    def append(self, report: Report) -> None:
        """Add an event to the log, and wake its readers."""
        with self._lock:
            self.last += 1
            self._reports.append(report)
        self._wake()

    def close(self) -> None:
        """End the stream. Readers stop after the last report."""
        self._closed = True
        self._wake()

    def can_resume(self, after: int) -> bool:
        """Return whether the log still has all events whose number is above ``after``."""
        with self._lock:
            return self.last - len(self._reports) <= after <= self.last

    async def follow(self, after: int, heartbeat: float) -> AsyncIterator[tuple[int, Report | None]]:
        """Yield each report with a number above ``after``, and None after ``heartbeat`` seconds without one.

        A reader that is too far behind gets the event ``reports skipped`` with the number of missed reports.
        """
        news = asyncio.Event()
        while True:
            while after < self.last:
                after, report = self._read_next(after)
                yield after, report
            if self._closed:
                return
            news.clear()
            self._waiting[news] = asyncio.get_running_loop()
            try:
                if after == self.last and not self._closed:  # another thread may have come first
                    async with asyncio.timeout(heartbeat):
                        await news.wait()
            except TimeoutError:
                yield after, None
            finally:
                del self._waiting[news]

    def _read_next(self, after: int) -> tuple[int, Report]:
        with self._lock:
            first = self.last - len(self._reports) + 1
            if after + 1 < first:
                return first - 1, now("reports skipped", skipped=first - 1 - after)
            return after + 1, self._reports[after + 1 - first]

    def _wake(self) -> None:
        for news, loop in self._waiting.copy().items():
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(news.set)
