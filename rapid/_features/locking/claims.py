"""A member's side of locks: its *claims*, which are the locks that it holds or waits for.

The grantor keeps its table only in memory, and may fail at any time. If that table were the only record, a
new grantor would grant locks that are still held. Replicating it through the views would cost a view change
for each acquisition. So each member's claims are the record, and the grantor's table is a copy.

The copy is safe only if a member never holds a lock that the current grantor does not know of. Accepting
every grant would break that, because a former grantor's grant may arrive after the member has reported to the
new one. A member therefore:

- lists all its claims at the start of each *session*, and then refuses calls from older sessions;
- accepts a grant only while it has a lease, and stops the holder before the lease expires;
- ignores a grant for a claim that has ended, and never reuses a claim's number.

These are the rules **Session**, **Tenure**, **Stop** and **Withdraw** of docs/internals/lock-proof.md.
"""

import asyncio
import logging
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from typing import override

from rapid._base.concurrency.mailbox import Mailbox
from rapid._base.concurrency.originals import RLock
from rapid._base.log import log
from rapid._base.values import named_in
from rapid._features.locking.wire import BUSY, PARK, Listed, Poll, Report, Stamp, Verdict
from rapid._features.work.on_thread import Stop
from rapid._features.work.state import END_BEFORE
from rapid._features.work.wakeup import Wakeup
from rapid._member.runtime.services.lease import Lease
from rapid.errors import LeaseLost, NotExecuted, Overloaded, RapidError, StateError, WaitTimeout, WireError
from rapid.views.token import LockToken
lazy from rapid._member.runtime.services import Services
lazy from rapid._member.runtime.services.lease_rules import LeaseRenewed
lazy from rapid._member.runtime.services.member_lease import MemberLease
lazy from rapid.overlay.member import Endpoint
lazy from rapid.views.view import View

CLAIMS_LIMIT = 10_000
"""The maximum number of locks that one context may hold or wait for."""
EXPIRY_PAUSE = 0.1
"""The minimum pause in seconds between two scans for timed-out requests. Each scan reads all claims."""
CONFIRMATION_TIMEOUT = 0.5
"""The maximum time in seconds that a release waits for the grantor to confirm it."""
VIEW_TIMEOUT = 0.5
"""Seconds that a grantor's call waits for the view with this context's offer to arrive here too."""
WARN_AFTER = 5.0
"""Seconds between the warnings that an exiting context is still waiting for its lock holders."""


@named_in("rapid")
class HeldLock(Lease):
    """A lock that this member holds. It is also a :class:`Lease`, which becomes invalid on release."""

    def __init__(
        self, name: str, token: LockToken, until: Callable[[], float], member_lease: MemberLease
    ) -> None:
        super().__init__(until, member_lease)
        self._token = token
        self.name: str = name
        """The name of the lock."""
        self.stop: threading.Event = Stop(Lease(until, member_lease))
        """An event that is set shortly before the lock is lost. Check it in threads, which cannot be
        cancelled."""

    @property
    @override
    def token(self) -> LockToken:
        """The fencing token of this grant, which is greater than all earlier ones for the name."""
        return self._token


@dataclass(eq=False, slots=True)
class Tenure:
    """An unbroken period in which the views of one cluster show this member and its offer for locks.

    A lock is valid only in the tenure in which it was granted. The node id alone cannot identify the period,
    because a voter may be removed and return with the same id.
    """

    identity: tuple[str, str] | None
    """The cluster id and the node id, in hex; None between two tenures."""
    session: tuple[float, ...] = (inf,)
    """The oldest grantor session that is still answered. It starts at the first view's version."""
    until: float = -inf
    """When the newest lease of this tenure expires, and with it each lock granted in the tenure."""


@dataclass(eq=False, slots=True)
class Claim:
    """A request for a lock. ``notify`` is called on the library's thread when its state changes."""

    name: str
    limit: int
    waits: bool
    """Whether the request waits while the lock is held, instead of being refused."""
    timeout: float
    """The seconds for which the request waits for a grant or a refusal."""
    notify: Callable[[], object]
    number: int = 0
    since: float = 0.0
    """When the lock was requested or, after a grant or a refusal, when that arrived."""
    is_sent: bool = False
    """Whether the claim was reported to the grantor, which must then also be told when it ends."""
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
        """When the request times out; ``inf`` once it has been granted or refused."""
        return self.since + self.timeout if self.verdict is None else inf

    def interrupt(self) -> None:
        """Tell the code that holds this lock to stop. The lock stays held until that code has ended."""
        self.must_stop = True
        if self.held is not None:
            self.held.stop.set()
        self.notify()


