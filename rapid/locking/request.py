"""What the locks for event loops and for threads share: arguments, outcomes and errors."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, cast

from rapid.arguments import require_whole
from rapid.durations import Duration, to_seconds
from rapid.errors import LeaseLost, Overloaded, SettingsError, StateError, WaitTimeout
from rapid.locking.claims import BUSY, Claim
from rapid.locking.service import Service
from rapid.log import log
from rapid.runtime.lease import Lease
from rapid.views.token import LockToken
from rapid.work.on_thread import Stop

if TYPE_CHECKING:
    from rapid.cluster import Cluster

NAME_LIMIT = 255
ANSWER_LEASES = 5
"""Leases for which a request that waits for no holder waits for the grantor. A failover takes fewer."""
CONFIRMATION_TIMEOUT = 0.5
"""The most seconds that a release waits until other members can take the lock."""


class HeldLock(Lease):
    """A lock that this member holds. It is the :class:`Lease` on that lock, and invalid after the release."""

    def __init__(self, claim: Claim, service: Service) -> None:
        tenure, client = claim.tenure, service.client
        assert tenure is not None, "it was granted"
        super().__init__(lambda: -inf if claim.is_released or client.closed else tenure.until, client)
        self._claim = claim
        self.name: str = claim.name
        """The name of the lock."""
        self.stop: threading.Event = Stop(Lease(self._until, client))
        """Is set shortly before the lock is lost. Threads cannot be cancelled, and must watch it."""

    @property
    def token(self) -> LockToken:
        """The fencing token of this grant, which is greater than all earlier ones for the name."""
        return cast("LockToken", self._claim.token)


class Request:
    """One use of a lock, from the request to the release."""

    def __init__(self, service: Service, name: str, seconds: float, limit: int, optional: bool) -> None:
        self._service, self._optional = service, optional
        self._held: HeldLock | None = None
        self.claim = Claim(name, limit, seconds > 0, notify=lambda: None)
        self.patience = seconds if seconds > 0 else ANSWER_LEASES * service.client.settings.lease

    def send(self, notify: Callable[[], object]) -> None:
        def notice() -> None:
            if self.claim.must_stop and self._held is not None:
                self._held.stop.set()
            notify()

        self.claim.notify = notice
        self._service.claims.add(self.claim)

    def take(self) -> HeldLock | None:
        """Return the outcome, or raise it, when the wait is over."""
        verdict, what = self.claim.verdict, f"the lock {self.claim.name!r}"
        if isinstance(verdict, list):
            self._held = held = HeldLock(self.claim, self._service)
            if self.claim.must_stop or not held.valid:
                self._held = None  # nothing has run under it
                raise self.explain_loss()
            return held
        if isinstance(verdict, Exception):
            raise verdict
        if verdict is None:
            cause = "it is held, or " if self.claim.waits else ""
            raise WaitTimeout(f"no grant of {what} within {self.patience:g} s: {cause}no grantor is ready")
        if verdict != BUSY:
            self._service.client.member.count("locks_refused")
            raise Overloaded(f"{what} was refused: {verdict}")
        if not self._optional:
            raise WaitTimeout(f"{what} is held, and the timeout is 0")
        return None

    def explain_loss(self) -> LeaseLost:
        cause = self._service.claims.end or "this member's lease was not renewed"
        return LeaseLost(f"the lock {self.claim.name!r} is lost: {cause}")

    def check_kept(self) -> None:
        """Raise LeaseLost after a body that has ignored the loss of its lock."""
        if self._held is not None and self._held.stop.is_set():
            raise self.explain_loss()

    def release(self) -> None:
        client = self._service.client
        if self._held is not None and not (self._held.valid or client.closed):
            client.member.count("exclusive_overruns")
            log.report(logging.ERROR, "a lock was held after its lease had ended", item=self.claim.name)
        self._service.claims.release(self.claim)


class Entrance:
    """Enters a block once, and checks the arguments of its requests."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self._name = cluster, _check_name(name, 100)
        self._service: Service | None = None

    def enter(self) -> Service:
        if self._service is not None:
            raise StateError("this block can be entered once; make a new one")
        self.cluster._require_member()
        self._service = Service(self.cluster, self._name)
        return self._service

    def exit(self) -> Future[None] | None:
        """Begin to end the block. A forked child has nothing to end."""
        return self._service.retire() if self._service is not None and self.cluster._is_mine else None

    def request(self, name: str, timeout: Duration | None, limit: int, optional: bool = False) -> Request:
        seconds = to_seconds("timeout", timeout)
        require_whole("limit", limit, 1, 2**31)
        self.cluster._require_same_process()
        if self._service is None:
            raise StateError("the block of locks is not entered yet")
        return Request(self._service, _check_name(name), inf if seconds is None else seconds, limit, optional)


def _check_name(name: object, limit: int = NAME_LIMIT) -> str:
    with suppress(UnicodeEncodeError):
        if isinstance(name, str) and len(name) <= limit and len(name.encode()) <= limit:
            return name
    raise SettingsError("name", f"{name!r:.80}; take text of at most {limit} bytes in UTF-8, such as a hash")
