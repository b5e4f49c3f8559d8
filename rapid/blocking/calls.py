"""Runs the coroutines behind the blocking API on a thread of the library, while their callers wait.

This event loop is separate from the members' loop, so that a call still times out when that one is blocked.
It runs for as long as a member is open, because Python may refuse to start a thread in an exit function.
"""

import asyncio
import os
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any

from rapid._base.concurrency import green
from rapid._base.concurrency.futures import uncancellable_future
from rapid._base.concurrency.originals import RLock
from rapid._base.concurrency.threads import start_loop
from rapid._base.concurrency.waiting import wait_for_all
from rapid.errors import StateError

type Start[Result] = Callable[[], Coroutine[Any, Any, Result]]


class _Call[Result]:
    """One coroutine that a thread is waiting for, with its result. Its methods run on the event loop."""

    def __init__(self, start: Start[Result]) -> None:
        self._start = start
        self._task: asyncio.Task[None] | None = None
        self.ended: Future[Result] = uncancellable_future()

    def begin(self) -> None:
        self._task = asyncio.create_task(self._await())

    def cancel(self) -> None:
        if self._task is not None:
            self._task.get_loop().call_soon(self._task.cancel)  # after its first step, so that it cleans up
        elif not self.ended.done():
            self.ended.set_exception(asyncio.CancelledError())

    async def _await(self) -> None:
        try:
            self.ended.set_result(await self._start())
        except BaseException as error:  # SystemExit would end the loop of all calls
            self.ended.set_exception(error)


class CallLoop:
    """The event loop for blocking calls. It runs while it has users. Safe in threads and signal handlers."""

    def __init__(self) -> None:
        self._reset()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        self._lock = RLock()
        self._users: set[object] = set()
        self._loop: asyncio.AbstractEventLoop | None = None

    def enter(self, user: object) -> asyncio.AbstractEventLoop:
        """Return the event loop, started if necessary, and keep it running until ``user`` has left.

        Raises :class:`StateError` if its thread cannot start.
        """
        with self._lock:
            self._users.add(user)
            if self._loop is None:
                green.require_supported()
                try:
                    self._loop = start_loop("rapid calls")
                except RuntimeError as error:
                    raise StateError(f"the library's thread cannot be started: {error}") from error
            return self._loop

    def leave(self, user: object) -> None:
        """Unregister a user of the event loop, and stop the loop after the last one. Idempotent."""
        with self._lock:
            self._users.discard(user)
            if not self._users and self._loop is not None:
                loop, self._loop = self._loop, None
                loop.call_soon_threadsafe(loop.stop)

    def run[Result](self, start: Start[Result]) -> Result:
        """Run a coroutine on the event loop with the caller's context variables, and wait for its result.

        An exception in the caller, such as Ctrl-C, cancels the coroutine, and is raised after its clean-up.
        A second one cancels the clean-up, and a third one ends the wait.
        """
        call = _Call(start)
        try:
            loop = self.enter(call)
            try:
                loop.call_soon_threadsafe(call.begin)
                wait_for_all([call.ended])
            finally:
                try:
                    _cancel(call, loop)
                finally:
                    _cancel(call, loop)
        finally:
            self.leave(call)
        return call.ended.result()


def _cancel(call: _Call[Any], loop: asyncio.AbstractEventLoop) -> None:
    if not call.ended.done():
        loop.call_soon_threadsafe(call.cancel)
        wait_for_all([call.ended])


CALLS = CallLoop()
