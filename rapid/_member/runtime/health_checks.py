"""Runs the application's health check for the members that this one monitors."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable

from rapid._base.concurrency.calling import attempt
from rapid._base.log import log
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint, Member, NodeId

type HealthCheck = Callable[[Member], Awaitable[bool]]
"""Returns whether a member is healthy. Awaited on the library's own event loop and thread: it must not
block, and cannot use objects of another event loop."""

type Process = tuple[Endpoint, NodeId]
"""A process's identity: endpoint and node id."""

DEPARTURE = 0.25
"""Seconds that cancelled health checks may take to end at :meth:`HealthChecks.close`."""


class HealthChecks:
    """Runs the application's health check, at most once at a time for each member.

    - ``done(member, sequence, passed)`` is called on the event loop at the end of each check.
    - A check that takes longer than ``timeout`` seconds is cancelled. A timeout, an exception, and a result
      that is not a bool count as failures. They are counted in ``stats``, and logged as a warning once for
      each member.
    - When a new check of a member begins while the last one is still running, the last one is cancelled
      first.
    """

    def __init__(
        self,
        health_check: HealthCheck,
        timeout: float,
        done: Callable[[Member, int, bool], None],
        stats: Counter[str],
    ) -> None:
        self._health_check = health_check
        self._timeout = timeout
        self._done = done
        self._stats = stats
        self._running: dict[Process, asyncio.Task[None]] = {}
        self._waiting: dict[Process, tuple[Member, int]] = {}
        self._warned: set[Process] = set()
        self._closed = False

    def begin(self, member: Member, sequence: int) -> None:
        """Begin to check a member, for the probe with this sequence number."""
        if self._closed:
            return
        running = self._running.get(_process(member))
        if running is None:
            self._start(member, sequence)
        else:
            # a check that ignores its cancellation delays only the checks of the same member
            self._waiting[_process(member)] = member, sequence
            running.cancel()

    def forget_removed(self, configuration: Configuration) -> None:
        """Forget which members were warned about, unless they are in this configuration."""
        self._warned = {
            (endpoint, node_id)
            for endpoint, node_id in self._warned
            if (held := configuration.member(endpoint)) and held.node_id == node_id
        }

    async def close(self) -> None:
        """Cancel all checks, and abandon those that do not end soon. ``done`` is not called anymore."""
        self._closed = True
        running = list(self._running.values())
        for task in running:
            task.cancel()
        if running:
            _, left = await asyncio.wait(running, timeout=DEPARTURE)
            if left:
                log.warning("health checks did not end when they were cancelled", checks=len(left))

    def _start(self, member: Member, sequence: int) -> None:
        task = asyncio.get_running_loop().create_task(self._run(member, sequence))
        self._running[_process(member)] = task
        task.add_done_callback(lambda _: self._ended(_process(member)))

    def _ended(self, process: Process) -> None:
        del self._running[process]
        waiting = self._waiting.pop(process, None)
        if waiting is not None and not self._closed:
            self._start(*waiting)

    async def _run(self, member: Member, sequence: int) -> None:
        limit = asyncio.timeout(self._timeout)

        async def ask() -> bool:
            async with limit:
                return await self._health_check(member)

        answer, error = await attempt(ask)
        is_replaced = _process(member) in self._waiting and isinstance(error, asyncio.CancelledError)
        if not (self._closed or is_replaced):
            self._done(member, sequence, self._judge(member, answer, error, is_late=limit.expired()))

    def _judge(self, member: Member, answer: object, error: BaseException | None, *, is_late: bool) -> bool:
        if error is not None:
            if is_late:
                self._warn(member, "health_checks_timed_out", f"it took longer than {self._timeout} s")
            else:
                self._warn(member, "health_checks_raised", repr(error), error)
            return False
        if not isinstance(answer, bool):
            self._warn(member, "health_checks_raised", f"it returned {answer!r} instead of a bool")
            return False
        self._stats["health_checks_passed" if answer else "health_checks_failed"] += 1
        return answer

    def _warn(self, member: Member, count: str, reason: str, error: BaseException | None = None) -> None:
        self._stats[count] += 1
        if _process(member) not in self._warned:
            self._warned.add(_process(member))
            log.warning(
                "the health check gave no answer, which counts as a failure of the member",
                member=str(member.endpoint),
                reason=reason,
                exc_info=error,
            )


def _process(member: Member) -> Process:
    return member.endpoint, member.node_id
