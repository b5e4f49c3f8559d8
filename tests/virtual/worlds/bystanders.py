"""Tasks of the whole process that some work happens to start. The work's end must not disturb them."""

import asyncio
from contextlib import suppress
from contextvars import copy_context

PERIOD = 0.4


class Bystander:
    """A client library with a background task, and a server's connection with a task for each request."""

    def __init__(self, violate, step):
        self._violate, self._step = violate, step
        self._task = None
        self._requests = set()

    def start(self):
        """Start the background task, if this is the client's first use."""
        if self._task is None:
            self._task = self._create_task(self._stay_connected(), copy_context())

    def request(self, context):
        """Serve a request in the context of work that has ended."""
        task = self._create_task(asyncio.sleep(0.05), context.copy())
        self._requests.add(task)
        task.add_done_callback(self._requests.discard)

    def _create_task(self, coroutine, context):
        task = asyncio.create_task(coroutine, context=context)
        task.add_done_callback(self._check)
        return task

    def _check(self, task):
        if task.cancelled():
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
