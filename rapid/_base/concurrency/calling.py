"""Calls the application's functions: callbacks, handlers, checks and providers.

An application's function can cancel the task that runs it. So neither a ``CancelledError`` nor
``cancelling()`` on that task means that the library should stop. A caller checks its own state instead, or a
task that runs no application code.
"""

import asyncio
from collections.abc import Callable, Coroutine
from inspect import isawaitable
from typing import Any

from rapid._base.concurrency.tasks import create_held_task

type Outcome = tuple[Any, BaseException | None]
"""The result of a call and None, or None and its exception."""
type Spawn = Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]]
"""Creates a task, and holds it until it is done."""


async def attempt(
    function: Callable[..., object], *arguments: object, is_awaited: Callable[[object], bool] = isawaitable
) -> Outcome:
    """Call a function on the current task, awaiting it if needed. Return ``(result, exception)``."""
    try:
        result: Any = function(*arguments)
        if result is not None and is_awaited(result):
            result = await result
    except BaseException as error:  # a caller whose coroutine is closed gets a GeneratorExit of its own
        return None, error
    return result, None


async def attempt_apart(function: Callable[..., object], *arguments: object) -> Outcome:
    """Call a function on a new task, and return ``(result, exception)``.

    If the caller is cancelled, cancel the call, wait for it to end, and re-raise the cancellation.
    """
    outcome: Outcome = None, asyncio.CancelledError()

    async def call() -> None:
        nonlocal outcome  # a pending cancellation would discard the task's result
        outcome = await attempt(function, *arguments)

    task, cancellation = create_held_task(call()), None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:
            cancellation = error
            task.cancel()
    if cancellation is not None:
        raise cancellation
    return outcome


class Worker:
    """Runs ``work()`` on one task at a time, and starts a new task whenever ``is_due()`` is still true.

    ``work`` calls the application's functions, and keeps its progress outside its task. It returns as soon as
    a call may have affected the task, for example by cancelling it.
    """

    def __init__(
        self, work: Callable[[], Coroutine[Any, Any, None]], is_due: Callable[[], bool], spawn: Spawn
    ) -> None:
        self.task: asyncio.Task[None] | None = None
        self._work, self._is_due, self._spawn = work, is_due, spawn
        self._is_busy = False

    def wake(self) -> None:
        """Start a task for ``work``, if work is due and no task is running."""
        if not self._is_busy and self._is_due():
            self._is_busy = True  # first, because an eager task may wake this again
            self.task = self._spawn(self._work())
            self.task.add_done_callback(self._replace)

    def _replace(self, ended: asyncio.Task[None]) -> None:
        self.task, self._is_busy = None, False
        self.wake()
