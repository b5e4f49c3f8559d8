"""The block ``rapid.blocking.locks``."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import TYPE_CHECKING, Self, cast

from rapid.durations import Duration

if TYPE_CHECKING:
    from rapid.blocking import Cluster
    from rapid.locking.held import HeldLock
    from rapid.locking.service import Service


class locks:  # noqa: N801 - it reads like a function: with blocking.locks(...)
    """Lock any name: ``with blocking.locks(cluster) as locks, locks.hold("user:42") as held:``.

    This is :class:`rapid.locks` for threads, with the same arguments and errors. A thread cannot be
    cancelled, so the body must end soon after ``held.stop`` is set. Call ``held.check()`` before a step that
    cannot be undone. A body that was told to stop ends with :class:`LeaseLost`.
    """

    def __init__(self, cluster: Cluster, name: str = "") -> None:
        from rapid.blocking import _member
        from rapid.locking.service import Service  # imported lazily for a faster start

        self._service = Service(_member(cluster), name)

    def __enter__(self) -> Self:
        from rapid.blocking import _require_no_loop

        _require_no_loop()
        started = self._service.enter()
        try:
            started.result()
        except BaseException:
            self._service.retire()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        if self._service.cluster._is_mine:  # a forked child has nothing to end
            self._service.retire().result()

    def hold(
        self, name: str, *, timeout: Duration | None = None, limit: int = 1
    ) -> AbstractContextManager[HeldLock]:
        """As :meth:`rapid.locks.hold`."""
        return cast("AbstractContextManager[HeldLock]", hold_on_thread(self._service, name, timeout, limit))

    def try_hold(self, name: str, *, limit: int = 1) -> AbstractContextManager[HeldLock | None]:
        """As :meth:`rapid.locks.try_hold`."""
        return hold_on_thread(self._service, name, 0, limit, optional=True)


@contextmanager
def hold_on_thread(
    service: Service, name: str, timeout: Duration | None, limit: int, *, optional: bool = False
) -> Iterator[HeldLock | None]:
    from rapid.blocking import _require_no_loop

    _require_no_loop()
    changed = threading.Event()
    claim = service.claim(name, timeout, limit, changed.set)
    try:
        service.claims.add(claim)
        changed.wait(min(claim.patience, threading.TIMEOUT_MAX))
        with service.claims.use(claim, optional=optional) as held:
            yield held
    finally:
        if service.cluster._is_mine:
            changed.clear()
            changed.wait(service.claims.release(claim))
