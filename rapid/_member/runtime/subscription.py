"""Passes changes to the callbacks of ``subscribe`` and ``watch``, on an event loop or on a thread.

The calls of one subscription share a task, so that one call can exit a context that an earlier call has
entered. But a callback may also cancel that task, for example through a timeout that fires late. Ending the
subscription at each cancellation would then silently stop the callbacks, and ignoring cancellations would
keep ``asyncio.run`` from finishing.

So a second task, the *sentinel*, runs no callback and only waits. A shutdown cancels both tasks, and ends the
subscription. If only the task of the calls is cancelled, the running call fails, and a new task makes the
later calls.
"""

from __future__ import annotations

import asyncio
import inspect
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar, copy_context
from logging import WARNING
from typing import Any

from rapid._base.callables import refuse_coroutine
from rapid._base.concurrency.calling import Worker, attempt
from rapid._base.concurrency.futures import uncancellable_future
from rapid._base.concurrency.tasks import create_held_task, is_cancelled
from rapid._base.log import log
from rapid._member.runtime.feed import Feed, Reader
from rapid._member.runtime.returned_futures import ReturnedFutures, is_operation
from rapid._member.runtime.slow_subscribers import SLOW_CALL, Lag
from rapid.errors import StateError
from rapid.views.differences import Call
from rapid.views.view import Change

Callback = Callable[[Change], Awaitable[None] | None]
ListCalls = Callable[[Change], Iterable[Call]]

CLOSE_GRACE = 1.0
"""Seconds that closing waits for a running call of ``watch``."""

_own_call: ContextVar[Future[None] | None] = ContextVar("rapid watch call", default=None)
_origin: ContextVar[object] = ContextVar("rapid subscriber's call", default=None)
"""Identifies the running call of a callback, also in the tasks that the callback starts."""


class WatchCalls:
    """Tracks the running callbacks of a member's watches, so that closing the member can wait for them."""

    def __init__(self, feed: Feed) -> None:
        self._feed = feed
        self._running: dict[Future[None], object] = {}

    @contextmanager
    def admit(self, callback: object) -> Iterator[bool]:
        """Track one call of a callback, and yield whether it may begin: not after the member has closed."""
        ended = uncancellable_future()
        self._running[ended] = callback  # registered first, because finish() reads this after the feed closes
        _own_call.set(ended)
        try:
            yield not self._feed.closed
        finally:
            self._running.pop(ended, None)
            ended.set_result(None)

    async def finish(self) -> None:
        """Wait up to ``CLOSE_GRACE`` for running callbacks. Late ones continue: they may be saving data."""
        ends = [end for end in self._running.copy() if end is not _own_call.get()]
        if not ends:
            return
        await asyncio.wait([asyncio.wrap_future(end) for end in ends], timeout=CLOSE_GRACE)
        for end in ends:
            if (callback := self._running.pop(end, None)) is not None:
                log.report(WARNING, "a callback of watch outlasts its member", callback=repr(callback))


class _Sentinel(asyncio.Task[Any]):
    """An idle task that detects an event loop's shutdown: it is cancelled, and not by a user's callback.

    It ends when a callback awaits it, so that a callback which awaits all other tasks does not hang.

    This patches asyncio: it overrides two methods of ``Task`` to learn who cancels or awaits it, which
    asyncio does not promise to call. The patch is frozen. Programs rely on it, but do not extend it.
    """

    def __init__(self, is_in_call: Callable[[], bool], ended: Callable[[_Sentinel], None]) -> None:
        self.relief, self._is_in_call = asyncio.Event(), is_in_call
        self.is_awaited_by_call = self.is_cancelled_by_call = False
        super().__init__(self.relief.wait())
        super().add_done_callback(ended)

    def add_done_callback(self, *arguments: Any, **options: Any) -> None:
        if self._is_in_call():
            self.is_awaited_by_call = True
            self.relief.set()
        super().add_done_callback(*arguments, **options)

    def cancel(self, msg: object = None) -> bool:
        self.is_cancelled_by_call = self._is_in_call()
        return super().cancel(msg)


