"""Decides how long the calls of ``watch`` wait for the futures that earlier calls have returned."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Collection
from contextlib import AbstractAsyncContextManager, suppress
from typing import Any, TypeGuard

from rapid._base.concurrency.calling import attempt
from rapid._base.concurrency.tasks import create_held_task
from rapid._member.runtime.feed import Feed
from rapid._member.runtime.slow_subscribers import report_slow_call
from rapid.errors import StateError
from rapid.overlay.member import Endpoint, Member
from rapid.views.differences import Call
from rapid.views.view import View

FUTURE_GRACE = 3.0
"""Seconds that ``watch`` waits for an awaitable other than a coroutine. It may last as long as its member."""


def is_operation(result: object) -> TypeGuard[Awaitable[Any]]:
    """Return whether ``watch`` should wait for a callback's result: an awaitable, but no task or resource.

    Awaiting a connection or a pool would open it. These are async context managers too.
    """
    if asyncio.isfuture(result):
        return not hasattr(result, "get_coro")  # a task, for which a task factory may use another class
    return inspect.isawaitable(result) and not isinstance(result, AbstractAsyncContextManager)


class ReturnedFutures:
    """Delays the callbacks of one ``watch`` for a limited time, until earlier callbacks' futures are done.

    A future is *settled* when it is done, or after ``FUTURE_GRACE``. A call is *due* while it waits its turn.

    A call waits until the previous future of its member, or of ``batch``, has settled. These waits add up
    only for short-lived members, because ``Lag.catch_up`` merges other late views.

    Programs also rely on short futures of different members running one at a time. So a call waits for any
    future until the waits total ``FUTURE_GRACE``, unless its callback has an overdue future or a removal is
    waiting.
    """

    def __init__(self, feed: Feed) -> None:
        self._feed = feed
        self._view: View | None = None
        """The view that the pending callbacks report."""
        self._waited = 0.0
        """The seconds spent waiting for returned futures since the callbacks last caught up."""
        self._previous: dict[Endpoint | None, asyncio.Future[None]] = {}
        """For each member with an unsettled future, a future for its settling. None is ``batch``."""
        self._overdue: dict[asyncio.Future[Any], object] = {}
        """The futures that have outlasted their grace, each with the callback that returned it."""
        self._has_warned = False

    @property
    def is_behind(self) -> bool:
        """Whether the waits for futures, and not just slow callbacks, have caused the present backlog."""
        return self._waited >= FUTURE_GRACE

    def on_change(self, view: View | None, *, had_caught_up: bool) -> None:
        """Record the view that the next callbacks report."""
        self._view, self._waited = view, 0.0 if had_caught_up else self._waited

    async def wait_before(self, call: Call) -> None:
        """Delay a call until the previous future of the same member, or of ``batch``, has settled."""
        if (settled := self._previous.get(_find_key(call))) is not None:
            await self._wait([settled], FUTURE_GRACE)

    async def wait_after(self, call: Call, result: Awaitable[Any], due: Collection[Call]) -> None:
        """Wait for the awaitable that a call has returned. ``due`` has the remaining calls of its view."""
        future = result if asyncio.isfuture(result) else create_held_task(self._finish(call[0], result))
        if future.done():
            self._check(call[0], future)
            return
        if future in self._overdue:
            return
        settled = self._follow(call, future)
        if call[0] in self._overdue.values() or self._waited >= FUTURE_GRACE:
            return
        removals = [create_held_task(self._wait_for_removal(due))] if due else []
        try:
            await self._wait([settled, *removals], FUTURE_GRACE - self._waited)
        finally:
            for removal in removals:
                removal.cancel()

    async def _wait(self, ends: list[asyncio.Future[None]], seconds: float) -> None:
        now = asyncio.get_running_loop().time
        began = now()
        await asyncio.wait(ends, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        self._waited += now() - began

    def _follow(self, call: Call, future: asyncio.Future[Any]) -> asyncio.Future[None]:
        """Return a future that completes when ``future`` is done, or after ``FUTURE_GRACE``."""
        callback, key, loop = call[0], _find_key(call), asyncio.get_running_loop()
        settled = self._previous[key] = loop.create_future()

        def settle(_: object = None) -> None:
            if settled.done():
                return
            timer.cancel()
            settled.set_result(None)
            if self._previous.get(key) is settled:
                del self._previous[key]
            if future.done():
                self._check(callback, future)
                return
            if not self._has_warned:
                self._has_warned = True
                remedy = "later calls go on; await the future in an async function, or do not return it"
                report_slow_call(callback, FUTURE_GRACE, remedy)
            self._overdue[future] = callback
            future.add_done_callback(lambda done: self._overdue.pop(done, None))

        timer = loop.call_later(FUTURE_GRACE, settle)
        future.add_done_callback(settle)
        return settled

    def _check(self, callback: object, future: asyncio.Future[Any]) -> None:
        if not future.cancelled() and (error := future.exception()) is not None:
            self._feed.callback_failed(callback, error)

    async def _wait_for_removal(self, due: Collection[Call]) -> None:
        """Wait until a newer view removes a member whose callback is still pending, and so should hurry."""
        view = self._view
        assert view is not None, "calls are due only for a view"

        def lacks_one(newest: View) -> bool:
            members = (member for _, member in due if isinstance(member, Member))
            return newest is not view and any(member in view and member not in newest for member in members)

        with suppress(StateError):
            await self._feed.wait_for(lacks_one)
            return
        await asyncio.Future()  # a closed member removes nobody

    async def _finish(self, callback: object, result: Awaitable[Any]) -> None:
        """Await an awaitable other than a future. Its cancellation does not count as a failure."""
        _, error = await attempt(lambda: result)
        if error is not None and not isinstance(error, asyncio.CancelledError):
            self._feed.callback_failed(callback, error)


def _find_key(call: Call) -> Endpoint | None:
    """Return the address of the member that a call reports, or None for a call of ``batch``."""
    return call[1].endpoint if isinstance(call[1], Member) else None
