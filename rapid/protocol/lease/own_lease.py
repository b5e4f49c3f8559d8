"""This process's lease on its views, and the versions that its application has released
(docs/ownership.md)."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, zip_longest
from math import inf
from random import Random

from rapid.detection.backoff import backoff
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import LEVEL_0_2, ClusterId, Endpoint
from rapid.protocol.lease.drift import at_least, at_most
from rapid.protocol.lease.durations import Durations
from rapid.protocol.messages import Lease, LeaseRequest

RENEW_AFTER = 0.72
"""The fraction of a lease after which it is renewed."""
SPREAD = 0.04
"""The fraction of a lease over which members spread their requests. The first request makes the keeper query
the voters, whose answers carry their own requests."""
EARLIER = 0.1
"""The largest fraction of a lease by which slow answers bring the renewal forward."""
FORGET = 0.9
"""The factor by which the remembered slowest answer decays with each new one."""
RETRY_AFTER = 0.1
"""The fraction of a lease after which another keeper is asked, or twice the slowest recent answer. It backs
off up to a whole lease, because each further keeper adds load to voters that are already slow."""
FIRST_SPREAD = 0.25
"""The fraction of a lease over which ``MANY`` members or more spread their first requests in an epoch. Most
are queried by the keeper before, and send their request with the answer."""
FEW, MANY = 8, 100
"""Up to ``FEW`` members ask at once. Beyond that, the spread grows with their number."""
SAME_KEEPER = 4
"""Renewals after which a member returns to the keeper that all others use."""
NUMBER_BITS = 48
REQUESTS = 8
"""The number of recent requests whose answers are still accepted."""


class OwnLease:
    """The lease of one process. ``until`` is its end, by the clock of this process.

    While ``used`` is true, the lease is renewed through a keeper: one voter that queries the others for all
    members. ``due`` is the next time to :meth:`ask`.
    """

    def __init__(self, me: Endpoint, duration: float, rng: Random) -> None:
        self._me = me
        self._durations = Durations(duration)
        self.duration: float = duration
        """The duration of a lease on the current version."""
        self._removed_at = inf
        """When this process last learned that a member may have failed."""
        self._rng = rng
        self.used: bool = False
        self.until: float = -inf
        self.due: float = inf
        self.former_until: float = inf
        """When the leases of all former members have ended, as far as this process knows."""
        self._released: tuple[ClusterId, int] | None = None
        self._configuration: Configuration | None = None
        self._keepers: Sequence[Endpoint] = ()
        self._keeper = 0
        self.joined: Sequence[Endpoint] = ()
        """The members that the current version has admitted."""
        self._stand_in: Endpoint | None = None
        """The keeper of the last lease, if it does not vote."""
        self._renewals = 0
        self._unanswered = 0
        """The number of consecutive requests without a timely answer."""
        self._slowest = 0.0
        """The slowest recent answer in seconds, decaying by ``FORGET``."""
        self._numbers: int | None = None
        """The number of the last request. The first one is random, since an answer to an earlier process at
        this address may still come."""
        self._sent: dict[int, float] = {}
        """When each of the last requests was sent, by number."""

    def begin(self, configuration: Configuration, cut: Cut | None, now: float) -> None:
        """Enter an epoch. ``cut`` is None when versions may have been skipped.

        That includes a new cluster, which may follow one that has just ended.
        """
        self._configuration = configuration
        self.joined = () if cut is None else [member.endpoint for member in cut.joined]
        self._keepers, self._keeper = (), 0
        self._sent.clear()
        self._unanswered = 0
        self._durations.follow(configuration, now)
        self.duration = self._durations.held
        wait = 0.0
        if self.used and configuration.size > FEW and configuration.first_voter != self._me:
            wait = FIRST_SPREAD * min(1.0, configuration.size / MANY) * self.duration * self._rng.random()
        self.due = max(now, min(self.due, now + wait)) if self.used else inf
        if cut is None or not all(removal.left for removal in cut.removed):
            self._removed_at = now
        # a longer lease that is announced now may have been a former member's, too
        self.former_until = self._removed_at + at_least(self._durations.longest)

    def end(self) -> None:
        """Stop renewing, because this process is no longer a member."""
        self._configuration = None
        self.due = inf

    # -- the application

    def use(self, used: bool, now: float) -> None:
        """Start or stop renewing the lease. The application must be doing no exclusive work."""
        self.used = used
        self.until = self.until if used else -inf
        mine = self._configuration
        if mine is not None:
            self._released = mine.cluster_id, mine.version
            self.due = now if used else inf

    def release(self, cluster_id: ClusterId, version: int) -> None:
        """Record that the application has stopped all work that this version does not assign to it."""
        self._released = cluster_id, version

    @property
    def released(self) -> bool:
        """Whether the application has released the current version, or uses no lease."""
        mine = self._configuration
        return not self.used or (mine is not None and self._released == (mine.cluster_id, mine.version))

    # -- requests

    def ask(self, now: float) -> tuple[Endpoint, LeaseRequest]:
        """Return the keeper to ask and the next request."""
        mine = self._configuration
        assert mine is not None, "only a member asks for a lease"
        request = LeaseRequest(self._me, mine.cluster_id, mine.version, self.number(now), self.duration)
        if not self._keeper:  # most epochs need no other, and so no sorted list
            return mine.first_voter, request
        if not self._keepers:
            self._keepers = self._order_keepers(mine)
        return self._keepers[self._keeper % len(self._keepers)], request

    def _order_keepers(self, mine: Configuration) -> list[Endpoint]:
        """Return the keepers in the order in which they are tried.

        The voters have the same order everywhere, which few joiners change. Neighbours without a vote come in
        between, for a member that is cut off from the voters alone. The last one that helped comes second.
        """
        voting = sorted((member for member in mine.members if member.votes), key=lambda voter: voter.node_id)
        first, *voters = (voter.endpoint for voter in (*voting, *mine.seats))
        if mine.all_vote or mine.level < LEVEL_0_2:
            return [first, *voters]
        neighbours = [one for one in dict.fromkeys(mine.subjects(self._me)) if not mine.votes(one)]
        helped = [self._stand_in] if self._stand_in is not None and self._stand_in in mine else []
        in_turn = filter(None, chain.from_iterable(zip_longest(voters, neighbours)))
        return list(dict.fromkeys((first, *helped, *in_turn)))

    def number(self, now: float) -> int:
        """Register a new request and return its number. An unanswered request advances to the next keeper."""
        if self._unanswered:
            self._keeper += 1
        self._unanswered += 1
        number = self._numbers = 1 + (
            self._rng.getrandbits(NUMBER_BITS) if self._numbers is None else self._numbers
        )
        self._sent[number] = now
        while len(self._sent) > REQUESTS:
            del self._sent[next(iter(self._sent))]
        first = min(max(RETRY_AFTER * self.duration, 2 * self._slowest), self.duration)
        if now < self.until:  # one slow answer must not put the next attempt off until the lease has ended
            first = min(first, max(RETRY_AFTER * self.duration, (self.until - now) / 3))
        self.due = now + backoff(first, self._unanswered - 1, self.duration)
        return number

    @property
    def is_waiting(self) -> bool:
        """Whether the last request has not been answered yet."""
        return self.used and self._unanswered > 0

    def is_due_soon(self, now: float) -> bool:
        """Return whether an answer to a keeper should contain a request, because one is due about now."""
        is_first = not self._sent and self.due < now + FIRST_SPREAD * self.duration
        return is_first or now >= self.due - SPREAD * self.duration

    def postpone(self, now: float) -> None:
        """Skip this renewal, and check again after one lease."""
        self.due = now + self.duration

    def answered(self, lease: Lease, now: float) -> bool:
        """Handle a keeper's answer. Return whether it answers a request of this epoch."""
        sent = self._sent.get(lease.number)
        if sent is None:
            return False
        until = sent - lease.age + at_most(self.duration)
        # a longer lease from before a shorter duration must not stop the renewals
        if until > self.until or self.until > now + self.duration:
            self.until = max(self.until, until)
            self._unanswered = 0
            self._slowest = max(now - sent, FORGET * self._slowest)
            self._renewals += 1
            mine = self._configuration
            self._stand_in = None if mine is None or mine.votes(lease.sender) else lease.sender
            if self._renewals % SAME_KEEPER == 0:
                # all members use the same keeper, if they can, so that the voters are asked once for all
                self._keeper = 0
                if self._stand_in is not None:
                    self._keepers = ()  # order them anew, so that the stand-in comes second
            renew = RENEW_AFTER + SPREAD * self._rng.random()
            earlier = min(self._slowest, EARLIER * self.duration)
            self.due = max(now, until - (1 - renew) * self.duration - earlier)
        return True
