"""Passes changes to the callbacks of ``subscribe`` and ``watch``, on an event loop or on a thread."""

from __future__ import annotations

import asyncio
import inspect
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar, copy_context
from logging import WARNING
from typing import Any, TypeGuard

from rapid.callables import refuse_coroutine
from rapid.concurrency.calling import Worker, attempt
from rapid.concurrency.futures import uncancellable_future
from rapid.concurrency.tasks import create_held_task, is_cancelled
from rapid.errors import StateError
from rapid.log import log
from rapid.runtime.feed import Feed
from rapid.views.differences import Call
from rapid.views.view import Change

Callback = Callable[[Change], Awaitable[None] | None]
ListCalls = Callable[[Change], Iterable[Call]]

SLOW_CALL = 30.0
"""Seconds after which an awaited callback gets a warning, because all later calls wait for it."""
CLOSE_GRACE = 1.0
"""Seconds that closing waits for a running call of ``watch``."""
FUTURE_GRACE = 3.0
"""Seconds that ``watch`` waits for an awaitable other than a coroutine. It may last as long as its member."""

_own_call: ContextVar[Future[None] | None] = ContextVar("rapid watch call", default=None)
_origin: ContextVar[object] = ContextVar("rapid subscriber's call", default=None)
"""Identifies a call, also in the tasks that it starts."""


class WatchCalls:
    """The running calls of a member's watches, which should be over when the application cleans up."""

    def __init__(self, feed: Feed) -> None:
        self._feed = feed
        self._running: dict[Future[None], object] = {}

    @contextmanager
    def admit(self, callback: object) -> Iterator[bool]:
        """Surround a call, and yield whether it may begin."""
        ended = uncancellable_future()
        self._running[ended] = callback  # first: finish() looks after the feed has closed
        _own_call.set(ended)
        try:
            yield not self._feed.closed
        finally:
            self._running.pop(ended, None)
            ended.set_result(None)

    async def finish(self) -> None:
        """Wait a moment for the calls. Late ones go on, because they may be saving data."""
        ends = [end for end in self._running.copy() if end is not _own_call.get()]
        if not ends:
            return
        await asyncio.wait([asyncio.wrap_future(end) for end in ends], timeout=CLOSE_GRACE)
        for end in ends:
            if (callback := self._running.pop(end, None)) is not None:
                log.report(WARNING, "a callback of watch outlasts its member", callback=repr(callback))


class _Sentinel(asyncio.Task[Any]):
    """A task that runs no callback, and tells when another one begins to wait for it."""

    def __init__(self, awaited: Callable[[_Sentinel], None], ended: Callable[[_Sentinel], None]) -> None:
        self.relief, self._awaited = asyncio.Event(), awaited
        super().__init__(self.relief.wait())
        super().add_done_callback(ended)

    def add_done_callback(self, *arguments: Any, **options: Any) -> None:
        self._awaited(self)
        super().add_done_callback(*arguments, **options)


