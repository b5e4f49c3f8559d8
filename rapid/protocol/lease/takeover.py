"""Replaces a keeper that has failed, but not one that is only slow.

Each further keeper connects to all members and queries the voters. If every member with a late answer asked
other keepers, a slow keeper would therefore slow down all of them, until nobody had a lease. So only a few
members, the *sentinels*, may ask another keeper, and they look first. A sentinel probes the first voters, and
asks the earliest one that answers. A general delay slows down all these answers, and so changes nothing.

The new keeper queries all members, whose answers carry their requests. A sentinel can be wrong, so a keeper
steps back whenever an earlier one queries it.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from math import inf

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context
from rapid.protocol.lease import own_lease
from rapid.protocol.lease.keeper import FRESH, order_voters
from rapid.protocol.lease.offers import has_offers

SLOWER = 2
"""A voter counts as silent when it has taken so many times as long as the first one that answered."""
LATE = 0.3
"""The fraction of a lease without an answer after which a sentinel asks the second voter in any case. The
first may answer probes, and yet reach no majority."""


class Takeover:
    """One wait of this member for a lease, which began at ``since``. ``due`` is when to :meth:`wake`.

    The first ``RETRIED`` + 1 sentinels probe when the answer is half late. They rarely all fail, so the
    others are a reserve: they follow one by one, unless a keeper has queried them.
    """

    def __init__(self, context: Context, sentinels: Sentinels, since: float) -> None:
        self.since = since
        self._context = context
        self._sentinels = sentinels
        self._retry_at = since + context.lease.retry_after(since)
        self._wait = (self._retry_at - since) / 2
        self._late_at = since + LATE * context.lease.duration
        self._probed_at = self._decides_at = inf
        self._answered: set[Endpoint] = set()
        self._has_decided = False
        self.due = since + self._wait

    def wake(self, now: float) -> bool:
        """Probe the first voters if it is this member's turn. Return whether to ask a keeper now."""
        if not self._answered:
            self.due = self._probe(now)
        elif now < (decides_at := self._decides_at + self._context.delays.gossip_pause(now)):
            self.due = decides_at  # a busy member may not have read the other answers yet
        else:
            self._has_decided, self.due = True, self._late_at if now < self._late_at else inf
        return bool(self.list_keepers(now))

    def _probe(self, now: float) -> float:
        """Probe the first voters unless it is too early, and return when to try again."""
        context, rank, own = self._context, self._sentinels.rank, self._context.lease
        if rank >= own_lease.MOST_KEEPERS:
            return self._late_at if now < self._late_at else inf
        again = now + max(own.duration, now - self.since)
        if rank > own_lease.RETRIED:
            if now < (turn := self.since + (rank - own_lease.RETRIED + 2) * self._wait):
                return turn
            if own.queried_at > self.since - FRESH * own.duration or self._is_overloaded(now):
                return again
        # one more than the candidates, since the last of them must hear from somebody too
        count = max(rank, own_lease.RETRIED) + 2 if self._probed_at == inf else None
        self._probed_at = min(self._probed_at, now)
        for voter in self._sentinels.voters[: 3 if self._is_overloaded(now) else count]:
            if voter != context.me and (member := self._sentinels.view.participant(voter)):
                context.probe(member)
        return again

    def _is_overloaded(self, now: float) -> bool:
        """Return whether the known delays are so long that this member cannot tell slow voters from dead."""
        own = self._context.lease
        return own.is_congested or self._context.delays.gossip_pause(now) > LATE * own.duration

    def on_heard(self, peer: Endpoint, now: float) -> None:
        """Record that a peer is alive. The first voter to answer sets the time for the others."""
        if now < self._probed_at or peer not in self._sentinels.voters:
            return
        if not self._answered:
            self.due = self._decides_at = self._probed_at + max(SLOWER * (now - self._probed_at), self._wait)
        self._answered.add(peer)

    def list_keepers(self, now: float) -> Sequence[Endpoint]:
        """Return the keeper to ask in addition to the first voter, if any."""
        context = self._context
        if self._probed_at == inf:
            # the view does not show this member's need for a lease, so the sentinels may use none
            is_alone = (
                now >= self._late_at and context.lease.expects_answer and not has_offers(context.member)
            )
            return self._sentinels.voters[1:2] if is_alone else ()
        voters = self._sentinels.voters
        if not self._has_decided:  # on a slow network, the answers would come too late to save the lease
            is_late = now >= self._retry_at and context.lease.expects_answer
            return voters[1:2] if is_late and voters[0] not in self._answered else ()
        alive = [voter for voter in voters if voter in self._answered or voter == context.me]
        if alive[0] == voters[0] and (now < self._late_at or not context.lease.expects_answer):
            return ()
        if self._is_overloaded(now):
            return voters[1:2]
        # all sentinels move on together, and so rarely that an overload can end in between
        turn = int((now - self.since) / context.settings.quorum_timeout) * context.lease.expects_answer
        others = [voter for voter in alive if voter != voters[0]]
        return [others[turn % len(others)]] if others else ()


class Sentinels:
    """The order of the keepers and of the sentinels in a view. Most epochs need neither."""

    def __init__(self, view: Configuration, me: Endpoint) -> None:
        self.view = view
        self._me = me

    @cached_property
    def voters(self) -> Sequence[Endpoint]:
        """The first voters, in the order in which they take over."""
        return order_voters(self.view)[: own_lease.MOST_KEEPERS + 1]

    @cached_property
    def rank(self) -> int:
        """This member's place among the sentinels. Members with offers come first, since they use leases."""
        members = sorted(self.view.members, key=lambda one: (not has_offers(one), one.node_id))
        return next((rank for rank, one in enumerate(members) if one.endpoint == self._me), len(members))

    def precedes(self, keeper: Endpoint) -> bool:
        """Return whether this keeper comes before this member in the order of the keepers."""
        if keeper == self.view.first_voter:
            return keeper != self._me
        return next((one for one in self.voters if one in (keeper, self._me)), self._me) != self._me
