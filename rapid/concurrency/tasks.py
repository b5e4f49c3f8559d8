"""Tells the end of a task from an exception that only looks like it."""

from __future__ import annotations

import asyncio
from typing import Any


def is_own_end(error: BaseException, task: asyncio.Task[Any] | None) -> bool:
    """Whether an error that was just raised ends the task itself, and so must be raised again.

    That is so when the task is cancelled, or when its coroutine is closed from outside. But code that the
    task calls may raise ``CancelledError`` and ``GeneratorExit`` as well, when it awaits something that was
    ended that way.
    """
    if not isinstance(error, asyncio.CancelledError | GeneratorExit):
        return False
    return task is None or task.cancelling() > 0 or asyncio.current_task(task.get_loop()) is not task
