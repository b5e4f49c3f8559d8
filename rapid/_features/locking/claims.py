"""The locks that one member holds and waits for. They are the record; the grantor's table is a copy."""

from __future__ import annotations

import asyncio
import logging
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING

from rapid._base.concurrency.mailbox import Mailbox
from rapid._base.concurrency.originals import RLock
from rapid._base.log import log
from rapid._features.locking.wire import BUSY, PARK, Listed, Poll, Report, Stamp, Verdict
from rapid._features.work.on_thread import Stop
from rapid._features.work.state import END_BEFORE
from rapid._features.work.wakeup import Wakeup
from rapid._member.runtime.services.lease import Lease
from rapid.errors import LeaseLost, NotExecuted, Overloaded, RapidError, StateError, WaitTimeout, WireError
from rapid.views.token import LockToken

if TYPE_CHECKING:
    from rapid._member.runtime.services import Services
    from rapid._member.runtime.services.lease_client import LeaseClient
    from rapid._member.runtime.services.lease_rules import LeaseRenewed
    from rapid.overlay.member import Endpoint
    from rapid.views.view import View

CLAIMS_LIMIT = 10_000
"""The most locks that one block holds and waits for."""
EXPIRY_PAUSE = 0.1
"""The fewest seconds between two searches for expired requests, each of which reads all claims."""
CONFIRMATION_TIMEOUT = 0.5
"""The most seconds that a release waits until other members can take the lock."""
VIEW_TIMEOUT = 0.5
"""The most seconds that a call waits for the view with the block's offer. The grantor may get it first."""
WARN_AFTER = 5.0
"""Seconds between the warnings of a block that cannot end."""


class HeldLock(Lease):
    """A lock that this member holds. It is also a :class:`Lease`, which becomes invalid on release."""

    def __init__(self, name: str, token: LockToken, until: Callable[[], float], client: LeaseClient) -> None:
        super().__init__(until, client)
        self._token = token
        self.name: str = name
        """The name of the lock."""
        self.stop: threading.Event = Stop(Lease(until, client))
        """An event that is set shortly before the lock is lost. Check it in threads, which cannot be
        cancelled."""

    @property
    def token(self) -> LockToken:
        """The fencing token of this grant, which is greater than all earlier ones for the name."""
        return self._token


@dataclass(eq=False, slots=True)
class Tenure:
    """The time for which each view of one cluster has this member, with the offer of this block.

    A voter may return with its node id.
    """

    identity: tuple[str, str] | None
    """The cluster id and the node id, in hex; None between two tenures."""
    session: tuple[float, ...] = (inf,)
    """The lowest session that is answered: the newest one so far, or the first view's version."""
    until: float = -inf
    """When the last lease of this tenure ends, and with it each lock that was granted in it."""


@dataclass(eq=False, slots=True)
class Claim:
    """A request for a lock. ``notify`` is called on the library's thread when a later field changes."""

    name: str
    limit: int
    waits: bool
    """Whether it waits for other holders."""
    timeout: float
    """The seconds that it waits for its verdict."""
    notify: Callable[[], object]
    number: int = 0
    since: float = 0.0
    """When it was made or, once it has one, got its verdict."""
    is_sent: bool = False
    """Whether a report has listed it, so that the grantor must hear of its end."""
    verdict: HeldLock | RapidError | None = None
    must_stop: bool = False
    has_overrun: bool = False
    is_confirmed: bool = False
    """Whether the grantor knows of the release."""

    @property
    def held(self) -> HeldLock | None:
        return self.verdict if isinstance(self.verdict, HeldLock) else None

    @property
    def deadline(self) -> float:
        """When the wait for the verdict ends; never once it has come."""
        return self.since + self.timeout if self.verdict is None else inf

    def interrupt(self) -> None:
        """Tell the holder to stop. The claim stays until its body has ended."""
        self.must_stop = True
        if self.held is not None:
            self.held.stop.set()
        self.notify()


