"""Wakes the tasks that wait for a condition to change."""

import asyncio
from collections.abc import Callable
from math import inf

from rapid._base.concurrency.futures import resolve
from rapid._member.process.clock import clock


class Wakeup:
    """A reusable notification: each :meth:`fire` wakes all tasks that are waiting. For one event loop."""

    def __init__(self) -> None:
        self._waiters: dict[asyncio.Future[None], None] = {}

    def fire(self) -> None:
        waiters, self._waiters = self._waiters, {}
        for waiter in waiters:
            resolve(waiter, None)

    async def wait(self, seconds: float = inf) -> None:
        """Wait until the next :meth:`fire`, for at most so many seconds."""
        loop = asyncio.get_running_loop()
        waiter = loop.create_future()
        self._waiters[waiter] = None
        timer = None if seconds == inf else loop.call_later(seconds, resolve, waiter, None)
        try:
            await waiter
        finally:
            self._waiters.pop(waiter, None)
            if timer is not None:
                timer.cancel()

    async def until(self, condition: Callable[[], object], deadline: float) -> bool:
        """Wait for a condition, and return whether it holds by the deadline."""
        while not condition():
            if (left := deadline - clock()) <= 0:
                return False
            await self.wait(left)
        return True