class Subscription:
    """Makes the calls that ``list_calls`` returns for each change, one at a time, on one event loop.

    With ``watches`` it follows the rules of ``watch``, and otherwise those of ``subscribe``.
    """

    def __init__(self, feed: Feed, list_calls: ListCalls, watches: WatchCalls | None) -> None:
        self._feed = feed
        self._changes = feed.reader()
        self._list_calls = list_calls
        self._watches = watches
        self._due: deque[Call] = deque()
        self._lasting: set[asyncio.Future[Any]] = set()
        self._ended = False
        self._is_finished = False
        self._running: object = None
        self._is_draining = False
        """Whether the running call has waited for the sentinel, which then stays away until its end."""

    def begin(self) -> None:
        if not self._ended:
            self._context = copy_context()
            self._post_sentinel()
            self._worker = Worker(self._work, self._goes_on, self._spawn)
            self._worker.wake()

    def end(self) -> None:
        """Stop: no callback is called anymore. Thread-safe and idempotent."""
        self._ended = True
        self._changes.close()

    def _goes_on(self) -> bool:
        return not (self._is_finished or is_cancelled(self._sentinel))

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        return self._context.run(create_held_task, work)

    def _post_sentinel(self) -> None:
        """A shutdown cancels the sentinel together with the worker; a callback cancels only the worker."""
        self._sentinel = _Sentinel(self._on_sentinel_awaited, self._on_sentinel_ended)
        self._is_draining = False

    def _on_sentinel_awaited(self, sentinel: _Sentinel) -> None:
        if sentinel is self._sentinel and self._running is not None and _origin.get() is self._running:
            self._is_draining = True
            sentinel.relief.set()

    def _on_sentinel_ended(self, sentinel: _Sentinel) -> None:
        if self._is_draining or sentinel is not self._sentinel:
            return
        worker = self._worker.task
        if sentinel.cancelled() and worker is not None and not (worker.done() or worker.cancelling()):
            self._post_sentinel()  # a callback has cancelled all tasks but its own
            return
        if sentinel.cancelled() and not (self._ended or self._feed.closed):
            log.warning("a subscription was cancelled while its member runs")
        self.end()

    async def _work(self) -> None:
        try:
            while not self._ended:
                if not self._due:
                    self._due.extend(self._list_calls(await anext(self._changes)))
                elif not await self._call(*self._due.popleft()):
                    return
        except StopAsyncIteration:
            pass
        except StateError as error:
            log.error("a subscription has ended", reason=str(error))
        finally:
            self._context = copy_context()  # later calls see the variables that earlier ones have set
        self._is_finished = True
        self._sentinel.relief.set()

    async def _call(self, callback: Callable[[Any], object], argument: object) -> bool:
        """Make a call, and return whether the next may use the same task.

        Calls share one until it is cancelled: a call may exit a context that an earlier one has entered.
        """
        task = asyncio.current_task()
        assert task is not None, "the worker has one"
        warning: asyncio.TimerHandle | None = None

        def is_awaited(result: object) -> bool:
            nonlocal warning
            if isinstance(result, Coroutine) if self._watches else inspect.isawaitable(result):
                remedy = "give it a timeout, or start long work with asyncio.create_task()"
                warning = task.get_loop().call_later(
                    SLOW_CALL, _report_slow_call, callback, SLOW_CALL, remedy
                )
            return warning is not None

        with _admit(self._watches, callback) as is_admitted:
            if not is_admitted:
                return True
            self._running = object()
            _origin.set(self._running)
            result, error = await attempt(callback, argument, is_awaited=is_awaited)
            if warning is not None:
                warning.cancel()
            elif result is not None and _is_operation(result):
                _, error = await attempt(self._wait_briefly, callback, result)
            self._running = None
        if self._is_draining and task.cancelling() and isinstance(error, asyncio.CancelledError):
            self.end()  # without a sentinel, any cancellation may be a shutdown
            return True
        if self._is_draining:
            self._post_sentinel()
        is_stopped = is_cancelled(self._sentinel)
        if error is not None and not (is_stopped and isinstance(error, asyncio.CancelledError)):
            self._feed.callback_failed(callback, error)
        return not task.cancelling()

    async def _wait_briefly(self, callback: object, result: Awaitable[Any]) -> None:
        """Wait for a result, unless an earlier one still runs: a wait for each member would add up."""
        future = result if asyncio.isfuture(result) else create_held_task(self._finish(callback, result))
        if not (future.done() or self._lasting):
            await asyncio.wait([future], timeout=FUTURE_GRACE)
            if not future.done():
                remedy = "later calls go on; await the future in an async function, or do not return it"
                _report_slow_call(callback, FUTURE_GRACE, remedy)
        if not future.done():
            self._lasting.add(future)
            future.add_done_callback(self._lasting.discard)
        elif not future.cancelled():
            future.result()

    async def _finish(self, callback: object, result: Awaitable[Any]) -> None:
        """Await an awaitable other than a future. Its cancellation does not count as a failure."""
        _, error = await attempt(lambda: result)
        if error is not None and not isinstance(error, asyncio.CancelledError):
            self._feed.callback_failed(callback, error)


def call_on_this_thread(feed: Feed, calls: Iterable[Call], watches: WatchCalls | None) -> None:
    """Make the calls of a subscription of :mod:`rapid.blocking`, until they end."""
    try:
        for callback, argument in calls:
            with _admit(watches, callback) as is_admitted:
                try:
                    if is_admitted:
                        refuse_coroutine("callback", callback, callback(argument))
                except BaseException as error:
                    feed.callback_failed(callback, error)
    except StateError as error:
        log.error("a subscription has ended", reason=str(error))


def _admit(watches: WatchCalls | None, callback: object) -> AbstractContextManager[bool]:
    return nullcontext(True) if watches is None else watches.admit(callback)


def _is_operation(result: object) -> TypeGuard[Awaitable[Any]]:
    """Return whether a result is work to wait for, and not something that the application keeps.

    Awaiting a connection or a pool would open it. These are async context managers too.
    """
    if asyncio.isfuture(result):
        return not hasattr(result, "get_coro")  # a task, for which a task factory may use another class
    return inspect.isawaitable(result) and not isinstance(result, AbstractAsyncContextManager)


def _report_slow_call(callback: object, seconds: float, remedy: str) -> None:
    log.report(
        WARNING,
        "a subscriber's callback delays all later calls",
        callback=repr(callback),
        seconds=seconds,
        remedy=remedy,
    )
