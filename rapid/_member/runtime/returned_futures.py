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
    """Return whether a result is work to wait for, and not something that the application keeps.

    Awaiting a connection or a pool would open it. These are async context managers too.
    """
    if asyncio.isfuture(result):
        return not hasattr(result, "get_coro")  # a task, for which a task factory may use another class
    return inspect.isawaitable(result) and not isinstance(result, AbstractAsyncContextManager)


class ReturnedFutures:
    """The running futures of one watch. Each is *settled* when it ends, or after ``FUTURE_GRACE``.

    - The next call waits for a future, but all these waits share one ``FUTURE_GRACE``, until the watch has
      caught up with the changes.
    - A call for a member also waits for that member's own futures, so ``removed`` follows ``joined``.
    - No call waits while a future outlasts its grace, since each member may have such a future.
    """

    def __init__(self, feed: Feed) -> None:
        self._feed = feed
        self._waited = 0.0
        self._unsettled: dict[Endpoint | None, dict[asyncio.Future[None], object]] = {}
        """For each member, the notices that its futures have settled, each with its callback."""
        self._lasting: set[asyncio.Future[Any]] = set()

    def on_caught_up(self) -> None:
        """Give the following calls a new grace to share."""
        self._waited = 0.0

    async def wait_after(self, call: Call, result: Awaitable[Any], due: Collection[Call], view: View) -> None:
        """Wait for the result of a call, which the ``due`` calls of its view follow."""
        future = result if asyncio.isfuture(result) else create_held_task(self._finish(call[0], result))
        if future.done():
            self._check(call[0], future)
            return
        if self._lasting:
            self._keep(future)
            return
        ends = [self._follow(call, future)]
        if self._waited >= FUTURE_GRACE:
            return
        if due:
            ends.append(create_held_task(self._wait_for_removal(due, view)))
        now = asyncio.get_running_loop().time
        began = now()
        try:
            await asyncio.wait(ends, timeout=FUTURE_GRACE - self._waited, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._waited += now() - began
            for removal in ends[1:]:
                removal.cancel()

    async def wait_before(self, call: Call, view: View) -> None:
        """Wait for the futures of a call's member. Among its updates, these waits would add up."""
        callback, member = call
        if isinstance(member, Member) and not self._lasting:
            own = self._unsettled.get(member.endpoint, {})
            if ends := [end for end, earlier in own.items() if earlier != callback or member not in view]:
                await asyncio.wait(ends)

    def _follow(self, call: Call, future: asyncio.Future[Any]) -> asyncio.Future[None]:
        """Return a notice that a future has settled."""
        (callback, argument), loop = call, asyncio.get_running_loop()
        key = argument.endpoint if isinstance(argument, Member) else None
        settled: asyncio.Future[None] = loop.create_future()
        own = self._unsettled.setdefault(key, {})
        own[settled] = callback

        def settle(_: object = None) -> None:
            if settled.done():
                return
            timer.cancel()
            settled.set_result(None)
            del own[settled]
            if not own:
                del self._unsettled[key]
            if future.done():
                self._check(callback, future)
                return
            if not self._lasting:
                remedy = "later calls go on; await the future in an async function, or do not return it"
                report_slow_call(callback, FUTURE_GRACE, remedy)
            self._keep(future)

        timer = loop.call_later(FUTURE_GRACE, settle)
        future.add_done_callback(settle)
        return settled

    def _keep(self, future: asyncio.Future[Any]) -> None:
        self._lasting.add(future)
        future.add_done_callback(self._lasting.discard)

    def _check(self, callback: object, future: asyncio.Future[Any]) -> None:
        if not future.cancelled() and (error := future.exception()) is not None:
            self._feed.callback_failed(callback, error)

    async def _wait_for_removal(self, due: Collection[Call], view: View) -> None:
        """Wait until a member with a due call is removed. The removal will wait for that call."""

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
