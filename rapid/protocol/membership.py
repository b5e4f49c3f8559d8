"""The state of a member: its epoch, and what else it may be doing."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Sequence
from dataclasses import replace
from math import inf

from rapid.detection.alert import Status
from rapid.detection.monitor import CheckSubject, ProbeSubject, Step
from rapid.detection.subject_reports import ring_bits
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import VOTERS_LEVEL, Endpoint, Member
from rapid.protocol.admission.join_handler import JoinHandler
from rapid.protocol.catch_up import CatchUp
from rapid.protocol.context import Context
from rapid.protocol.epoch import audience
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.force.forcing import Forcing
from rapid.protocol.join.join_timer import JoinTimer
from rapid.protocol.lease.leasing import Leasing
from rapid.protocol.leave_procedure import LeaveProcedure
from rapid.protocol.merging import Merging
from rapid.protocol.messages import (
    Admitted,
    Decided,
    GossipBatch,
    LeaseMessage,
    LeaseQuery,
    LeaseRequest,
    Leaving,
    UpdateRequest,
)
from rapid.protocol.outputs import QuorumLost, QuorumRestored
from rapid.protocol.update_procedure import UpdateProcedure

EARLY_WISHES_LIMIT = 256
"""How many requests for an update are kept until the epoch that they are for. They are repeated."""
EARLY_LEASE_LIMIT = 4096
"""How many requests for a lease, and queries of keepers. They are repeated as well."""


class Membership:
    """A member's state, from its first view in a cluster to its last one there.

    ``epoch`` is the present one. The member may also be leaving (``leave``), asking for other metadata or
    another vote (``update``), merging into another cluster (``merging``), or forcing a new one (``forcing``).
    ``timer`` runs until the view has the expected number of members.
    """

    attempt = None
    """A member has no attempt to join its own cluster; ``merging`` has that to join another one."""

    def __init__(
        self,
        context: Context,
        join_handler: JoinHandler,
        catch_up: CatchUp,
        merging: Merging,
        forcing: Forcing,
        epoch: Epoch,
        leave: LeaveProcedure | None = None,
        timer: JoinTimer | None = None,
    ) -> None:
        self._context = context
        self._join_handler = join_handler
        self._catch_up = catch_up
        self.merging = merging
        self.forcing = forcing
        self.epoch = epoch
        self.leave = leave
        self.timer = timer
        self.announce_leave_at = inf
        """When to ask for this member's removal again."""
        self.update: UpdateProcedure | None = None
        self._early_wishes = deque[UpdateRequest | Leaving](maxlen=EARLY_WISHES_LIMIT)
        """Requests for the next epoch, whose senders were in it first."""
        self.leasing = Leasing(context, epoch)
        self._early_lease_messages = deque[LeaseMessage](maxlen=EARLY_LEASE_LIMIT)

    @property
    def configuration(self) -> Configuration:
        return self.epoch.configuration

    @property
    def due(self) -> float:
        """The next time at which this state has something to do."""
        due, review = self.epoch.due, self.epoch.review_due
        if review < due:
            due = review
        if self.announce_leave_at < due:
            due = self.announce_leave_at
        if (merge := self.merging.attempt) is not None and merge.due < due:
            due = merge.due
        if (question := self.forcing.question) is not None and question.due < due:
            due = question.due
        if self.leave is not None and self.leave.due < due:
            due = self.leave.due
        if self.timer is not None and self.timer.due < due:
            due = self.timer.due
        if self.update is not None and self.update.due < due:
            due = self.update.due
        leasing = self.leasing.due
        return leasing if leasing < due else due

    @property
    def departs(self) -> bool:
        """Whether this member is about to leave its cluster, for another one or for good."""
        merge = self.merging.attempt
        return self.leave is not None or (merge is not None and merge.is_admitted)

    @property
    def next_contact(self) -> Endpoint | None:
        """A member of the cluster to which this one is about to move, when it is alone in its own.

        Joiners go there, too: this cluster is about to end.
        """
        merge = self.merging.attempt
        if merge is None or not merge.is_admitted or self.configuration.size > 1:
            return None
        return merge.way_in

    # -- the epoch

    def settle(self, now: float) -> Cut | None:
        """Let the epoch do what is due; return the cut that it has decided, if any."""
        epoch = self.epoch
        if epoch.due <= now and epoch.decided is None:
            for joiner in epoch.wake(now):
                self._join_handler.probe_joiner(joiner, now)
        if (cut := epoch.agreement.decided) is not None:
            return cut
        if epoch.quorum_lost is not self._context.quorum_lost:
            self._context.quorum_lost = epoch.quorum_lost
            event = QuorumLost if epoch.quorum_lost else QuorumRestored
            self._context.outbox.notify(event(self.configuration.version))
        return None

    def announce(self, cut: Cut) -> None:
        """Send the decision to some neighbours, without the contents to those that have them, and to the
        members that this one has to notify. Without a vote, it was notified by a voter."""
        mine, gossip = self.configuration, self.epoch.gossip
        if not self.epoch.votes:
            return
        short, whole = (
            Decided(self._context.me, mine.cluster_id, mine.version, cut.digest, contents)
            for contents in (None, cut)
        )
        informed = gossip.informed(cut)
        for neighbour in audience.announced(gossip.neighbours, self._context.me):
            self._context.outbox.send(neighbour, short if neighbour in informed else whole)
        for endpoint in audience.notified(mine, cut, self._context.me):
            self._context.outbox.send(endpoint, whole)

    def follow(self, steps: Sequence[Step], now: float) -> None:
        """Carry out the steps of the monitor."""
        for step in steps:
            edge = step.edge
            if isinstance(step, ProbeSubject):
                self._context.probe(edge.subject, edge.sequence)
            elif isinstance(step, CheckSubject):
                self._context.request_health_check(edge.subject, edge.sequence)
            else:
                self.epoch.alert(edge.subject, Status.DOWN, edge.rings, now, edge.reason)

    # -- leaving and updates

    def announce_leave(self, now: float) -> None:
        """Ask for this member's removal, in each epoch until it is agreed on."""
        assert self.leave is not None, "it leaves"
        if now < (until := self._context.lease.until):
            self.announce_leave_at = until  # the application may still do exclusive work
            return
        self.leave.announce(self.configuration, self._context.node_id)
        self.announce_leave_at = now + self._context.settings.join_attempt_timeout
        self._report_own(Status.LEAVING, self._context.member, now)

    def start_update(self, now: float) -> None:
        """Ask for the metadata and the vote that the application wants, in each epoch until they hold.

        While an update is under way, the next one waits: the observers report one of them in an epoch.
        """
        context = self._context
        assert context.wanted is not None, "there is something to ask for"
        if self.update is not None:
            return
        if context.wanted == context.member:
            context.wanted = None
            return
        self.update = UpdateProcedure(context, context.wanted, now)
        self.ask_update(now)

    def ask_update(self, now: float) -> None:
        assert self.update is not None, "it was started"
        self.update.ask(self.configuration, now)
        self._report_own(Status.UPDATED, self.update.wanted, now)

    def _report_own(self, status: Status, subject: Member, now: float) -> None:
        """Report this member's own wish, where it is the only voter."""
        mine = self.configuration
        if mine.voter_count == 1 and mine.votes(subject.endpoint):
            self.epoch.alert(subject, status, self.rings_of_wish(subject.endpoint), now)

    def enter(self, cut: Cut | None, now: float) -> None:
        """Begin the present epoch: go on with an update that it does not have, and with those of others."""
        context = self._context
        known = self.configuration.member(context.me)
        assert known is not None, "this process is a member"
        # the cluster may have changed its vote, and an update may be in this view
        context.member, self.update = known, None
        if context.wanted is not None:
            context.wanted = replace(context.wanted, node_id=known.node_id)
            if context.wanted == replace(known, votes=False) and self._needs_my_vote(cut):
                context.wanted = None
            else:
                self.start_update(now)
        early, self._early_wishes = self._early_wishes, deque(maxlen=EARLY_WISHES_LIMIT)
        for wish in early:
            if isinstance(wish, Leaving):
                self.on_leaving(wish, None, now)
            else:
                self.on_update_request(wish, now)
        context.lease.begin(self.configuration, cut, now)
        self.leasing = Leasing(context, self.epoch)
        messages, self._early_lease_messages = self._early_lease_messages, deque(maxlen=EARLY_LEASE_LIMIT)
        for message in messages:
            self.on_lease_message(message, now)

    def _needs_my_vote(self, cut: Cut | None) -> bool:
        """Whether this member is the only voter because all others were updated in the same cut, too."""
        mine = self.configuration
        alone = cut is not None and len(cut.updated) + len(cut.joined) == mine.size
        return alone and mine.voter_count == 1

    # -- leases

    def use_lease(self, used: bool, now: float) -> None:
        """Keep a lease from now on, or no longer. The application works on nothing at this moment."""
        self._context.lease.use(used, now)
        self.released(now)

    def released(self, now: float) -> None:
        """Act on a release of the application."""
        self.leasing.released(now)
        if self.leave is not None and now < self.announce_leave_at and now >= self._context.lease.until:
            self.announce_leave(now)

    def wake_leasing(self, now: float) -> None:
        self.leasing.departs = self.departs
        self.leasing.wake(now)

    def on_lease_message(self, message: LeaseMessage, now: float) -> None:
        version = self.configuration.version
        if message.version == version:
            self.leasing.departs = self.departs
            self.leasing.receive(message, now)
        elif message.version > version and isinstance(message, LeaseRequest | LeaseQuery):
            self._early_lease_messages.append(message)
        else:
            self._context.stats["late_lease"] += 1

    # -- messages

    def on_gossip(self, batch: GossipBatch, now: float) -> None:
        """Merge gossip of this epoch; keep gossip of a later one, and catch up."""
        mine, attempt = self.configuration, self.merging.attempt
        if attempt is not None and batch.cluster_id == attempt.cluster_id:
            self._catch_up.keep(batch)  # other members may have the view with this process before it has
        elif batch.version > mine.version:
            self._catch_up.keep(batch)
            self.catch_up(batch.sender, now)
        elif batch.version < mine.version:
            self._context.stats["late_gossip"] += 1
        elif batch.sender not in mine:
            # it is a joiner, or a former member
            self._context.outbox.reject("gossip_of_non_member", batch.sender)
        else:
            self.epoch.receive(batch, now)
            if batch.complete:
                self._context.outbox.send(batch.sender, self.epoch.gossip.full_state(complete=False))

    def on_decided(self, decided: Decided, now: float) -> None:
        """Adopt a decision of this epoch; catch up if its contents or earlier ones are missing."""
        version = self.configuration.version
        if decided.version < version:
            return
        cut = decided.cut or self.epoch.agreement.proposals.get(decided.digest)
        if decided.version > version or cut is None:
            self.catch_up(decided.sender, now)
        elif cut.digest != decided.digest or not self.epoch.agreement.adopt(cut):
            self._context.outbox.reject("contradicting_decision", decided.sender)

    def on_leaving(self, leaving: Leaving, token: Hashable | None, now: float) -> None:
        """Report a member that leaves. A joiner that has given up sends the same message."""
        context, mine = self._context, self.configuration
        member = mine.member(leaving.sender)
        if member is None:
            self._join_handler.withdrawn(leaving, token, now)
        elif member.node_id != leaving.node_id:
            context.outbox.reject("leave_of_earlier_process", leaving.sender)
        elif leaving.version > mine.version:
            self._early_wishes.append(leaving)
        else:
            rings = self.rings_of_wish(leaving.sender)
            if rings:
                self.epoch.alert(member, Status.LEAVING, rings, now)
            if leaving.version < mine.version:  # a joiner that has given up may not know that it was admitted
                admitted = Admitted(context.me, mine.cluster_id, mine.version)
                context.outbox.answer(token, leaving.sender, admitted)

    def on_update_request(self, request: UpdateRequest, now: float) -> None:
        """Report the update that a member asks for."""
        mine, wanted = self.configuration, request.member
        if request.version > mine.version:
            self._early_wishes.append(request)
        elif request.version < mine.version:
            self._context.stats["late_update_requests"] += 1  # it asks again in each epoch
        elif wanted.endpoint != request.sender or not mine.includes(wanted):
            self._context.outbox.reject("update_of_other_process", request.sender)
        elif mine.level < VOTERS_LEVEL:
            self._context.stats["late_update_requests"] += 1  # a member of an older version has joined
        elif (rings := self.rings_of_wish(wanted.endpoint)) and wanted != mine.member(wanted.endpoint):
            self.epoch.alert(wanted, Status.UPDATED, rings, now)

    def rings_of_wish(self, endpoint: Endpoint) -> int:
        """The rings on which this member reports that another one leaves or is updated."""
        mine, me = self.configuration, self._context.me
        if mine.asks_voters and mine.votes(me):
            return (1 << mine.k) - 1
        return ring_bits(mine.observers(endpoint), me)

    def catch_up(self, peer: Endpoint, now: float) -> None:
        """Ask for the missed cuts: the peer that is ahead, or another member if the peer is unknown."""
        context, mine = self._context, self.configuration
        if not context.is_known(peer) and not self.epoch.detector.expects(peer):
            others = [endpoint for endpoint in mine.endpoints if endpoint != context.me]
            if not others:
                return
            peer = context.rng.choice(others)
        self._catch_up.ask(peer, mine, context.node_id, now)
