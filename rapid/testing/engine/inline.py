"""Calls the functions that are meant for worker threads on the event loop, where they take no time."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import copy_context
from importlib import import_module
from importlib.util import find_spec
from typing import Any
from unittest.mock import patch

from rapid._member.process.environment import environment
lazy from rapid.testing.engine.scheduler import Scheduler


def call_inline[Result](function: Callable[..., Result], *arguments: Any) -> Result:
    """Call a function as a worker thread would: without a running event loop."""
    loop = asyncio.get_running_loop()
    asyncio._set_running_loop(None)
    try:
        return function(*arguments)
    finally:
        asyncio._set_running_loop(loop)


@contextmanager
def running_inline(scheduler: Scheduler) -> Iterator[None]:
    """Make AnyIO (Starlette, FastAPI) call functions inline instead of in threads, if the run is set to."""
    with ExitStack() as patches:
        if scheduler.runs_inline and find_spec("anyio") is not None:
            backend = import_module("anyio._backends._asyncio").AsyncIOBackend
            on_thread = backend.run_sync_in_worker_thread

            async def run_sync(function: Callable[..., object], arguments: Any, **options: Any) -> object:
                if not environment().is_virtual:
                    return await on_thread(function, arguments, **options)
                await asyncio.sleep(0)
                return copy_context().run(call_inline, function, *arguments)

            patches.enter_context(patch.object(backend, "run_sync_in_worker_thread", staticmethod(run_sync)))
        yield