class Subscription:
    """Calls the application's callbacks for each membership change, one at a time, on one event loop.

    ``list_calls`` returns the callbacks and arguments for a change. ``watches`` is given for
    ``cluster.watch``, and is None for ``cluster.subscribe``.
    """

    def __init__(self, feed: Feed, list_calls: ListCalls, watches: WatchCalls | None) -> None:
        self._feed = feed
        self._changes = feed.reader()
        self._list_calls = list_calls
        self._watches = watches
        self._due: deque[Call] = deque()
        self._futures = ReturnedFutures(feed)
        self._lag = Lag(feed, self._changes)
        self._ended = False
        self._is_finished = False
        self._running: object = None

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
        """Start an idle task that distinguishes a shutdown from a callback that cancels its own task.

        A shutdown cancels all tasks, including the idle one.
        """
        self._sentinel = _Sentinel(self._is_in_call, self._on_sentinel_ended)

    def _is_in_call(self) -> bool:
        return self._running is not None and _origin.get() is self._running

    def _on_sentinel_ended(self, sentinel: _Sentinel) -> None:
        if sentinel.is_awaited_by_call or sentinel is not self._sentinel:
            return  # the end of that call posts another
        worker = self._worker.task
        if not sentinel.cancelled():
            self.end()
        elif sentinel.is_cancelled_by_call and not (worker is None or is_cancelled(worker)):
            self._post_sentinel()  # a callback has cancelled all tasks but its own
            self._worker.wake()
        else:
            self._end_cancelled()

    def _end_cancelled(self) -> None:
        """End the subscription because its task was cancelled, and warn unless the member is ending too."""
        feed, was_ended = self._feed, self._ended
        self.end()
        if was_ended:
            return

        def warn(_: object = None) -> None:
            if warn in feed.listeners:
                feed.listeners.remove(warn)
            if not (feed.closed or feed.departs):
                log.report(WARNING, "a subscription was cancelled while its member runs")

        # where the loop is probably shutting down, only a change that the subscriber misses is worth a line
        if log.is_configured and not (feed.holder is not None and is_cancelled(feed.holder)):
            warn()
        else:
            feed.listeners.append(warn)

    async def _work(self) -> None:
        try:
            while not self._ended:
                if not self._due:
                    await self._take_change()
                    continue
                await self._futures.wait_before(self._due[0])
                if not (self._ended or await self._call(*self._due.popleft())):
                    return
        except StopAsyncIteration:
            pass
        except StateError as error:
            log.error("a subscription has ended", reason=str(error))
        finally:
            self._context = copy_context()  # later calls see the variables that earlier ones have set
        self._is_finished = True
        self._sentinel.relief.set()

    async def _take_change(self) -> None:
        had_caught_up = self._changes.taken == self._feed.published
        change = await anext(self._changes)
        if self._watches is not None:
            may_merge = self._futures.is_behind and not had_caught_up
            change = self._lag.catch_up(change, may_merge=may_merge)
            self._futures.on_change(self._lag.view, had_caught_up=had_caught_up)
        self._due.extend(self._list_calls(change))

    async def _call(self, callback: Callable[[Any], object], argument: object) -> bool:
        """Call one callback, and return whether the next call may run on the same task.

        All calls run on one task until that task is cancelled, so that a call can exit a context manager
        that an earlier call has entered.
        """
        task = asyncio.current_task()
        assert task is not None, "the worker has one"
        warning: asyncio.TimerHandle | None = None

        def is_awaited(result: object) -> bool:
            nonlocal warning
            if isinstance(result, Coroutine) if self._watches else inspect.isawaitable(result):
                warning = task.get_loop().call_later(SLOW_CALL, self._lag.on_slow_call, callback)
            return warning is not None

        with _admit(self._watches, callback) as is_admitted:
            if not is_admitted:
                return True
            self._lag.check(callback, by_futures=self._futures.is_behind)
            self._running = object()
            _origin.set(self._running)
            result, error = await attempt(callback, argument, is_awaited=is_awaited)
            if warning is not None:
                warning.cancel()
            elif result is not None and is_operation(result):
                _, error = await attempt(self._futures.wait_after, (callback, argument), result, self._due)
            self._running = None
        if self._sentinel.is_awaited_by_call:
            if task.cancelling() and isinstance(error, asyncio.CancelledError):
                self._end_cancelled()  # without a sentinel, any cancellation may be a shutdown
                return True
            self._post_sentinel()
        is_stopped = is_cancelled(self._sentinel)
        if error is not None and not (is_stopped and isinstance(error, asyncio.CancelledError)):
            self._feed.callback_failed(callback, error)
        return not task.cancelling()


def call_on_this_thread(
    feed: Feed, reader: Reader, calls: Iterable[Call], watches: WatchCalls | None
) -> None:
    """Make the calls of a subscription of :mod:`rapid.blocking`, until they end."""
    lag = Lag(feed, reader)
    try:
        for callback, argument in calls:
            lag.check(callback)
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