class Claims:
    """Takes claims on any thread, and answers the grantor on the library's."""

    def __init__(self, services: Services, loop: asyncio.AbstractEventLoop) -> None:
        self._services, self._client, self._clock = services, services.lease, services.environment.clock
        self._library = Mailbox(loop)
        self._lock = RLock()
        self._number = services.environment.random.getrandbits(48)  # unlike an earlier block's
        self._tenure = Tenure(None)
        self._view: View | None = None
        self._renewal: LeaseRenewed | None = None
        self._lapse: asyncio.TimerHandle | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._expiry: asyncio.TimerHandle | None = None
        self._expiry_at = inf
        self._news: dict[int, Claim] = {}
        """The claims that have begun or ended since the last report."""
        self._unconfirmed: list[Claim] = []
        """The ended claims of the last report. The next poll of its session shows that it has arrived."""
        self.all: dict[int, Claim] = {}
        self.polled_at: float = self._clock()
        """When a grantor last reached this block."""
        self.changed: Wakeup = Wakeup()
        self.end: str = ""
        """Why the block takes no further claims, once it has begun to end."""

    def add(self, claim: Claim) -> None:
        """Number a claim, and have the grantor told of it.

        Raises:
            StateError: The block has begun to end.
            Overloaded: The block has too many claims.
        """
        with self._lock:
            if self.end:
                raise StateError(self.end)
            if len(self.all) >= CLAIMS_LIMIT:
                self._services.count("locks_refused")
                raise Overloaded(f"this member holds or awaits {CLAIMS_LIMIT} locks, which is the limit")
            claim.number = self._number = self._number + 1
            claim.since = self._clock()
            self.all[claim.number] = self._news[claim.number] = claim
            if len(self._news) == 1:  # a poll waits only while there is no news
                self._library.post(self.changed.fire)

    @contextmanager
    def use(self, claim: Claim, *, optional: bool) -> Iterator[HeldLock | None]:
        """Surround the body of a claim whose wait is over, or raise its refusal."""
        if claim.verdict is None:
            cause = "it is held, or no grantor is ready" if claim.waits else "no grantor is ready"
            problem = f"the lock {claim.name!r} was not granted within {claim.timeout:g} s"
            raise WaitTimeout(self._services.explain(problem, cause))
        if not isinstance(held := claim.verdict, HeldLock):
            if not (optional and isinstance(held, WaitTimeout)):
                raise held
            self.release(claim)
            yield None
            return
        if not held.stop.is_set():
            try:
                yield held
            finally:
                if not (held.valid or self._client.closed):
                    self.report_overrun(claim)
        if held.stop.is_set():  # before the body, or the body has ignored it
            cause = self.end or f"this member's lease was not renewed; {self._client.explain_lapse()}"
            raise LeaseLost(f"the lock {claim.name!r} is lost: {cause}")

    def report_overrun(self, claim: Claim) -> None:
        """Report once that a body has gone on without the lease."""
        if self._services.environment.is_dead:
            return  # the test kit unwinds the tasks of a crashed process
        with self._lock:
            is_new, claim.has_overrun = not claim.has_overrun, True
        if is_new:
            self._services.count("exclusive_overruns")
            log.report(logging.ERROR, "a lock was held after its lease had ended", item=claim.name)

    def release(self, claim: Claim) -> float:
        """Give a lock up, or withdraw the request for it. Return the seconds to wait for the confirmation."""
        # an interrupted holder does not wait
        waits = claim.held and not claim.must_stop and isinstance(sys.exception(), Exception | None)
        self._withdraw(claim)
        return CONFIRMATION_TIMEOUT if waits else 0.0

    def _withdraw(self, claim: Claim) -> None:
        """End a claim, and have the grantor told if it may know the claim. Idempotent."""
        with self._lock:
            if self.all.pop(claim.number, None) and claim.is_sent:
                self._news[claim.number] = claim
            elif not claim.is_sent:
                self._news.pop(claim.number, None)
            if len(self._news) == 1 or self.end:  # a poll waits for the first news, and close() for holders
                self._library.post(self.changed.fire)

    # the remaining methods run on the library's thread

    def stop(self, reason: str) -> None:
        """Refuse all claims that wait, and have the holders stop."""
        with self._lock:
            self.end = self.end or reason
            for claim in tuple(self.all.values()):
                claim.verdict = claim.verdict or StateError(self.end)
                claim.interrupt()
        self._find_overruns()
        self.changed.fire()

    def list_held(self) -> list[Claim]:
        return [claim for claim in self.all.copy().values() if claim.held]

    async def close(self) -> None:
        """Wait for the holders, because a member without the block counts as holding nothing."""
        while not await self.changed.until(
            lambda: self._client.closed or not self.list_held(), self._clock() + WARN_AFTER
        ):
            names = [claim.name for claim in self.list_held()[:5]]
            log.warning("a block of locks waits for its holders", items=names)
        self._watch_expiry(None)
        self._tenure.session = (inf,)  # ends the grantor's poll
        self.changed.fire()

    def follow(self, view: View | None) -> None:
        """Take the next view, or None while no view shows this block."""
        me = view and view.member(self._services.endpoint)
        identity = (view.cluster_id, me.node_id.hex()) if view and me else None
        if identity != self._tenure.identity:
            self._interrupt()
            self._tenure = Tenure(identity, (view.version,) if view and me else (inf,))
            self.changed.fire()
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
        """Take the grantor's verdicts. Answer a poll with all claims in a new session, and then with news.

        The sender may be a relay, so only the session says which grantor calls.
        """
        try:
            identity, session, polls, verdicts = Poll.decode(payload)
        except WireError:
            self._services.count("malformed:call")
            raise NotExecuted("the poll is malformed") from None
        if self._tenure.identity is None:  # a refusal would cost a pause and a relay
            await self.changed.until(lambda: self._tenure.identity or self.end, self._clock() + VIEW_TIMEOUT)
        tenure = self._tenure
        self._check_session(tenure, identity, session)
        if verdicts:
            self._take(verdicts, tenure)
        if not polls:
            return b""
        self.polled_at = self._clock()
        is_new, tenure.session = session != tenure.session, session
        if is_new:
            self.changed.fire()  # ends a poll of the former session, which must not take the news
        else:
            confirmed, self._unconfirmed = self._unconfirmed, []
            for claim in confirmed:
                claim.is_confirmed = True
                claim.notify()
            await self.changed.until(lambda: self._news or tenure.session != session, self._clock() + PARK)
            self._check_session(tenure, identity, session)
        return self._report(is_whole=is_new).encode()

    def _report(self, *, is_whole: bool) -> Report:
        """Take the news. If the report is lost, the next session lists all claims again."""
        with self._lock:
            news, self._news = self._news.values(), {}
            ended = [claim for claim in news if claim.number not in self.all]
            listed = [
                claim for claim in (self.all.values() if is_whole else news) if claim.number in self.all
            ]
            for claim in listed:
                claim.is_sent = True
        self._unconfirmed += ended
        rows = []
        for claim in listed:
            rows.append(Listed(claim.number, claim.name, claim.limit, claim.waits, claim.held is not None))
            if claim.deadline < self._expiry_at:
                self._watch_expiry(claim.deadline)
        return Report(is_whole, [claim.number for claim in ended], rows)

    def _watch_expiry(self, deadline: float | None) -> None:
        """Set the one timer of all waiters, or stop it. A timer for each would slow every grant down."""
        if self._expiry is not None:
            self._expiry.cancel()
        self._expiry, self._expiry_at = None, inf
        if deadline is not None and deadline < inf:
            seconds = max(deadline - self._clock(), EXPIRY_PAUSE)
            self._expiry, self._expiry_at = self._library.loop.call_later(seconds, self._expire), deadline

    def _expire(self) -> None:
        """Withdraw the expired requests. Their own loops may be blocked, while others queue behind them."""
        now, deadlines = self._clock(), []
        for claim in self.all.copy().values():
            if claim.deadline <= now:
                self._give_up(claim)
            else:
                deadlines.append(claim.deadline)
        self._watch_expiry(min(deadlines, default=None))

    def _give_up(self, claim: Claim) -> None:
        self._withdraw(claim)
        claim.notify()  # the waiter's own timer is late after its host has slept

    def _check_session(self, tenure: Tenure, identity: tuple[str, str], session: Stamp) -> None:
        """Refuse a call that is meant for another tenure, or that a later session has overtaken."""
        if tenure is not self._tenure or identity != tenure.identity or session < tenure.session:
            raise NotExecuted("it has another identity, or follows a later grantor")

    def _take(self, verdicts: Sequence[tuple[int, Verdict]], tenure: Tenure) -> None:
        """Pass verdicts on to the claims that still wait. The grantor hears of the others' end anyway."""
        if self._time_left() <= 0:
            raise NotExecuted("it has no lease")  # the grantor sends them again
        granted, now = 0, self._clock()
        with self._lock:
            for number, verdict in verdicts:
                if (claim := self.all.get(number)) is None or claim.verdict is not None:
                    continue
                if now >= claim.deadline:  # the timer may come later than the grant
                    self._give_up(claim)
                    continue
                claim.verdict, claim.since = self._read_verdict(claim, verdict, tenure), now
                granted += claim.held is not None
                claim.notify()
        self._services.count("locks_granted", granted)

    def _read_verdict(self, claim: Claim, verdict: Verdict, tenure: Tenure) -> HeldLock | RapidError:
        """Return the lock of a grant, which lasts as long as this tenure's leases, or a refusal's error."""
        client, number = self._client, claim.number
        if verdict == BUSY:
            return WaitTimeout(f"the lock {claim.name!r} is held, and the timeout is 0")
        if isinstance(verdict, str):
            self._services.count("locks_refused")
            return Overloaded(f"the lock {claim.name!r} was refused: {verdict}")

        def until() -> float:
            # without the claim, which would make a cycle for the garbage collector
            return tenure.until if number in self.all and not client.closed else -inf

        assert tenure.identity is not None, "the poll has named it"
        return HeldLock(claim.name, LockToken(tenure.identity[0], *verdict), until, client)

    def _time_left(self) -> float:
        """Return the seconds until holders are cancelled, which leaves them a part of the lease to end."""
        return self._tenure.until - END_BEFORE * self._client.durations.held - self._clock()

    def _interrupt(self) -> None:
        """Have all holders stop, because the lease or the tenure ends. Waiters need neither, and stay."""
        lost = [claim for claim in self.list_held() if not claim.must_stop]
        for claim in lost:
            claim.interrupt()
        if count := len(lost):
            self._services.count("locks_lost", count)
            log.warning("held locks are lost with the lease", count=count, item=lost[0].name)
            self._find_overruns()

    def _find_overruns(self) -> None:
        """Report the bodies that outlast the lease. It runs here, because they may never end or yield."""
        if self._deadline is not None:
            self._deadline.cancel()
        waits = []
        for claim in self.list_held():
            if claim.held is None or not claim.must_stop or claim.has_overrun or self._client.closed:
                continue
            if left := claim.held.remaining:
                waits.append(left)
            elif claim.number in self.all:  # not released just now
                self.report_overrun(claim)
        if waits:
            self._deadline = self._library.loop.call_later(max(min(waits), 0.001), self._find_overruns)
