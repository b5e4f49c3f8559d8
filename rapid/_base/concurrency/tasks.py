"""Holds tasks, to which an event loop has only weak references, and deals with their cancellation."""

import asyncio
import sys
from collections.abc import AsyncIterator, Coroutine
from concurrent.futures import Future
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext, suppress
from math import inf
from typing import Any, cast

_held: dict[asyncio.AbstractEventLoop, set[asyncio.Task[Any]]] = {}
"""Only the thread of a loop changes its set."""


def create_held_task[Result](coroutine: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
    """Create a task that lives until it is done or its loop is closed, even if nothing else refers to it."""
    loop = asyncio.get_running_loop()
    task = loop.create_task(coroutine)
    if loop not in _held:
        for closed in [one for one in _held.copy() if one.is_closed()]:
            _held.pop(closed, None)
    _held.setdefault(loop, set()).add(task)
    task.add_done_callback(_release)
    return task


def _release(task: asyncio.Task[Any]) -> None:
    tasks = _held.get(task.get_loop(), set())
    tasks.discard(task)
    if not tasks:
        _held.pop(task.get_loop(), None)


def is_cancelled(task: asyncio.Task[Any]) -> bool:
    """Return whether a task was cancelled. This is reliable only if it runs no code of the application."""
    return task.cancelling() > 0 or task.cancelled()


def is_being_closed(error: BaseException, task: asyncio.Task[Any] | None) -> bool:
    """Return whether ``error`` comes from closing a task's coroutine, as the garbage collector does."""
    if not isinstance(error, asyncio.CancelledError | GeneratorExit):
        return False
    return task is None or asyncio.current_task(task.get_loop()) is not task


def shield_from_anyio(error: BaseException | None) -> AbstractContextManager[object]:
    """Return a context manager that protects the clean-up after ``error`` from anyio's cancellation.

    A cancelled scope of anyio would otherwise cancel every wait in the clean-up.

    ``Task.cancel()`` still interrupts the clean-up.
    """
    anyio = sys.modules.get("anyio") if isinstance(error, asyncio.CancelledError) else None
    if anyio is None or anyio.current_effective_deadline() > -inf:
        return nullcontext()
    return cast("AbstractContextManager[object]", anyio.CancelScope(shield=True))


async def wait_despite_cancellation(future: Future[Any], seconds: float) -> None:
    """Wait up to ``seconds`` for a future, ignoring cancellation. The caller must re-raise that."""
    now, waiting = asyncio.get_running_loop().time, asyncio.wrap_future(future)
    deadline = now() + seconds
    while not waiting.done() and now() < deadline:
        with suppress(asyncio.CancelledError), shield_from_anyio(asyncio.CancelledError()):
            await asyncio.wait([waiting], timeout=deadline - now())
            break
    waiting.cancel()  # otherwise asyncio would log its error


@asynccontextmanager
async def limit_running_time(seconds: float) -> AsyncIterator[None]:
    """Like ``asyncio.timeout``, but count in tenths, so that a suspension or a blocked loop uses only one."""
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def count(left: int) -> None:
        nonlocal timer
        if left:
            timer = loop.call_later(seconds / 10, count, left - 1)
        else:
            limit.reschedule(loop.time())

    async with asyncio.timeout(None) as limit:
        timer = loop.call_later(seconds / 10, count, 9)
        try:
            yield
        finally:
            timer.cancel()
