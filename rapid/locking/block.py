"""The block ``rapid.locks``."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import Any, Self, cast

from rapid.cluster import Cluster
from rapid.durations import Duration
from rapid.errors import SettingsError
from rapid.locking.request import CONFIRMATION_TIMEOUT, Entrance, HeldLock, Request
from rapid.runtime.clock import clock
from rapid.transport.mailbox import Mailbox
from rapid.work.wakeup import Wakeup


class locks:  # noqa: N801 - it reads like a function: async with rapid.locks(...)
    """Lock any name among the members that are in this block::

        async with rapid.locks(cluster) as locks:
            async with locks.hold(f"refresh:{user}", timeout=5) as held:
                await refresh(user, held.token)

    A lock lasts while its holder's lease does, whichever other member fails. Keep the block open for the
    life of the member: entering and leaving it take a view change, and taking a lock takes none. Its end, and
    the member's, cancel the holders and wait for them.

    Args:
        cluster: The member, which must have started when the block is entered.
        name: Blocks with different names have separate locks. A member enters each name once at a time.

    Raises:
        SettingsError: An argument is not valid.
        StateError: The block is entered before the member has started, a second time, or beside another one
            of this name.
    """

    def __init__(self, cluster: Cluster, name: str = "") -> None:
        if not isinstance(cluster, Cluster):
            advice = "for threads use rapid.blocking.locks"
            raise SettingsError("cluster", f"expected a rapid.Cluster, not {cluster!r}; {advice}")
        self._entrance = Entrance(cluster, name)
        self._mailbox: Mailbox | None = None

    async def __aenter__(self) -> Self:
        service = self._entrance.enter()
        try:
            await asyncio.wrap_future(service.started)
        except BaseException:
            service.retire()
            raise
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *exception: object) -> None:
        if (ended := self._entrance.exit()) is not None and kind is not GeneratorExit:
            await asyncio.wrap_future(ended)

    def hold(
        self, name: str, *, timeout: Duration | None = None, limit: int = 1
    ) -> AbstractAsyncContextManager[HeldLock]:
        """Wait for a lock, in the order of arrival, and hold it for an ``async with``. It is not reentrant.

        Args:
            name: Any text of at most 255 bytes.
            timeout: Seconds to wait; None for ever. With 0, it waits for the answer and not for a holder.
            limit: The most holders that this one tolerates, itself included.

        Raises:
            WaitTimeout: The lock was not granted in time. The request is withdrawn.
            LeaseLost: The body was cancelled because the lease, the block or the member was about to end.
            Overloaded: Too many locks are held or awaited.
            StateError: The block is not entered, or has ended meanwhile.
        """
        return cast(
            "AbstractAsyncContextManager[HeldLock]", self._hold(self._entrance.request(name, timeout, limit))
        )

    def try_hold(self, name: str, *, limit: int = 1) -> AbstractAsyncContextManager[HeldLock | None]:
        """Hold a lock if it is free, and give None otherwise. The rest is as for :meth:`hold`."""
        return self._hold(self._entrance.request(name, 0, limit, optional=True))

    @asynccontextmanager
    async def _hold(self, request: Request) -> AsyncIterator[HeldLock | None]:
        loop, changed, claim, guard = asyncio.get_running_loop(), Wakeup(), request.claim, _Guard()
        if self._mailbox is None or self._mailbox.loop is not loop:
            self._mailbox = Mailbox(loop)

        def notice() -> None:
            changed.fire()
            guard.check()

        try:
            request.send(partial(self._mailbox.post, notice))
            await changed.until(lambda: claim.verdict, clock() + request.patience)
            if (held := request.take()) is None:
                request.release()
                yield None
                return
            guard.start(lambda: claim.must_stop or not held.valid)
            try:
                yield held
            except asyncio.CancelledError as error:
                if guard.stop():
                    raise request.explain_loss() from error
                raise
            finally:
                guard.stop()
            request.check_kept()
        finally:
            request.release()
        await changed.until(lambda: claim.is_confirmed, clock() + CONFIRMATION_TIMEOUT)


class _Guard:
    """Cancels the present task before its first step without the lock.

    A timer would come too late after a host has slept, or for a step that is already due. The task is the
    application's, so its coroutine cannot be wrapped; a callback is kept ahead of each step instead.
    """

    _task: asyncio.Task[Any] | None = None
    _has_cancelled = False

    def start(self, is_lost: Callable[[], bool]) -> None:
        task = self._task = asyncio.current_task()
        assert task is not None, "a coroutine runs in a task"
        self._is_lost, self._cancelling = is_lost, task.cancelling()
        task.get_loop().call_soon(self._precede_step)

    def check(self) -> None:
        if self._task is not None and not self._has_cancelled and self._is_lost():
            self._has_cancelled = self._task.cancel()

    def stop(self) -> bool:
        """Return whether the guard, and nothing else, has cancelled the task."""
        task, self._task = self._task, None
        return task is not None and self._has_cancelled and task.uncancel() <= self._cancelling

    def _precede_step(self, _: object = None) -> None:
        self.check()
        if (task := self._task) is None or self._has_cancelled or task.done():
            return
        awaited = getattr(task, "_fut_waiter", None)
        if awaited is None or awaited.done():  # the step is due, so this runs between it and the next one
            task.get_loop().call_soon(self._precede_step)
            return
        others = list(getattr(awaited, "_callbacks", None) or ())
        for callback, _ in others:
            awaited.remove_done_callback(callback)
        awaited.add_done_callback(self._precede_step)
        for callback, context in others:
            awaited.add_done_callback(callback, context=context)
