"""The locks that one member holds and waits for. They are the record; the grantor's table is a copy."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, Any

from rapid.errors import NotExecuted, Overloaded, RapidError, StateError
from rapid.log import log
from rapid.transport.mailbox import Mailbox
from rapid.views.token import LockToken
from rapid.work.state import END_BEFORE
from rapid.work.wakeup import Wakeup

if TYPE_CHECKING:
    from rapid.overlay.member import Endpoint
    from rapid.protocol.outputs import LeaseRenewed
    from rapid.runtime.lease_client import LeaseClient
    from rapid.views.view import View

CLAIMS_LIMIT = 10_000
"""The most locks that one block holds and waits for."""
PARK = 2.0
"""Seconds after which a poll is answered without news."""
BUSY = "busy"
"""The verdict on a claim that does not wait. A grant is a token; any other text is an overload."""


@dataclass(eq=False, slots=True)
class Tenure:
    """The time for which each view of one cluster has this member. A voter may return with its node id."""

    identity: list[str]
    session: tuple[float, ...] = (inf,)
    """The lowest session that is answered: the newest one so far, or the first view's version."""
    until: float = -inf


@dataclass(eq=False, slots=True)
class Claim:
    """A request for a lock. ``notify`` is called on the library's thread when a later field changes."""

    name: str
    limit: int
    waits: bool
    notify: Callable[[], object]
    number: int = 0
    since: float = 0.0
    is_sent: bool = False
    verdict: list[int] | str | RapidError | None = None
    tenure: Tenure | None = None
    """The tenure in which the lock was granted."""
    must_stop: bool = False
    is_released: bool = False
    is_confirmed: bool = False
    """Whether the grantor knows of the release."""

    @property
    def token(self) -> LockToken | None:
        if self.tenure is None or not isinstance(self.verdict, list):
            return None
        return LockToken(self.tenure.identity[0], *self.verdict)


class Claims:
    """Answers the grantor on the library's thread. Any thread may call :meth:`add` and :meth:`release`."""

    def __init__(self, client: LeaseClient, loop: asyncio.AbstractEventLoop) -> None:
        self._client, self._clock = client, client.member.environment.clock
        self._library = Mailbox(loop)
        self._lock = threading.RLock()
        self._number = client.member.environment.random.getrandbits(48)  # unlike an earlier block's
        self._tenure = Tenure([])
        self._view: View | None = None
        self._renewal: LeaseRenewed | None = None
        self._lapse: asyncio.TimerHandle | None = None
        self._news: dict[int, Claim] = {}
        self._unconfirmed: list[Claim] = []
        self.all: dict[int, Claim] = {}
        self.changed: Wakeup = Wakeup()
        self.end: RapidError | None = None
        """The error for further claims, once the block has begun to end."""

    def add(self, claim: Claim) -> None:
        with self._lock:
            if self.end is not None:
                raise StateError(str(self.end))
            if len(self.all) >= CLAIMS_LIMIT:
                self._client.member.count("locks_refused")
                raise Overloaded(f"this member holds or awaits {CLAIMS_LIMIT} locks, which is the limit")
            claim.number = self._number = self._number + 1
            claim.since = self._clock()
            self.all[claim.number] = self._news[claim.number] = claim
        self._library.post(self.changed.fire)

    def release(self, claim: Claim) -> None:
        """Give a lock up, or withdraw the request for it."""
        with self._lock:
            claim.is_released = True
            if self.all.pop(claim.number, None) and claim.is_sent:
                self._news[claim.number] = claim
            elif not claim.is_sent:
                self._news.pop(claim.number, None)
        self._library.post(self.changed.fire)

    def stop(self, error: RapidError) -> None:
        """Refuse all claims that wait, and have the holders stop."""
        with self._lock:
            self.end = self.end or error
            for claim in tuple(self.all.values()):
                claim.verdict = claim.verdict or StateError(str(self.end))
                claim.must_stop = True
                claim.notify()
        self.changed.fire()

    async def close(self) -> None:
        """Wait for the holders, because a member without the block counts as holding nothing."""
        while not self._client.closed and any(claim.tenure for claim in self.all.copy().values()):
            await self.changed.wait(PARK)
        self._tenure.session = (inf,)  # ends the grantor's poll
        self.changed.fire()

    def follow(self, view: View | None) -> None:
        """Take the next view, or None when this member is in none."""
        me = view and view.member(self._client.member.endpoint)
        identity = [view.cluster_id, me.node_id.hex()] if view and me else []
        if identity != self._tenure.identity:
            self._interrupt()
            self._tenure = Tenure(identity, (view.version,) if view and me else (inf,))
        self._view = view if me else None
        self.renew(self._renewal)

    def renew(self, event: LeaseRenewed | None) -> None:
        """Take a lease. It counts once its view is followed, because a view before it may end the tenure."""
        self._renewal, view = event, self._view
        if event and view and str(event.cluster_id) == view.cluster_id and event.version <= view.version:
            self._tenure.until = max(self._tenure.until, event.until)
            if self._lapse is not None:
                self._lapse.cancel()
            self._lapse = self._library.loop.call_later(self._time_left(), self._interrupt)

    async def answer(self, sender: Endpoint, payload: bytes) -> bytes:
        """Take the grantor's verdicts. Answer a poll with all claims in a new session, and then with news."""
        identity, numbers, polls, verdicts = json.loads(payload)
        tenure, session = self._tenure, tuple(numbers)
        self._check_session(tenure, identity, session)
        if verdicts:
            self._take(verdicts, tenure)
        if not polls:
            return b""
        is_new, tenure.session = session != tenure.session, session
        if is_new:
            self.changed.fire()
        else:
            confirmed, self._unconfirmed = self._unconfirmed, []
            for claim in confirmed:
                claim.is_confirmed = True
                claim.notify()
            await self.changed.until(lambda: self._news or tenure.session != session, self._clock() + PARK)
            self._check_session(tenure, identity, session)
        with self._lock:
            news, self._news = self._news.values(), {}
            gone = [claim for claim in news if claim.is_released]
            listed = [claim for claim in (self.all.values() if is_new else news) if not claim.is_released]
            for claim in listed:
                claim.is_sent = True
        self._unconfirmed += gone
        rows = [(one.number, one.name, one.limit, one.waits, one.tenure is not None) for one in listed]
        return json.dumps([is_new, [claim.number for claim in gone], rows]).encode()

    def _check_session(self, tenure: Tenure, identity: list[str], session: tuple[int, ...]) -> None:
        if tenure is not self._tenure or identity != tenure.identity or session < tenure.session:
            raise NotExecuted("it has another identity, or follows a later grantor")

    def _take(self, verdicts: list[Any], tenure: Tenure) -> None:
        if self._time_left() <= 0:
            raise NotExecuted("it has no lease")  # the grantor sends them again
        granted = 0
        with self._lock:
            for number, verdict in verdicts:
                if (claim := self.all.get(number)) is not None and claim.verdict is None:
                    claim.tenure = None if isinstance(verdict, str) else tenure
                    claim.verdict, claim.since = verdict, self._clock()
                    granted += claim.tenure is not None
                    claim.notify()
        self._client.member.count("locks_granted", granted)

    def _time_left(self) -> float:
        return self._tenure.until - END_BEFORE * self._client.durations.held - self._clock()

    def _interrupt(self) -> None:
        lost = [claim for claim in self.all.copy().values() if claim.tenure and not claim.must_stop]
        for claim in lost:
            claim.must_stop = True
            claim.notify()
        if count := len(lost):
            self._client.member.count("locks_lost", count)
            log.warning("held locks are lost with the lease", count=count, item=lost[0].name)
