"""Holds tasks, to which an event loop has only weak references, and tells how they end."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar

Result = TypeVar("Result")

_held: dict[asyncio.AbstractEventLoop, set[asyncio.Task[Any]]] = {}
"""Only the thread of a loop changes its set."""


def create_held_task(coroutine: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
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
    """Return whether an error that was just raised ends a task from outside, as the collector does."""
    if not isinstance(error, asyncio.CancelledError | GeneratorExit):
        return False
    return task is None or asyncio.current_task(task.get_loop()) is not task
