"""Lets synchronous code use an async context manager, by running it on a new thread and event loop."""

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager
from threading import current_thread
from typing import Any

from rapid._base.concurrency.futures import create_future, submit
from rapid._base.concurrency.threads import run_loop, start_thread
from rapid._base.concurrency.waiting import Event, wait_for_all, wait_for_result
from rapid._base.log import log
from rapid._features.work.origin import create_call_context
from rapid._member.runtime.services.stop import entering_thread
from rapid.errors import NotExecuted, OutcomeUnknown, StateError

CLOSE_TIMEOUT = 1.0
"""Seconds that the exit waits for the event loop to close. An abandoned function may keep it open."""


class LoopContext:
    """Keeps an async context manager entered on its own thread, from :meth:`enter` to :meth:`exit`."""

    def __init__(
        self, context: AbstractAsyncContextManager[object], limit: Callable[[float], float] = float
    ) -> None:
        self._context, self._limit = context, limit  # it shortens a wait to the time that the exit has left
        self._end: tuple[asyncio.AbstractEventLoop, asyncio.Event] | None = None
        """The context's event loop, and the event that makes the context exit."""
        self._began = False
        self._entered: Future[None] = create_future()
        self._ended: Future[None] = create_future()
        self._callers: set[Event] = set()
        self._ended.add_done_callback(self._wake_callers)

    def enter(self) -> None:
        """Start the thread, and wait until it has entered the context; propagate any error of the entry.

        Raises:
            StateError: It was entered before, or no thread can be started.
        """
        if self._began:
            raise StateError("this context can be entered only once; create a new one")
        self._began, self._caller = True, current_thread()
        try:
            try:
                start_thread(self._run, "rapid block", inherits=True)
            except RuntimeError as error:
                self._ended.cancel()
                raise StateError(f"the thread of this context cannot be started: {error}") from error
            wait_for_result(self._entered)
        except BaseException:  # a signal handler may raise anything, at any moment
            self._entered.add_done_callback(lambda _: self._stop())
            raise

    def exit(self) -> BaseException | None:
        """Exit the context, wait until it has ended, and return its exception, which is already logged."""
        self._stop()
        wait_for_all([self._ended])
        return self._ended.exception()

    def call[Result](self, call: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        """Run a call to an item's owner on the context's event loop, and wait for the response."""
        if self._end is None or self._ended.done():
            raise StateError("calls are possible only inside the context; use it in `with`")
        coroutine = call()
        try:
            response = create_call_context().run(submit, coroutine, self._end[0])
        except RuntimeError:
            coroutine.close()
            raise NotExecuted("the context has ended") from None
        woken = Event()
        try:
            self._callers.add(woken)
            response.add_done_callback(lambda _: woken.set())
            if not self._ended.done():
                woken.wait()
            if not response.done() or response.cancelled():
                raise OutcomeUnknown("the context has ended before the response arrived")
            return response.result()
        finally:
            self._callers.discard(woken)
            response.cancel()  # after Ctrl-C

    def _wake_callers(self, _: object) -> None:
        for woken in self._callers.copy():
            woken.set()

    def _stop(self) -> None:
        if self._end is not None and not self._ended.done():
            loop, end = self._end
            try:
                loop.call_soon_threadsafe(end.set)
            except RuntimeError:  # it has ended meanwhile
                return

    # on the thread

    def _run(self) -> None:
        try:
            run_loop(self._stay_in_context())
        except BaseException as error:
            self._finish(error)
        else:
            self._finish(None)

    async def _stay_in_context(self) -> None:
        loop, failure = asyncio.get_running_loop(), None
        entering_thread.set(self._caller)
        try:
            async with self._context:
                end = asyncio.Event()
                self._end = loop, end
                self._entered.set_result(None)
                await end.wait()
        except BaseException as error:
            failure = error
            raise
        finally:
            loop.call_later(self._limit(CLOSE_TIMEOUT) if self._end else CLOSE_TIMEOUT, self._finish, failure)

    def _finish(self, error: BaseException | None) -> None:
        if self._ended.done():
            return
        if error is None:
            self._ended.set_result(None)
            return
        if not self._entered.done():
            self._entered.set_exception(error)
        else:
            log.error("a block on threads has failed, and calls nothing any more", exc_info=error)
        self._ended.set_exception(error)
