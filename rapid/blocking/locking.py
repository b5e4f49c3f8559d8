"""The context manager ``rapid.blocking.locks``."""

from contextlib import AbstractContextManager, suppress
from typing import Self, cast

from rapid._base.concurrency.no_loop import require_no_loop
from rapid._base.concurrency.waiting import wait_for_result
from rapid._base.values import named_in
from rapid.blocking.member import Cluster, unwrap
from rapid.durations import Duration
lazy from rapid._features.locking.claims import HeldLock
lazy from rapid._features.locking.service import Service
lazy from rapid._features.work.job import ABANDON_AFTER


@named_in("rapid.blocking")
class locks:  # noqa: N801 - it reads like a function: with blocking.locks(...)
    """Distributed locks: ``with blocking.locks(cluster) as locks, locks.hold("user:42") as held:``.

    This is :class:`rapid.locks` for threads, with the same arguments and errors. A thread cannot be
    cancelled, so the body must end soon after ``held.stop`` is set. Call ``held.check()`` before a step that
    cannot be undone. A body that was told to stop raises :class:`LeaseLost`.
    """

    def __init__(self, cluster: Cluster, name: str = "") -> None:
        self._service = Service(unwrap(cluster), name)

    def __enter__(self) -> Self:
        require_no_loop()
        with self._service.entering() as started:
            wait_for_result(started)
        return self

    def __exit__(self, *exception: object) -> None:
        services = self._service.services
        if services.is_mine:  # a forked child has nothing to end
            # the service warns of a holder that hangs, and keeps its lock
            with suppress(TimeoutError):
                wait_for_result(self._service.retire(), services.settings.lease + ABANDON_AFTER)

    def hold(
        self, name: str, *, timeout: Duration | None = None, limit: int = 1
    ) -> AbstractContextManager[HeldLock]:
        """As :meth:`rapid.locks.hold`."""
        return cast("AbstractContextManager[HeldLock]", self._service.hold_on_thread(name, timeout, limit))

    def try_hold(self, name: str, *, limit: int = 1) -> AbstractContextManager[HeldLock | None]:
        """As :meth:`rapid.locks.try_hold`."""
        return self._service.hold_on_thread(name, 0, limit, optional=True)
