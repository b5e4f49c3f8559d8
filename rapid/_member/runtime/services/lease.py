"""A member's lease, which tells its exclusive work whether it may continue."""

import asyncio
from collections.abc import Callable
from contextvars import Context, ContextVar, copy_context
from types import TracebackType
from typing import Any, Self, override

from rapid._base.values import named_in
from rapid._member.process.clock import clock
from rapid.errors import LeaseLost
lazy from rapid._member.runtime.services.member_lease import MemberLease
lazy from rapid.views.token import FencingToken

__all__ = ["Lease", "copy_context_without_work", "current", "guards"]

POLL = 0.02
"""Seconds between two checks of the lease's end in :meth:`Lease.renewed`."""


@named_in("rapid")
class Lease:
    """A time-limited permission to do exclusive work. It never blocks, and can be used on any thread.

    Each shard and singleton has its own lease, which ``cluster.lease`` returns inside that work. The lease
    expires before another member may start the same work. Call ``lease.check()`` before a step that cannot be
    undone, and in threads, which cannot be cancelled. ``docs/guides/fencing.md`` shows how to write such
    work.

    Elsewhere ``cluster.lease`` is the member's lease. It is renewed while there is exclusive work, and inside
    ``with cluster.lease:``. A valid lease means that a majority has just confirmed this member's view.

    **Delays that an owner survives.** An owner keeps its work through a pause, when a minority of the voters
    fails, and when the view changes while a voter is unresponsive, unless failure detection removes the owner
    first. Simultaneous delays add up. Together with a renewal, they may take at most 55 % of the lease
    duration. A renewal takes two round trips, and 1 ms for each member.

    **Cancelled code.** If the lease is not renewed, the library cancels the work when a tenth of the lease
    remains. After the lease has expired:

    - The ``finally``, ``except`` or ``async with`` that handles the cancellation may finish its clean-up.
    - Code that swallows the cancellation is cancelled again at the next ``await``. After it has swallowed
      two, it is cancelled even inside an exception handler.
    - A loop that catches ``BaseException`` and never awaits inside its ``except`` clause is reported, but
      cannot be stopped.

    In a hand-off or at the exit of a context, the old owner waits for cancelled work at most 30 s longer than
    it may keep the shard. It then logs each remaining task, and continues. After a late renewal, ``run``
    restarts only when its previous call has finished. If its tasks had to be cancelled, its clean-up is
    cancelled too after that time, since it may be waiting for them.

    If you cancel a task again while it is exiting a context, the exit may return before the work has cleaned
    up. The member's next context with that name waits for the clean-up, for at most one lease duration.

    **Tasks.** A hand-off or the release of a lock waits for the tasks that are cancelled along with your
    function. While the function cleans up after losing the lease, its other tasks are paused, for at most one
    lease duration.

    The library recognises your function's tasks by their inherited context variables, even if a server or
    ``asyncio.to_thread`` has created them. ``run_in_executor`` and ``threading.Thread`` do not copy context
    variables, unless you wrap the target in ``copy_context().run``. The lease is not checked for plain event
    loop callbacks.

    A shard or singleton cancels its remaining tasks when the lease is lost, or in a hand-off after ``save``
    and before the next owner starts. In a planned end, a task inside ``asyncio.shield`` first gets a tenth of
    the lease duration to finish. Timers, servers and threads keep running, but their later tasks are
    cancelled before they start.
    """

    def __init__(self, until: Callable[[], float], shared: MemberLease | None = None) -> None:
        self._until = until
        self._member_lease = shared
        self._clock = clock if shared is None else shared.clock
        self._holders: list[object] = []

    @property
    def expires_at(self) -> float:
        """When the lease ends, in seconds of ``CLOCK_BOOTTIME``, or ``CLOCK_MONOTONIC`` outside Linux.

        All processes of a host share that clock, so another process can enforce the deadline. Once you have
        read this attribute, the next owner waits for the deadline even if :func:`rapid.discovery.directory`
        proves that this process has died. After a crash, an empty file ``STATE-lease`` therefore delays a
        durable member's restart by 1.1 lease durations.
        """
        if self._member_lease is not None:
            self._member_lease.share_deadline()
        return self._until()

    @property
    def token(self) -> FencingToken | None:
        """The fencing token of this lease's work, for example for ``restore``; None outside that work."""
        return None

    @property
    def remaining(self) -> float:
        """Seconds for which the lease is certainly valid; 0 when it is not."""
        return max(0.0, self._until() - self._clock())

    @property
    def valid(self) -> bool:
        """Whether the lease is valid now."""
        return self._until() > self._clock()

    def check(self) -> None:
        """Raise :class:`LeaseLost` unless the lease is valid now."""
        if not self.valid:
            problem = "the lease has ended, and another member may take over; stop the exclusive work now"
            member_lease = self._member_lease
            if member_lease is not None and member_lease.is_wanted and member_lease.until <= self._clock():
                problem += f"; {member_lease.explain_lapse()}"
            raise LeaseLost(problem)

    async def lost(self) -> None:
        """Wait until the lease is no longer valid."""
        while left := self.remaining:  # noqa: ASYNC110 - a renewal moves the end, and nothing else does
            await asyncio.sleep(left)

    async def renewed(self) -> None:
        """Wait until :attr:`expires_at` changes. Await this on the event loop that runs the work."""
        before = self._until()
        while self._until() == before:
            await self._wait_for_change()

    async def _wait_for_change(self) -> None:
        await asyncio.sleep(POLL)

    def __enter__(self) -> Self:
        """Keep a lease within the block, also without exclusive work. It takes a moment until it is valid."""
        if self._member_lease is not None:
            self._holders.append(holder := object())
            self._member_lease.acquire(holder)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._member_lease is not None and self._holders:
            self._member_lease.give_up(self._holders.pop())

    @override
    def __repr__(self) -> str:
        return f"Lease({self.remaining:.1f} s remaining)"


current: ContextVar[Lease | None] = ContextVar("rapid.lease", default=None)
"""The lease of the exclusive work that the current task belongs to, or None."""
guards: ContextVar[tuple[Any, ...]] = ContextVar("rapid.guards", default=())
"""The guards that end the current task with its work, the outermost first."""


def copy_context_without_work() -> Context:
    """Return the context variables for a shared task, which outlasts the work that happens to start it."""
    context = copy_context()
    context.run(current.set, None)
    context.run(guards.set, ())
    return context


def is_inside_work(member_lease: MemberLease) -> bool:
    """Return whether the current task does exclusive work of this member."""
    lease = current.get()
    return lease is not None and lease._member_lease is member_lease


def find_lease(member_lease: MemberLease) -> Lease:
    """Return the current task's lease if the task does exclusive work of this member, else the member's."""
    lease = current.get() if is_inside_work(member_lease) else None
    return Lease(lambda: member_lease.until, member_lease) if lease is None else lease
