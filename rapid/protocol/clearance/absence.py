"""Keeps a voter from granting leases after a period in which it could have missed a second cluster.

A new cluster withholds its leases only as long as it keeps hearing of the old one. While the old cluster is
suspended or has no quorum, the new one may start working. Resuming immediately would give each item two
owners. So a returning voter first checks for another cluster (the rules Return, Wait and Look of
docs/internals/ownership.md).
"""

from math import inf
from typing import Protocol

from rapid.overlay.agreed_values import ERA, Value
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.clearance.embargo import embargo_time, tolerated_delay
from rapid.protocol.clearance.node_context import NodeContext
from rapid.protocol.lease.drift import at_most
from rapid.protocol.messages import ProbeAck
lazy from rapid.protocol.clearance.witness import Witness

QUESTIONS = 3
"""How often the founder is probed, one ``probe_timeout`` apart."""


class _Context(NodeContext, Protocol):
    witness: "Witness | None"  # noqa: UP037 - Protocol evaluates this, which would load it for every member


class Absence:
    """Tracks this member's absences, and withholds leases until another cluster is ruled out or has stopped.

    A member is absent while it is suspended, has no quorum, is outranked or idle. Afterwards it waits out the
    other cluster's leases. It also begins a new *era* in the agreed values, which tells their readers that
    the other cluster may have had newer ones. ``due`` is the next time to :meth:`wake`.
    """

    def __init__(self, context: _Context) -> None:
        self._context = context
        self._next_era: Value | None = None
        """The write that begins a new era, until the configuration contains it."""
        self._is_new = False
        self.reset()

    def reset(self) -> None:
        """Clear all waits and checks for rivals, because this process enters a cluster or leaves one."""
        self._withdraw_era()
        self.due: float = inf
        self._waits_until = -inf
        self._looks_until = -inf
        self._watches_until = -inf
        self._rival_heard_at = -inf
        self._began: float | None = None
        """When the present absence began."""
        self._founder: Member | None = None
        """The process at the founder's address before the absence."""
        self._questions = self._number = 0

    @property
    def awaits_era(self) -> bool:
        """Whether this member has requested a new era that the cluster has not agreed on yet."""
        return self._next_era is not None

    def may_hold(self, now: float) -> bool:
        """Return whether this member may use a lease: no new era is pending, and any witness lists it."""
        witness = self._context.witness
        return not self.awaits_era and (witness is None or witness.is_listed(now))

    def may_grant(self, now: float) -> bool:
        """Return whether this voter may grant leases, which it withholds while a rival may be working."""
        is_absent = self._began is not None or self._context.embargo.is_outranked
        is_waiting = now < max(self._waits_until, self._looks_until)
        return not (is_absent or is_waiting or self.awaits_era or self.due < inf)

    def begin_look(self, now: float) -> None:
        """Suspend grants while the seeds are searched for a rival, as exclusive work first appears."""
        settings = self._context.settings
        self._looks_until = now + QUESTIONS * settings.probe_timeout
        self._watches_until = now + embargo_time(settings)

    def is_looking(self, now: float) -> bool:
        return now < self._looks_until

    def end_look(self) -> None:
        """Resume grants early, because no seed can be in another cluster."""
        self._looks_until = -inf

    def on_late_input(self, due: float, now: float) -> None:
        """Treat an input long after the ``due`` timer as the end of a suspension, and withhold grants."""
        context = self._context
        if context.gossip is not None and now - due > at_most(tolerated_delay(context.settings)):
            context.stats["suspensions"] += 1
            self._waits_until = now + embargo_time(context.settings)
            self._begin(due)
            self._end(now)

    def end_wait(self) -> None:
        """Stop waiting after a suspension, because a majority without this voter grants leases anyway."""
        self._waits_until = -inf

    def follow(self, view: Configuration, now: float) -> bool:
        """Track the loss and return of the quorum; return whether a new era must be gossiped."""
        if self._context.quorum_lost:
            self._begin(now)
        elif self._began is not None:
            self._end(now)
        if self._next_era is not None and view.values.problem(self._next_era) is not None:
            self._withdraw_era()  # it is stored, by this member or another one
        is_new, self._is_new = self._is_new, False
        return is_new

    def on_rival(self, now: float) -> bool:
        """Record a rival that may have had leases, and return whether that begins a new era.

        After an absence, such as a suspension, this member watches for rivals for a limited time. Only the
        first rival that it finds in that time begins an era.
        """
        self._rival_heard_at = now
        if now >= self._watches_until:
            return False
        self._watches_until = -inf
        self._conclude(is_new_era=True)
        return True

    def on_ack(self, ack: ProbeAck, view: Configuration) -> None:
        """Begin a new era if the founding seed's probe answer shows a new process or another cluster."""
        if self.due < inf and ack.sequence == self._number:
            is_same = self._founder is not None and self._founder.node_id == ack.node_id
            self._conclude(is_new_era=not (is_same and ack.cluster_id == view.cluster_id))

    def wake(self, now: float) -> None:
        """End an expired embargo, and probe the seed that founds clusters again if its answer is overdue.

        The answer shows whether that seed may have run another cluster while this member was out of touch.
        After too many unanswered probes, assume so and begin a new era.
        """
        context, view = self._context, self._context.configuration
        was_outranked = context.embargo.is_outranked
        context.embargo.wake(now)
        if was_outranked and not context.embargo.is_outranked:
            if context.witness is not None:
                context.witness.revoke()
            if view is not None and view.votes(context.me):
                self.begin_era()
        if now < self.due:
            return
        if context.founder is None or self._questions == QUESTIONS:
            self._conclude(is_new_era=True)
        else:
            self._ask(context.founder, now)

    def begin_era(self) -> None:
        """Propose a new era, which marks the agreed values, if there are any, as possibly outdated."""
        view = self._context.configuration
        if view is None or not view.values:
            return
        self._withdraw_era()
        last = view.values.get(ERA)
        # all members propose the same write, so one view change serves them all
        self._next_era = Value(ERA, 1 if last is None else last.revision + 1, b"")
        self._context.writes.add(self._next_era, last)
        self._is_new = True

    def _begin(self, now: float) -> None:
        context = self._context
        if self._began is not None or context.configuration is None:
            return
        self._began = now
        if self.due == inf:  # otherwise the question after an earlier absence is still open
            address = context.founder
            self._founder = None if address is None else context.configuration.participant(address)

    def _end(self, now: float) -> None:
        context, view, began = self._context, self._context.configuration, self._began
        self._began = None
        if view is None or began is None or not view.votes(context.me):
            return
        embargo, address = embargo_time(context.settings), context.founder
        self._watches_until = now + embargo
        if self._rival_heard_at >= began - embargo:
            self._conclude(is_new_era=True)
        elif address is not None and address != context.me and not context.remembers_cluster:
            # an answer from before a suspension may still wait in a buffer
            self._questions, self._number = 0, 1 + context.rng.getrandbits(31)
            self._ask(address, now)

    def _ask(self, address: Endpoint, now: float) -> None:
        self._questions += 1
        self._context.probe_address(address, self._number)
        self.due = now + self._context.settings.probe_timeout

    def _conclude(self, *, is_new_era: bool) -> None:
        self.due = inf
        if is_new_era:
            self.begin_era()

    def _withdraw_era(self) -> None:
        if self._next_era is not None:
            self._context.writes.withdraw(self._next_era)
            self._next_era = None