class Claims:
    """The locks that one context holds or waits for. Any thread may add and release them."""

    def __init__(self, services: Services, loop: asyncio.AbstractEventLoop) -> None:
        self._services, self._member_lease, self._clock = services, services.lease, services.environment.clock
        self._library = Mailbox(loop)
        self._lock = RLock()
        self._number = services.environment.random.getrandbits(48)  # unlike an earlier context's
        self._tenure = Tenure(None)
        self._view: View | None = None
        self._renewal: LeaseRenewed | None = None
        self._lapse: asyncio.TimerHandle | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._expiry: asyncio.TimerHandle | None = None
        self._expiry_at = inf
        self._news: dict[int, Claim] = {}
        """The claims that were created or have ended since the last report to the grantor."""
        self._unconfirmed: list[Claim] = []
        """The claims that the last report listed as ended. The session's next poll confirms them."""
        self.all: dict[int, Claim] = {}
        self.polled_at: float = self._clock()
        """When a grantor last polled this context."""
        self.changed: Wakeup = Wakeup()
        self.end: str = ""
        """Why the context refuses new claims; empty until it begins to exit."""

    def add(self, claim: Claim) -> None:
        """Register a request for a lock, and queue it for the next report to the grantor.

        Raises:
            StateError: The context has begun to end.
            Overloaded: The context has too many claims.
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
        """Yield the granted lock for the duration of its body, or raise why the lock was not granted.

        With ``optional``, yield None for a busy lock. Raise :class:`LeaseLost` if the lock is lost meanwhile.
        """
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
                if not (held.valid or self._member_lease.closed):
                    self.report_overrun(claim)
        if held.stop.is_set():  # before the body, or the body has ignored it
            cause = self.end or f"this member's lease was not renewed; {self._member_lease.explain_lapse()}"
            raise LeaseLost(f"the lock {claim.name!r} is lost: {cause}")

    def report_overrun(self, claim: Claim) -> None:
        """Report, once for each claim, that a lock's body has kept running after the lease expired."""
        if self._services.environment.is_dead:
            return  # the test kit unwinds the tasks of a crashed process
        with self._lock:
            is_new, claim.has_overrun = not claim.has_overrun, True
        if is_new:
            self._services.count("exclusive_overruns")
            log.report(logging.ERROR, "a lock was held after its lease had ended", item=claim.name)

    def release(self, claim: Claim) -> float:
        """Release a lock or withdraw its request. Return the seconds to wait for the grantor to confirm."""
        # an interrupted holder does not wait
        waits = claim.held and not claim.must_stop and isinstance(sys.exception(), Exception | None)
        self._withdraw(claim)
        return CONFIRMATION_TIMEOUT if waits else 0.0

    def _withdraw(self, claim: Claim) -> None:
        """End a claim, and queue that for the grantor if the claim was reported to it. Idempotent."""
        with self._lock:
            if self.all.pop(claim.number, None) and claim.is_sent:
                self._news[claim.number] = claim
            elif not claim.is_sent:
                self._news.pop(claim.number, None)
            if len(self._news) == 1 or self.end:  # a poll waits for the first news, and close() for holders
                self._library.post(self.changed.fire)

    # the remaining methods run on the library's thread

    def stop(self, reason: str) -> None:
        """Refuse all waiting and future requests for locks, and tell the holders to stop."""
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
        """Wait until all holders have stopped: the grantor frees the locks of a context that has exited."""
        while not await self.changed.until(
            lambda: self._member_lease.closed or not self.list_held(), self._clock() + WARN_AFTER
        ):
            names = [claim.name for claim in self.list_held()[:5]]
            log.warning("a block of locks waits for its holders", items=names)
        self._watch_expiry(None)
        self._tenure.session = (inf,)  # ends the grantor's poll
        self.changed.fire()

    def follow(self, view: View | None) -> None:
        """Apply a view, and tell all lock holders to stop if this member's cluster or node id changes.

        ``view`` is None if the view lacks this context's offer, which also stops the holders.
        """
        me = view and view.member(self._services.endpoint)
        identity = (view.cluster_id, me.node_id.hex()) if view and me else None
        if identity != self._tenure.identity:
            self._interrupt()
            self._tenure = Tenure(identity, (view.version,) if view and me else (inf,))
            self.changed.fire()
        self._view = view if me else None
        self.renew(self._renewal)

    def renew(self, event: LeaseRenewed | None) -> None:
        """Extend the held locks by a lease renewal, once the view that the lease is for has been applied."""
        # not earlier, because a view before the lease's own may end the tenure
        self._renewal, view = event, self._view
        if event and view and str(event.cluster_id) == view.cluster_id and event.version <= view.version:
            self._tenure.until = max(self._tenure.until, event.until)
            if self._lapse is not None:
                self._lapse.cancel()
            self._lapse = self._library.loop.call_later(self._time_left(), self._interrupt)

    async def answer(self, sender: Endpoint, payload: bytes) -> bytes:
        """Handle a call from the grantor: apply its grants and refusals, and list claims if it asks.

        The first response in a series of polls (a *session*) lists all claims, and later ones list the
        changes. Another member may have relayed the call, so only the session identifies the grantor.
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
        """Build a report for the grantor: all claims if ``is_whole``, else the changes since the last."""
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
        """Set or cancel the one timer that times out all requests. One timer each would be slower."""
        if self._expiry is not None:
            self._expiry.cancel()
        self._expiry, self._expiry_at = None, inf
        if deadline is not None and deadline < inf:
            seconds = max(deadline - self._clock(), EXPIRY_PAUSE)
            self._expiry, self._expiry_at = self._library.loop.call_later(seconds, self._expire), deadline

    def _expire(self) -> None:
        """Withdraw timed-out requests, whose own event loops may be blocked while others queue behind."""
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
        """Raise NotExecuted for an outdated call from a grantor.

        A call is outdated if it addresses an earlier membership of this process or another process, or if a
        grantor has begun a newer series of polls (a *session*).
        """
        if tenure is not self._tenure or identity != tenure.identity or session < tenure.session:
            raise NotExecuted("it has another identity, or follows a later grantor")

    def _take(self, verdicts: Sequence[tuple[int, Verdict]], tenure: Tenure) -> None:
        """Apply the grantor's grants and refusals to the claims that are still waiting for one."""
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
        """Convert the grantor's verdict into a :class:`HeldLock`, or into the error for a refusal."""
        member_lease, number = self._member_lease, claim.number
        if verdict == BUSY:
            return WaitTimeout(f"the lock {claim.name!r} is held, and the timeout is 0")
        if isinstance(verdict, str):
            self._services.count("locks_refused")
            return Overloaded(f"the lock {claim.name!r} was refused: {verdict}")

        def until() -> float:
            # without the claim, which would make a cycle for the garbage collector
            return tenure.until if number in self.all and not member_lease.closed else -inf

        assert tenure.identity is not None, "the poll has named it"
        return HeldLock(claim.name, LockToken(tenure.identity[0], *verdict), until, member_lease)

    def _time_left(self) -> float:
        """Return the seconds until lock holders must be cancelled, shortly before the lease expires."""
        return self._tenure.until - END_BEFORE * self._member_lease.durations.held - self._clock()

    def _interrupt(self) -> None:
        """Tell all lock holders to stop, as the lease or the membership is ending. Waiters keep waiting."""
        lost = [claim for claim in self.list_held() if not claim.must_stop]
        for claim in lost:
            claim.interrupt()
        if count := len(lost):
            self._services.count("locks_lost", count)
            log.warning("held locks are lost with the lease", count=count, item=lost[0].name)
            self._find_overruns()

    def _find_overruns(self) -> None:
        """Report lock bodies that outlast the lease. The library's thread checks, as a body may hang."""
        if self._deadline is not None:
            self._deadline.cancel()
        waits = []
        for claim in self.list_held():
            if claim.held is None or not claim.must_stop or claim.has_overrun or self._member_lease.closed:
                continue
            if left := claim.held.remaining:
                waits.append(left)
            elif claim.number in self.all:  # not released just now
                self.report_overrun(claim)
        if waits:
            self._deadline = self._library.loop.call_later(max(min(waits), 0.001), self._find_overruns)
