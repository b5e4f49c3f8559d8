"""A member's three lease roles in one epoch: it holds a lease, grants leases, and may be the keeper.

No majority may grant a lease once the next view is decided, because that view may give the work to another
member. Refusing grants only after installing the next view would be too late: a majority may not have heard
of the decision yet. So a voter stops granting when it *votes* (``Epoch.grants_leases``). A lease and a
decision each need a majority, so they share a voter, whose grant came before its vote.
"""

from __future__ import annotations

from collections.abc import Sequence

from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.founding_rules import Rule
from rapid.protocol.lease.keeper import LeaseKeeper
from rapid.protocol.lease.own_lease import NUMBER_BITS, RETRY_AFTER
from rapid.protocol.lease.starvation import Starvation
from rapid.protocol.messages import Lease, LeaseGrant, LeaseMessage, LeaseQuery, LeaseRequest, ProbeAck
from rapid.protocol.outputs import LeaseRenewed


class Leasing:
    """Handles the lease messages about the current version of the view.

    ``departs`` is set when this member is about to leave, and stops the renewals. During an embargo, the
    member neither requests nor grants a lease.
    """

    def __init__(self, context: Context, epoch: Epoch, starvation: Starvation | None = None) -> None:
        self.starvation = starvation or Starvation(context)
        self._context = context
        self._epoch = epoch
        self._keeper: LeaseKeeper | None = None
        self._await_release: dict[Endpoint, int] = {}
        """The keepers to notify of this member's release, with the numbers of their queries."""
        self._await_look: dict[Endpoint, LeaseQuery] = {}
        """The last query of each keeper that came while this member looked for other clusters."""
        self._settled = self._installed = False
        self.departs = False

    @property
    def needs_new_view(self) -> bool:
        """Whether the view is from the state file, so an earlier process may have used its fencing token."""
        return self._context.restored_in is self._epoch.configuration

    def _may_lease(self, now: float) -> bool:
        context = self._context
        waits = self.departs or self.needs_new_view or not context.absence.may_hold(now)
        return not waits and now >= context.embargo.until

    @property
    def due(self) -> float:
        own, keeper = self._context.lease.due, self._keeper
        return own if keeper is None or own < keeper.due else keeper.due

    def wake(self, now: float) -> None:
        own, keeper = self._context.lease, self._keeper
        if now >= own.due:
            # wait a little longer, since the other members learned of the embargo later
            if now < (resumes := self._context.embargo.until + RETRY_AFTER * own.duration):
                own.due = resumes
            elif self._may_lease(now):
                has_voted = self._epoch.votes and not self._epoch.grants_leases
                awaits_witness = (witness := self._context.witness) is not None and not witness.has_claim
                keepers, request = own.ask(now, has_voted=has_voted, awaits_witness=awaits_witness)
                self._send_all([(one, request) for one in keepers], now)
            else:
                own.postpone(now)
        if keeper is not None and now >= keeper.due:
            self._send_all(keeper.wake(now), now)

    def check_voters(self, now: float) -> None:
        """Tell the epoch if too many voters ignore this keeper's queries for a fast round to succeed.

        A keeper notices such a mass failure seconds before the observers do.
        """
        keeper, epoch = self._keeper, self._epoch
        if keeper and epoch.collecting and keeper.lacks_fast_quorum(now, self._context.delays.patience(now)):
            epoch.on_voters_silent(now)

    def on_released(self, now: float) -> None:
        """Tell the waiting keepers that the application has stopped the work that it lost in this version."""
        if self._context.lease.released:
            keepers, self._await_release = self._await_release, {}
            for keeper, number in keepers.items():
                self._send(keeper, self._grant(number, granted=False, now=now), now)

    def on_looked(self, now: float) -> None:
        """Answer again the queries that arrived while this voter was searching for other clusters.

        It refused them then, and their keepers would wait a third of a lease before asking again.
        """
        if not self._context.absence.is_looking(now):
            queries, self._await_look = self._await_look, {}
            for query in queries.values():
                self.receive(query, now)

    def receive(self, message: LeaseMessage, now: float) -> None:
        """Handle a lease message about the current version."""
        context, view = self._context, self._epoch.configuration
        match message:
            case LeaseRequest() | LeaseQuery() if message.duration != context.lease.duration:
                context.outbox.reject("lease_of_other_duration", message.sender)
            case LeaseRequest() if not self._epoch.votes and context.lease.is_waiting:
                # the voters are slow for this member too, and every stand-in would add its queries
                context.stats["stand_ins_declined"] += 1
            case LeaseRequest(number=number):
                if self._keeper is None:
                    first = context.rng.getrandbits(NUMBER_BITS)
                    self._keeper = LeaseKeeper(
                        context.me, view, context.lease.duration, first, context.lease.joined
                    )
                self._send_all(self._keeper.request(message.sender, number, now), now)
            case LeaseQuery(number=number):
                context.lease.on_queried(now)
                if not context.lease.released:
                    self._await_release[message.sender] = number
                if context.absence.is_looking(now):
                    self._await_look[message.sender] = message
                is_free = context.decide_work(now) is Rule.WORK and context.absence.may_grant(now)
                granted = self._epoch.grants_leases and is_free
                self._send(message.sender, self._grant(number, granted=granted, now=now), now)
            case LeaseGrant() if self._keeper is not None:
                self._send_all(self._keeper.on_granted(message, now), now)
            case Lease() if self._may_lease(now) and context.lease.on_answered(message, now):
                self._epoch.on_leased(now)
                self._settled |= message.settled  # answers may arrive out of order
                self._installed |= message.installed
                until = context.lease.until
                if until > now:  # not an answer from before a suspension
                    context.absence.end_wait()
                    context.embargo.end_gathering()  # a majority no longer waits
                context.outbox.notify(
                    LeaseRenewed(view.cluster_id, view.version, until, self._settled, self._installed)
                )
            case Lease():
                self.starvation.on_lease(message)

    def is_starved(self, ack: ProbeAck, now: float) -> bool:
        """Handle a probe answer; return whether the subject gets no lease although this member can."""
        if ack.leaseless:
            self._send_all(self.starvation.try_lease(self._epoch.configuration, ack.sender, now), now)
        return self.starvation.is_starved(ack, now)

    def on_late(self, message: LeaseMessage) -> None:
        """Handle a lease request about an old version: probe its sender, which then learns the new version.

        The voter that should have sent it the decision may have failed. The first voter sends no such probes,
        because it gets many late requests after each decision.
        """
        view = self._epoch.configuration
        is_retry = isinstance(message, LeaseRequest) and view.first_voter != self._context.me
        if is_retry and (member := view.member(message.sender)) is not None:
            self._context.probe(member)

    def _grant(self, number: int, *, granted: bool, now: float) -> LeaseGrant:
        """Build the answer to a keeper's query, with this member's own request if one is nearly due."""
        own, view = self._context.lease, self._epoch.configuration
        request = own.number(now) if self._may_lease(now) and own.is_due_soon(now) else 0
        former = max(0.0, own.former_until - now)
        return LeaseGrant(
            self._context.me, view.cluster_id, view.version, number, granted, own.released, former, request
        )

    def _send_all(self, messages: Sequence[tuple[Endpoint, LeaseMessage]], now: float) -> None:
        for endpoint, message in messages:
            self._send(endpoint, message, now)

    def _send(self, to: Endpoint, message: LeaseMessage, now: float) -> None:
        """Send a message, or handle it directly if this member is the recipient."""
        if to == self._context.me:
            self.receive(message, now)
        else:
            self._context.outbox.send(to, message)
