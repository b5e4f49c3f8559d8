"""What careless work leaves behind: schedulers that nobody stops, and helpers that survive a cancellation."""

import asyncio
from contextlib import suppress

PERIOD = 0.7
LATE_RUNS = 5
"""How often a scheduler fires after the next owner has begun. It then stops, to save time."""
POLL = 0.25
CLEANUP_TIMEOUT = 10.0
"""The limit for a helper that hangs in its clean-up. The default of five minutes would outlast the world."""


class Scheduler:
    """Runs a job of a turn in a new task from a timer, as APScheduler does."""

    def __init__(self, oracle, turn, *, cancel_tasks):
        self._oracle, self._turn, self._cancel_tasks = oracle, turn, cancel_tasks
        self._loop, self._left = asyncio.get_running_loop(), LATE_RUNS
        self._next = self._loop.call_later(PERIOD, self._wake_up)

    def stop(self):
        self._next.cancel()

    def _wake_up(self):
        self._next = self._loop.call_soon(self._submit)

    def _submit(self):
        if self._oracle.is_over(self._turn):
            self._left -= 1
            self._oracle.counts["late jobs"] += 1
        if self._left:
            self._next = self._loop.call_later(PERIOD, self._wake_up)
        self._loop.create_task(self._run(self._count_strays()))

    async def _run(self, strays):
        if self._cancel_tasks:
            self._oracle.step(self._turn)
        elif self._oracle.is_over(self._turn):
            await asyncio.sleep(0.001)  # the library's thread does the counting
            if self._count_strays() == strays:
                self._oracle.violate("strays are counted", f"{self._turn.item} on {self._turn.worker}")

    def _count_strays(self):
        return self._turn.worker.cluster.stats.get("exclusive_stray_tasks", 0)


class Helper:
    """A task that a lock's body cancels at its end, and that goes on for as long as the lock is held.

    It measures the time in its own steps, which a suspension or a wrong clock affects as it does the library.
    """

    def __init__(self, oracle, lease, *, hangs):
        self._oracle, self._lease, self._hangs = oracle, lease, hangs
        self.is_released = False
        self.task = asyncio.create_task(self._run())

    async def _run(self):
        with suppress(asyncio.CancelledError):
            try:
                await asyncio.Future()
            finally:
                self._oracle.counts["swallowed cancellations"] += 1
                if self._hangs:
                    await self._expect_release(CLEANUP_TIMEOUT)
        await self._expect_release(self._lease / 10)

    async def _expect_release(self, seconds):
        for _ in range(round((seconds + 2) / POLL)):
            await asyncio.sleep(POLL)
            if self.is_released:
                return
        self._oracle.violate("locks are released", f"a helper has kept its lock for over {seconds:g} s")
