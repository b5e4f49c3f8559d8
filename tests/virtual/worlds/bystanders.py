"""Tasks of the whole process that some work happens to start. Only the work's failure may end them."""

import asyncio
from contextlib import suppress
from contextvars import copy_context
from functools import partial

PERIOD = 0.4


class Starter:
    """A lock's body, or a schedule's ticks under one lease. Use ``with`` around each tick."""

    def __init__(self, is_lost):
        self._is_lost, self._is_interrupted = is_lost, False

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self._is_interrupted |= kind is asyncio.CancelledError

    @property
    def ends_tasks(self):
        """The manual's two reasons for which the tasks end without ``cancel_tasks``."""
        return self._is_interrupted or self._is_lost()


class Bystander:
    """A client library with a background task, and a server's connection with a task for each request."""

    def __init__(self, violate, step):
        self._violate, self._step = violate, step
        self._task = None
        self._requests = set()

    def start(self, *starters):
        """Start the background task, unless it is running."""
        if self._task is None or self._task.done():
            self._task = self._create_task(self._stay_connected(), copy_context(), starters)

    def request(self, context, *starters):
        """Serve a request in the context of work that has ended."""
        task = self._create_task(asyncio.sleep(0.05), context.copy(), starters)
        self._requests.add(task)
        task.add_done_callback(self._requests.discard)

    def _create_task(self, coroutine, context, starters):
        task = asyncio.create_task(coroutine, context=context)
        task.add_done_callback(partial(self._check, starters))
        return task

    def _check(self, starters, task):
        if task.cancelled() and not any(one.ends_tasks for one in starters):
            how = f"{task.get_coro().__name__} was cancelled"
            # later, because the end of the process cancels it too
            task.get_loop().call_later(0.01, self._violate, "bystanders", how)

    async def _stay_connected(self):
        """Its group and its timeout cancel it again and again."""
        while True:
            with suppress(ExceptionGroup):
                async with asyncio.TaskGroup() as group:
                    group.create_task(self._read())
            with suppress(TimeoutError):
                async with asyncio.timeout(PERIOD):
                    await asyncio.Future()
            self._step()

    async def _read(self):
        await asyncio.sleep(PERIOD)
        raise ConnectionError
