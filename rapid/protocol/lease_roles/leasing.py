"""A member's three lease roles in one epoch: it holds a lease, grants leases, and may be the keeper.

No majority may grant a lease once the next view is decided, because that view may give the work to another
member. Refusing grants only after installing the next view would be too late: a majority may not have heard
of the decision yet. So a voter stops granting when it *votes* (``Epoch.grants_leases``). A lease and a
decision each need a majority, so they share a voter, whose grant came before its vote.
"""

from collections.abc import Hashable, Sequence
from math import inf

from rapid.overlay.levels import has_outdated_members
from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.founding_rules import Rule
from rapid.protocol.lease.keeper import LeaseKeeper
from rapid.protocol.lease.offers import has_offers
from rapid.protocol.lease.own_lease import NUMBER_BITS
from rapid.protocol.lease.renewal import MOMENT
from rapid.protocol.lease_roles.relay import Relay
from rapid.protocol.lease_roles.starvation import Starvation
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
        self._relay = Relay(context)

    @property
    def needs_new_view(self) -> bool:
        """Whether the view is from the state file, so an earlier process may have used its fencing token."""
        return self._context.restored_in is self._epoch.configuration

    def _may_lease(self, now: float) -> bool:
        context = self._context
        if has_outdated_members(self._epoch.configuration):
            return False
        waits = self.departs or self.needs_new_view or not context.absence.may_hold(now)
        return not waits and now >= context.embargo.until and not self._awaits_offer(now)

    def _awaits_offer(self, now: float) -> bool:
        """Return whether this member's first offer is on its way, before which a lease gives it no work.

        When many start together, their requests would only delay the view with their offers.
        """
        context, wanted = self._context, self._context.identity.wanted
        if wanted is None or context.lease.until > -inf:
            return False
        is_new = now < context.lease.needed_since + context.settings.quorum_timeout
        return is_new and has_offers(wanted) and not has_offers(context.member)

    @property
    def due(self) -> float:
        own, keeper = self._context.lease.due, self._keeper
        return own if keeper is None or own < keeper.due else keeper.due

    def wake(self, now: float) -> None:
        own, keeper = self._context.lease, self._keeper
        if now >= own.due:
            # wait a little longer, since the other members learned of the embargo later
            if now < (resumes := self._context.embargo.until + MOMENT * own.duration):
                own.due = resumes
            elif self._may_lease(now):
                self._send_all(self._ask(now), now)
            else:
                own.postpone(now)
                self._epoch.on_renewal_skipped(now)
        if keeper is not None and now >= keeper.due:
            self._send_all(keeper.wake(now), now)

    def _ask(self, now: float) -> list[tuple[Endpoint, LeaseRequest]]:
        has_voted = self._epoch.votes and not self._epoch.grants_leases
        awaits_witness = (witness := self._context.witness) is not None and not witness.has_claim
        return self._context.lease.ask(now, is_excused=has_voted or awaits_witness)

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

    def receive(self, message: LeaseMessage, now: float, token: Hashable | None = None) -> None:
        """Handle a lease message about the current version."""
        context, view = self._context, self._epoch.configuration
        context.lease.recall.hear(message.sender, now)
        match message:
            case LeaseRequest() | LeaseQuery() if not context.lease.accepts(message.duration):
                context.outbox.reject("lease_of_other_duration", message.sender)
            case LeaseRequest() if message.relay or not self._epoch.votes:
                self._pass_on(message, token, now)
            case LeaseRequest(number=number):
                self._keeper = self._keeper or self._create_keeper()
                self._send_all(self._keeper.request(message.sender, number, now), now)
            case LeaseQuery():
                self._on_query(message, token, now)
            case LeaseGrant() if self._keeper is not None:
                self._send_all(self._keeper.on_granted(message, now), now)
            case Lease() if self._may_lease(now) and context.lease.on_answered(message, now):
                self._relay.on_lease(message, context.lease.sent[message.number])
                self._epoch.on_leased(now)
                self._settled |= message.version_is_settled  # answers may arrive out of order
                self._installed |= message.version_is_installed
                until = context.lease.until
                if until > now:  # not an answer from before a suspension
                    context.absence.end_wait()
                    context.embargo.end_gathering()  # a majority no longer waits
                context.outbox.notify(
                    LeaseRenewed(view.cluster_id, view.version, until, self._settled, self._installed)
                )
            case Lease():
                self.starvation.on_lease(message)
                self._relay.on_fetched(message)

    def _on_query(self, query: LeaseQuery, token: Hashable | None, now: float) -> None:
        context = self._context
        context.lease.on_queried(query.sender, now)
        if not context.lease.released:
            self._await_release[query.sender] = query.number
        if context.absence.is_looking(now):
            self._await_look[query.sender] = query
        is_free = context.decide_work(now) is Rule.WORK and context.absence.may_grant(now)
        granted = self._epoch.grants_leases and is_free
        # a request that is nearly due travels with the answer
        requests = dict(self._ask(now) if self._may_lease(now) and context.lease.is_due_soon(now) else ())
        attached = requests.pop(query.sender, None)
        grant = self._grant(
            query.number, granted=granted, now=now, request=attached.number if attached else 0
        )
        if token is None or query.sender == self._epoch.configuration.first_voter:
            self._send(query.sender, grant, now)
        else:  # a further keeper may serve only briefly, which is not worth a second connection
            context.outbox.answer(token, query.sender, grant)
        self._send_all(list(requests.items()), now)

    def _create_keeper(self) -> LeaseKeeper:
        context, view, own = self._context, self._epoch.configuration, self._context.lease
        first = context.rng.getrandbits(NUMBER_BITS)
        return LeaseKeeper(context.me, view, own.duration, first, own.joined)

    def _pass_on(self, request: LeaseRequest, token: Hashable | None, now: float) -> None:
        """Answer a neighbour from this member's lease, or ask for one if this member renews none."""
        if self._relay.request(request, token, now) or (self._context.lease.used and not self.departs):
            return
        if (own := self._relay.fetch(request, now)) is not None:
            self._send(self._epoch.configuration.first_voter, own, now)

    def is_starved(self, ack: ProbeAck, now: float) -> bool:
        """Handle a probe answer; return whether the subject gets no lease although this member can."""
        if ack.sender_lacks_lease:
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

    def _grant(self, number: int, *, granted: bool, now: float, request: int = 0) -> LeaseGrant:
        own, view = self._context.lease, self._epoch.configuration
        former, recalled = max(0.0, own.former_until - now), max(0.0, own.recalled_until - now)
        about = self._context.me, view.cluster_id, view.version
        return LeaseGrant(*about, number, granted, own.released, former, request, recalled)

    def _send_all(self, messages: Sequence[tuple[Endpoint, LeaseMessage]], now: float) -> None:
        for endpoint, message in messages:
            self._send(endpoint, message, now)

    def _send(self, to: Endpoint, message: LeaseMessage, now: float) -> None:
        """Send a message, or handle it directly if this member is the recipient."""
        if to == self._context.me:
            self.receive(message, now)
        else:
            self._context.outbox.send(to, message)
