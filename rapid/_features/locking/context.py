"""The context manager ``rapid.locks``."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager
from typing import Self, cast

from rapid._base.arguments import require_bool
from rapid._base.concurrency.mailbox import Mailbox
from rapid._base.values import named_in
from rapid._features.locking.body import Body
from rapid._features.locking.claims import HeldLock
from rapid._features.locking.service import Service
from rapid._features.work.steps import Task, intercept_steps
from rapid._features.work.wakeup import Wakeup
from rapid._member.process.clock import clock
from rapid._member.runtime.services.loop_watch import LoopWatch
from rapid.cluster import Cluster
from rapid.durations import Duration, require_finite_seconds
from rapid.errors import SettingsError


@named_in("rapid")
class locks:  # noqa: N801 - it reads like a function: async with rapid.locks(...)
    """Named distributed locks, shared by the members that have entered this context manager::

        async with rapid.locks(cluster) as locks:
            async with locks.hold(f"refresh:{user}", timeout=5) as held:
                await refresh(user, held.token)

    ``docs/guides/locks.md`` has the guarantees and the limits. When the context exits or the member closes,
    the tasks that hold locks are cancelled and awaited.

    **The lock server.** One member, the lock server or *grantor*, serves all locks of a context. It keeps a
    connection to each member that has entered the context; a limit of 1,024 file descriptors is enough for
    150 members. In ``cluster.work`` and the metrics, it is the singleton ``rapid.locks:NAME``.

    When another member becomes the grantor, held locks and waiting requests are preserved. Requests from
    different members may change their order. The holder keeps its lock in all of these cases:

    - If the grantor leaves, waiters wait for one view change, plus the expiry of a lease if some member is
      unresponsive.
    - If the grantor crashes or is cut off, waiters wait for its failover, as for a singleton's.
    - If the link between the grantor and a member breaks, waiters wait 3 to 6 s for that member, until a
      third member relays its messages.
    - If a waiter's event loop hangs, the others skip that waiter once its ``timeout`` has passed.

    A release waits up to 0.5 s for the grantor. If the grantor is slower, :meth:`try_hold` may still find the
    lock busy. If the grantor cannot reach a member, even through a third one, that member keeps its locks
    until it is removed or exits the context. A new grantor grants no locks until then. The grantor does not
    contact members outside the context. An unresponsive one can still delay a new grantor, like any new
    owner, and the removal of other members.

    Args:
        cluster: The member, which must have started when the context is entered.
        name: Contexts with different names have separate locks. A member can have only one open context with
            each name.

    Raises:
        SettingsError: An argument is not valid.
        StateError: The context is entered before the member has started, a second time, or at the same time
            as another one of this name.
    """

    def __init__(self, cluster: Cluster, name: str = "") -> None:
        if not isinstance(cluster, Cluster):
            advice = "for threads use rapid.blocking.locks"
            raise SettingsError("cluster", f"expected a rapid.Cluster, not {cluster!r}; {advice}")
        self._service = Service(cluster, name)
        self._mailbox: Mailbox | None = None
        self._waiters: dict[Task | None, str] = {}

    async def __aenter__(self) -> Self:
        with self._service.entering() as started:
            await asyncio.wrap_future(started)
        self._watch = LoopWatch(self._service.services, f"locks {self._service.name!r}")
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *exception: object) -> None:
        if self._service.services.is_mine:  # a forked child has nothing to end
            self._watch.stop()
            ended = self._service.retire()
            if kind is not GeneratorExit:
                await asyncio.wrap_future(ended)

    def hold(
        self,
        name: str,
        *,
        timeout: Duration | None = None,
        limit: int = 1,
        cancel_tasks: bool = False,
        cleanup_timeout: Duration | None = None,
    ) -> AbstractAsyncContextManager[HeldLock]:
        """Acquire a lock for an ``async with`` block. Waiters are served in order. Locks are not reentrant.

        **How long a release waits.** The release waits for cancelled code up to a limit. The library then
        releases the lock, and logs a warning that names the task. ``cleanup_timeout`` replaces the first
        three limits, and can raise the last:

        - A task that cleans up in ``finally``, ``except`` or ``__aexit__`` has 5 minutes, with a warning
          after 10 s. If the context exits, it has the body's limit.
        - Without ``cancel_tasks=True``, a task that swallows the body's ``task.cancel()`` and leaves its
          ``except`` clause has a tenth of the lease duration.
        - Any other task, and a clean-up that waits for the same lock or has lost the lease, has 10 s, or one
          lease duration if that is longer.
        - The body has one lease duration plus 30 s, and then counts as an overrun.

        An exception releases the lock, and cancels only the rest of a ``gather()`` that has failed.
        **If the lock is lost, all tasks of the body are cancelled**, as are those that its timers create
        later. A server's task for the next request on the same connection is not among them.

        Args:
            name: The name of the lock, at most 255 bytes.
            timeout: Seconds to wait; None for no timeout. With 0 or less, try once and do not wait for a
                holder to release the lock.
            limit: The maximum number of simultaneous holders, including this one.
            cancel_tasks: Whether to cancel the body's remaining tasks at each release. By
                default they then keep running without the lock.
            cleanup_timeout: Seconds to wait for any cancelled task before releasing the lock; see above.

        Raises:
            WaitTimeout: The lock was not granted in time. The request is withdrawn.
            LeaseLost: The lease, the context or the member was about to end. The body was cancelled.
            Overloaded: Too many locks are held or awaited.
            SettingsError: The name is too long, or another argument is not valid.
            StateError: The context is not entered, or has ended meanwhile.
        """
        return cast(
            "AbstractAsyncContextManager[HeldLock]",
            self._hold(name, timeout, limit, cancel_tasks, cleanup_timeout),
        )

    def try_hold(
        self,
        name: str,
        *,
        limit: int = 1,
        cancel_tasks: bool = False,
        cleanup_timeout: Duration | None = None,
    ) -> AbstractAsyncContextManager[HeldLock | None]:
        """Acquire a lock if it is free, or yield None if it is not. Otherwise like :meth:`hold`."""
        return self._hold(name, 0, limit, cancel_tasks, cleanup_timeout, optional=True)

    def hold_blocking(
        self, name: str, *, timeout: Duration | None = None, limit: int = 1
    ) -> AbstractContextManager[HeldLock]:
        """Acquire a lock from a thread without an event loop, as with :class:`rapid.blocking.locks`."""
        return cast("AbstractContextManager[HeldLock]", self._service.hold_on_thread(name, timeout, limit))

    @asynccontextmanager
    async def _hold(
        self,
        name: str,
        longest: Duration | None,
        limit: int,
        cancel_tasks: bool,
        cleanup_timeout: Duration | None,
        *,
        optional: bool = False,
    ) -> AsyncIterator[HeldLock | None]:
        require_bool("cancel_tasks", cancel_tasks)
        if cleanup_timeout is not None:
            cleanup_timeout = require_finite_seconds("cleanup_timeout", cleanup_timeout)
        loop, changed, body = asyncio.get_running_loop(), Wakeup(), None
        # patch the loop now, so that its self-test has finished when the grant arrives
        intercept_steps(loop, self._service.services)
        if (mailbox := self._mailbox) is None or mailbox.loop is not loop:
            mailbox = self._mailbox = Mailbox(loop)

        def notice() -> None:
            changed.fire()
            if body is not None:
                body.check()

        claim = self._service.claim(name, longest, limit, lambda: mailbox.post(notice))
        claims = self._service.claims
        try:
            claims.add(claim)
            self._waiters[task := asyncio.current_task()] = name
            try:
                await changed.until(lambda: claim.verdict, clock() + claim.timeout)
            finally:
                del self._waiters[task]
            with claims.use(claim, optional=optional) as held:
                if held is None:
                    yield None
                else:
                    body = Body(
                        self._service,
                        claim,
                        held,
                        self._waiters,
                        cancel_tasks=cancel_tasks,
                        cleanup_timeout=cleanup_timeout,
                    )
                    async with body:
                        yield held
        finally:
            body = None  # the claim refers to this variable, which would make a cycle
            seconds = claims.release(claim)
            await changed.until(lambda: claim.is_confirmed, clock() + seconds)
