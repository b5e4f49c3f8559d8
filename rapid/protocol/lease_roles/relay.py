"""Passes this member's lease on to a neighbour whose keeper does not answer.

The neighbour's own link to the keeper may be at fault. Becoming its keeper would cost a query to the voters,
and a connection to each. The grants behind this member's lease serve it as well, because the rule **Age** of
docs/internals/ownership.md holds for any member that knows their age.
"""

from collections.abc import Hashable
from dataclasses import replace
from math import inf

from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context
from rapid.protocol.lease.drift import DRIFT
from rapid.protocol.lease.keeper import FRESH
from rapid.protocol.lease.own_lease import NUMBER_BITS, RENEW_AFTER
from rapid.protocol.messages import Lease, LeaseRequest


class Relay:
    """Answers requests from the newest lease that this member has received on the present version."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._newest: Lease | None = None
        self._sent = -inf
        """When this member asked for ``_newest``."""
        self._waiting: dict[Endpoint, tuple[int, Hashable | None, float]] = {}
        """The number, connection and arrival of each request that waits for the next lease."""
        self._fetch_number, self._fetched_at = 0, -inf
        """The last request that this member made only for others."""

    def request(self, request: LeaseRequest, token: Hashable | None, now: float) -> bool:
        """Answer a request, or keep it until the next lease. Return whether it was answered."""
        newest, duration = self._newest, self._context.lease.duration
        self._waiting[request.sender] = request.number, token, now
        # a lease that is due for renewal is no newer than the neighbour's own
        if newest is None or newest.age + now - self._sent > (RENEW_AFTER - DRIFT) * duration:
            return False
        self._answer()
        return True

    def fetch(self, request: LeaseRequest, now: float) -> LeaseRequest | None:
        """Return a request on behalf of those that wait, unless one is under way."""
        context = self._context
        if now < self._fetched_at + FRESH * context.lease.duration:
            return None
        self._fetch_number, self._fetched_at = 1 + context.rng.getrandbits(NUMBER_BITS), now
        return replace(request, sender=context.me, number=self._fetch_number, relay=False)

    def on_fetched(self, lease: Lease) -> None:
        """Pass a lease on if it answers the last :meth:`fetch`."""
        if lease.number == self._fetch_number:
            self.on_lease(lease, self._fetched_at)

    def on_lease(self, lease: Lease, sent: float) -> None:
        """Record the answer to a request that this member made at ``sent``, and pass it on."""
        if self._newest is None or sent - lease.age >= self._sent - self._newest.age:
            self._newest, self._sent = lease, sent
            self._answer()

    def _answer(self) -> None:
        context, newest = self._context, self._newest
        assert newest is not None, "only a lease is passed on"
        waiting, self._waiting = self._waiting, {}
        for member, (number, token, received) in waiting.items():
            context.stats["leases_relayed"] += 1
            age = newest.age + max(0.0, received - self._sent)
            context.outbox.answer(token, member, replace(newest, sender=context.me, number=number, age=age))
