"""Decides how long the calls of ``watch`` wait for the futures that earlier calls have returned."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Collection
from contextlib import AbstractAsyncContextManager, suppress
from typing import Any, Literal, TypeGuard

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

EXPIRED_WAITS = 2
"""The waits in vain after which futures count as long-lived. A single one may be a write that hangs."""

_Group = Endpoint | Literal["joined"] | None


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

    A call waits until the previous future of its member, or of ``batch``, has settled; other futures share
    one ``FUTURE_GRACE``, which ends early if a member with a due call is removed.

    While a future outlasts its grace, no call waits for a future of its *group*: these may all be long-lived,
    and the waits would add up. The futures of ``joined`` form one group, those of ``batch`` another, and so
    do the remaining ones of each member. The waits for different groups would add up too. So after
    ``EXPIRED_WAITS``, any overdue future lifts the wait for the previous one, until the calls have caught up.
    """

    def __init__(self, feed: Feed) -> None:
        self._feed = feed
        self._before: View | None = None
        self._view: View | None = None
        """The view that the pending callbacks report. ``_before`` is the view before it."""
        self._waited = 0.0
        """The seconds spent waiting for returned futures since the callbacks last caught up."""
        self._expired = 0
        """The number of calls that have waited in vain for the previous future since then."""
        self._previous: dict[Endpoint | None, tuple[asyncio.Future[None], _Group]] = {}
        """Each member's unsettled future: a future for its settling, and its group. None is ``batch``."""
        self._overdue: dict[_Group, set[asyncio.Future[Any]]] = {}

    def on_view(self, view: View) -> None:
        """Record the view that the next callbacks report."""
        self._before, self._view = self._view, view

    def on_caught_up(self) -> None:
        """Reset the time spent waiting for callbacks' futures, because all changes have been delivered."""
        self._waited, self._expired = 0.0, 0

    async def wait_before(self, call: Call) -> None:
        """Delay a ``watch`` callback until the previous callback's future for the same member is done.

        A ``batch`` callback waits for the previous ``batch`` instead. A future is not awaited beyond
        ``FUTURE_GRACE``.
        """
        if self._overdue and self._expired >= EXPIRED_WAITS:
            return
        if (previous := self._previous.get(_find_key(call))) is not None:
            settled, group = previous
            if group not in self._overdue:
                await asyncio.wait([settled])
                self._expired += group in self._overdue

    async def wait_after(self, call: Call, result: Awaitable[Any], due: Collection[Call]) -> None:
        """Wait for the awaitable that a ``watch`` callback has returned, before the next callback runs.

        These waits total at most ``FUTURE_GRACE`` seconds until the callbacks have caught up. ``due`` has the
        remaining calls for the same view.
        """
        callback, argument = call
        future = result if asyncio.isfuture(result) else create_held_task(self._finish(callback, result))
        if future.done():
            self._check(callback, future)
            return
        is_join = isinstance(argument, Member) and (self._before is None or argument not in self._before)
        group: _Group = "joined" if is_join else _find_key(call)
        if group in self._overdue:
            self._keep(future, group)
            return
        ends = [self._follow(call, future, group)]
        if self._waited >= FUTURE_GRACE:
            return
        if due:
            ends.append(create_held_task(self._wait_for_removal(due)))
        now = asyncio.get_running_loop().time
        began = now()
        try:
            await asyncio.wait(ends, timeout=FUTURE_GRACE - self._waited, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._waited += now() - began
            for removal in ends[1:]:
                removal.cancel()

    def _follow(self, call: Call, future: asyncio.Future[Any], group: _Group) -> asyncio.Future[None]:
        """Return a future that completes when ``future`` is done, or after ``FUTURE_GRACE``."""
        callback, key, loop = call[0], _find_key(call), asyncio.get_running_loop()
        settled: asyncio.Future[None] = loop.create_future()
        self._previous[key] = settled, group

        def settle(_: object = None) -> None:
            if settled.done():
                return
            timer.cancel()
            settled.set_result(None)
            if self._previous.get(key) == (settled, group):
                del self._previous[key]
            if future.done():
                self._check(callback, future)
                return
            if not self._overdue:
                remedy = "later calls go on; await the future in an async function, or do not return it"
                report_slow_call(callback, FUTURE_GRACE, remedy)
            self._keep(future, group)

        timer = loop.call_later(FUTURE_GRACE, settle)
        future.add_done_callback(settle)
        return settled

    def _keep(self, future: asyncio.Future[Any], group: _Group) -> None:
        """Track a callback's unfinished future, for which later callbacks no longer wait, until it ends."""
        futures = self._overdue.setdefault(group, set())

        def forget(_: object) -> None:
            futures.remove(future)
            if not futures:
                del self._overdue[group]

        if future not in futures:
            futures.add(future)
            future.add_done_callback(forget)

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
