"""A stream of reports for any number of readers on one event loop. Each reads at its own speed."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator

from rapid.agent.reports import Report, now

KEPT = 1024
"""The number of reports that are kept for slow or reconnecting readers."""


class Events:
    """Reports in order, numbered from 1. The last ``kept`` reports can still be read."""

    def __init__(self, kept: int = KEPT) -> None:
        self._reports: deque[Report] = deque(maxlen=kept)
        self.last = 0
        """The number of the newest report."""
        self._closed = False
        self._appended = asyncio.Event()

    def append(self, report: Report) -> None:
        """Add a report for all readers."""
        self.last += 1
        self._reports.append(report)
        self._wake()

    def close(self) -> None:
        """End the stream. Readers stop after the last report."""
        self._closed = True
        self._wake()

    def can_resume(self, after: int) -> bool:
        """Whether all reports after this number can still be read."""
        return self.last - len(self._reports) <= after <= self.last

    async def follow(self, after: int, heartbeat: float) -> AsyncIterator[tuple[int, Report | None]]:
        """Yield each report with a number above ``after``, and None after ``heartbeat`` seconds without one.

        A reader that is too far behind gets the event ``reports skipped`` with the number of missed reports.
        """
        while True:
            while after < self.last:
                first = self.last - len(self._reports) + 1
                if after + 1 < first:
                    yield first - 1, now("reports skipped", skipped=first - 1 - after)
                    after = first - 1
                    continue
                after += 1
                yield after, self._reports[after - first]
            if self._closed:
                return
            news = self._appended
            try:
                async with asyncio.timeout(heartbeat):
                    await news.wait()
            except TimeoutError:
                yield after, None

    def _wake(self) -> None:
        news, self._appended = self._appended, asyncio.Event()
        news.set()
