"""Cancels the body of an ``async with`` before its first step without the lock.

A timer would come too late after a host has slept, or for a step that is already due. The task is the
application's, so its coroutine cannot be wrapped as that of exclusive work is. A callback is kept ahead of
each step instead. Only private attributes of asyncio allow that, so `make other-python` repeats the tests of
locks under a newer Python.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from rapid.locking.claims import HeldLock


class Guard:
    """Watches the task of one body."""

    def __init__(self) -> None:
        self._watched: tuple[asyncio.Task[Any], HeldLock] | None = None
        self._has_cancelled = False

    @contextmanager
    def cancelling(self, held: HeldLock | None) -> Iterator[None]:
        """Surround the body. Swallow the cancellation unless the task has others too, as a timeout does."""
        if held is None or (task := asyncio.current_task()) is None:
            yield
            return
        self._watched, others = (task, held), task.cancelling()
        task.get_loop().call_soon(self._precede_step)
        try:
            yield
        except asyncio.CancelledError:
            if not self._has_cancelled or task.cancelling() > others + 1:
                raise
        finally:
            self._watched = None
            if self._has_cancelled:
                task.uncancel()

    def check(self) -> None:
        """Cancel the body if it must stop."""
        if self._watched is not None and not self._has_cancelled:
            task, held = self._watched
            self._has_cancelled = held.stop.is_set() and task.cancel()

    def _precede_step(self, _: object = None) -> None:
        self.check()
        if self._watched is None or self._has_cancelled or (task := self._watched[0]).done():
            return
        awaited = getattr(task, "_fut_waiter", None)
        if awaited is None or awaited.done():  # the step is due, so this runs between it and the next one
            task.get_loop().call_soon(self._precede_step)
            return
        # callbacks run in the order of their addition, and one of the others resumes the task
        others = list(getattr(awaited, "_callbacks", None) or ())
        for callback, _context in others:
            awaited.remove_done_callback(callback)
        awaited.add_done_callback(self._precede_step)
        for callback, context in others:
            awaited.add_done_callback(callback, context=context)
