"""The block ``rapid.blocking.locks``."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import TYPE_CHECKING, Self, cast

from rapid.durations import Duration

if TYPE_CHECKING:
    from rapid.blocking import Cluster
    from rapid.locking.request import HeldLock, Request


class locks:  # noqa: N801 - it reads like a function: with blocking.locks(...)
    """Lock any name: ``with blocking.locks(cluster) as locks, locks.hold("user:42") as held:``.

    This is :class:`rapid.locks` for threads, with the same arguments and errors. A thread cannot be
    cancelled, so the body must end soon after ``held.stop`` is set. Call ``held.check()`` before a step that
    cannot be undone. A body that was told to stop ends with :class:`LeaseLost`.
    """

    def __init__(self, cluster: Cluster, name: str = "") -> None:
        from rapid.blocking import _member, _require_no_loop
        from rapid.locking.request import Entrance  # imported lazily for a faster start

        self._entrance, self._require_no_loop = Entrance(_member(cluster), name), _require_no_loop

    def __enter__(self) -> Self:
        self._require_no_loop()
        service = self._entrance.enter()
        try:
            service.started.result()
        except BaseException:
            service.retire()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        if (ended := self._entrance.exit()) is not None:
            ended.result()

    def hold(
        self, name: str, *, timeout: Duration | None = None, limit: int = 1
    ) -> AbstractContextManager[HeldLock]:
        """As :meth:`rapid.locks.hold`."""
        return cast(
            "AbstractContextManager[HeldLock]", self._hold(self._entrance.request(name, timeout, limit))
        )

    def try_hold(self, name: str, *, limit: int = 1) -> AbstractContextManager[HeldLock | None]:
        """As :meth:`rapid.locks.try_hold`."""
        return self._hold(self._entrance.request(name, 0, limit, optional=True))

    @contextmanager
    def _hold(self, request: Request) -> Iterator[HeldLock | None]:
        from rapid.locking.request import CONFIRMATION_TIMEOUT

        self._require_no_loop()
        claim, decided, confirmed = request.claim, threading.Event(), threading.Event()

        def notice() -> None:
            (confirmed if claim.is_confirmed else decided).set()

        try:
            request.send(notice)
            decided.wait(min(request.patience, threading.TIMEOUT_MAX))
            if (held := request.take()) is None:
                request.release()
            yield held
            if held is None or not self._entrance.cluster._is_mine:
                return
            request.check_kept()
        finally:
            if self._entrance.cluster._is_mine:
                request.release()
        confirmed.wait(CONFIRMATION_TIMEOUT)
