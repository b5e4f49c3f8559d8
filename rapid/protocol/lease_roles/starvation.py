"""Finds subjects that answer their probes, but get no lease while other members do.

The view gives work to such a *starved* member, and that work would run nowhere. The member may be unable to
ask for anything, as behind an egress rule, so it only says in its answers that it has no lease. It cannot
tell whether the fault is its own. Its observers can: they check that leases are available to them.
"""

from math import inf

from rapid.overlay.bounded import BoundedDict
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context
from rapid.protocol.lease.own_lease import NUMBER_BITS
from rapid.protocol.lease.renewal import KEEPERS, list_keepers
from rapid.protocol.messages import Lease, LeaseRequest, ProbeAck

EVIDENCE_LASTS = 3
"""Probe intervals for which an answer describes the present. A reliable subject answers in every second one.
An overloaded observer probes less often, and so finds nobody starved."""


class Starvation:
    """Lets an observer find a subject that gets no lease although other members do."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._spans = BoundedDict[Endpoint, tuple[float, float]](context.settings.k)
        """The first and the last time at which each subject had no lease, while this member could get one."""
        self._number: int | None = None
        """The number of the unanswered trial request."""
        self._tried_at = self._granted_at = -inf
        self._unanswered = 0

    def is_starved(self, ack: ProbeAck, now: float) -> bool:
        """Handle a subject's answer; return whether it alone has lacked a lease for ``quorum_timeout``."""
        context = self._context
        first, last = self._spans.pop(ack.sender, (now, now))
        recently = now - EVIDENCE_LASTS * context.settings.probe_interval
        is_available = now < context.lease.until or self._granted_at > recently
        if not (ack.sender_lacks_lease and is_available):
            return False
        first = first if last > recently else now
        self._spans[ack.sender] = first, now
        deadline = first + context.settings.quorum_timeout
        context.stats["starved_subjects"] += last < deadline <= now
        return now >= deadline

    def try_lease(
        self, view: Configuration, subject: Endpoint, now: float
    ) -> list[tuple[Endpoint, LeaseRequest]]:
        """Return a trial request that tests whether leases are available, unless this member uses them."""
        context = self._context
        if context.lease.used or now < self._tried_at + context.settings.probe_interval / 2:
            return []
        self._unanswered += self._number is not None
        self._number, self._tried_at = 1 + context.rng.getrandbits(NUMBER_BITS), now
        keepers = [one for one in list_keepers(view)[:KEEPERS] if one != subject]
        request = LeaseRequest(
            context.me, view.cluster_id, view.version, self._number, context.lease.duration
        )
        return [(keepers[self._unanswered % len(keepers)], request)] if keepers else []

    def on_lease(self, lease: Lease) -> None:
        """Record that leases are available, if this answer belongs to the trial request."""
        if lease.number == self._number:
            self._number, self._granted_at = None, self._tried_at
