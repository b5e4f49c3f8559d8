"""The block ``rapid.locks``."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
)
from math import inf
from typing import Self, cast

from rapid.cluster import Cluster
from rapid.durations import Duration
from rapid.errors import SettingsError
from rapid.locking.claims import HeldLock
from rapid.locking.service import Service
from rapid.runtime.clock import clock
from rapid.transport.mailbox import Mailbox
from rapid.work.guard import Guarded, Result, Task, WorkLease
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
        self._service = Service(cluster, name)
        self._mailbox: Mailbox | None = None

    async def __aenter__(self) -> Self:
        with self._service.entering() as started:
            await asyncio.wrap_future(started)
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *exception: object) -> None:
        if self._service.cluster._is_mine:  # a forked child has nothing to end
            ended = self._service.retire()
            if kind is not GeneratorExit:
                await asyncio.wrap_future(ended)

    def hold(
        self, name: str, *, timeout: Duration | None = None, limit: int = 1
    ) -> AbstractAsyncContextManager[HeldLock]:
        """Wait for a lock, in the order of arrival, and hold it for an ``async with``. It is not reentrant.

        Args:
            name: Any text of at most 255 bytes.
            timeout: Seconds to wait; None for ever. With 0 or less, it waits for the answer alone.
            limit: The most holders that this one tolerates, itself included.

        Raises:
            WaitTimeout: The lock was not granted in time. The request is withdrawn.
            LeaseLost: The lease, the block or the member was about to end. The body was cancelled.
            Overloaded: Too many locks are held or awaited.
            SettingsError: The name is too long, or another argument is not valid.
            StateError: The block is not entered, or has ended meanwhile.
        """
        return cast("AbstractAsyncContextManager[HeldLock]", self._hold(name, timeout, limit, _Guard()))

    def try_hold(self, name: str, *, limit: int = 1) -> AbstractAsyncContextManager[HeldLock | None]:
        """Hold a lock if it is free, and give None otherwise. The rest is as for :meth:`hold`."""
        return self._hold(name, 0, limit, _Guard(), optional=True)

    def hold_blocking(
        self, name: str, *, timeout: Duration | None = None, limit: int = 1
    ) -> AbstractContextManager[HeldLock]:
        """Hold a lock of this block on a thread without an event loop; as :class:`rapid.blocking.locks`."""
        return cast("AbstractContextManager[HeldLock]", self._service.hold_on_thread(name, timeout, limit))

    async def run(
        self,
        name: str,
        function: Callable[[HeldLock], Awaitable[Result]],
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - it limits only the wait
        limit: int = 1,
    ) -> Result:
        """Return ``await function(held)`` under a lock, as in :meth:`hold`, and check the lease at each step.

        The body of an ``async with`` is cancelled by a timer, which is late after the host has slept.
        """

        async def call() -> Result:
            return await function(guard.held)

        async with self._hold(name, timeout, limit, guard := _Guard()):
            return await Guarded(call(), guard)

    @asynccontextmanager
    async def _hold(
        self, name: str, longest: Duration | None, limit: int, guard: _Guard, *, optional: bool = False
    ) -> AsyncIterator[HeldLock | None]:
        loop, changed = asyncio.get_running_loop(), Wakeup()
        if (mailbox := self._mailbox) is None or mailbox.loop is not loop:
            mailbox = self._mailbox = Mailbox(loop)

        def notice() -> None:
            changed.fire()
            guard.watch()

        claim = self._service.claim(name, longest, limit, lambda: mailbox.post(notice))
        claims = self._service.claims
        try:
            claims.add(claim)
            await changed.until(lambda: claim.verdict, clock() + claim.timeout)
            with claims.use(claim, optional=optional) as held, guard.cancelling(held):
                yield held
        finally:
            seconds = claims.release(claim)
            await changed.until(lambda: claim.is_confirmed, clock() + seconds)


class _Guard(WorkLease):
    """Cancels the task of a body whose lock is lost."""

    held: HeldLock
    _timer: asyncio.TimerHandle

    def __init__(self) -> None:
        super().__init__(lambda: -inf)
        self._task: Task | None = None
        self._cancellations = 0

    @contextmanager
    def cancelling(self, held: HeldLock | None) -> Iterator[None]:
        """Surround the body. Swallow the cancellation unless the task has others too, as a timeout does."""
        if held is None or (task := asyncio.current_task()) is None:
            yield
            return
        self.held, self._task, others = held, task, task.cancelling()
        self._until = lambda: held.expires_at
        self._start_timer(task)
        try:
            yield
        except asyncio.CancelledError:
            if not self._cancellations or task.cancelling() > others + self._cancellations:
                raise
        finally:
            self._task = None
            self._timer.cancel()
            for _ in range(self._cancellations):
                task.uncancel()

    def watch(self) -> None:
        """Cancel the body if it must stop, and look again when the lease ends otherwise."""
        if (task := self._task) is None or self._cancellations:
            return
        if self.held.stop.is_set():
            self._cancellations += task.cancel()
        else:
            self._timer.cancel()
            self._start_timer(task)

    def stop(self, task: Task) -> bool:
        self.held.stop.set()
        self._cancellations += 1  # Guarded cancels the task next
        return True

    def _start_timer(self, task: Task) -> None:
        # After a suspension this loop may run before the library's thread. It runs all timers that are due
        # before the steps which they and new input cause.
        self._timer = task.get_loop().call_later(self.held.remaining, self.watch)
