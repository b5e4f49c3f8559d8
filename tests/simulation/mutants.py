"""Planted bugs: each function breaks one rule of the protocol, in every process, until ``plant`` is undone.

Most are mistakes that real implementations of this protocol have made.
"""

from collections import deque
from collections.abc import Callable, Hashable, Sequence
from dataclasses import replace
from math import inf
from typing import Any

import pytest

from rapid.consensus.instance import Instance, pick_value
from rapid.consensus.quorum import classic_quorum, fast_quorum
from rapid.consensus.statements import FAST, Accept, Promise, Rank
from rapid.detection.alert import Alert, Status
from rapid.detection.credibility import Credibility
from rapid.detection.cut_detector import CutDetector
from rapid.detection.failure_detector import FailureDetector
from rapid.detection.subject_reports import ring_bits
from rapid.overlay import cut as cuts
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.overlay.ring_storage import Ring
from rapid.protocol import acceptance, transitions
from rapid.protocol import parts as node_parts
from rapid.protocol.admission.join_handler import JoinHandler
from rapid.protocol.catch_up import CatchUp
from rapid.protocol.context import Context
from rapid.protocol.epoch import agreement as agreements
from rapid.protocol.epoch import epoch as epochs
from rapid.protocol.epoch.alert_batch import AlertBatch
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.epoch.reinforcement import Reinforcement
from rapid.protocol.history import History
from rapid.protocol.join.bootstrap_election import BootstrapElection
from rapid.protocol.join.contacts import Contacts
from rapid.protocol.join.join_attempt import JoinAttempt
from rapid.protocol.leave_procedure import LeaveProcedure
from rapid.protocol.membership import Membership
from rapid.protocol.messages import (
    ConfigurationRequest,
    GossipBatch,
    JoinReply,
    Leaving,
    Message,
    Probe,
    ProbeAck,
)
from rapid.protocol.node import Node
from rapid.protocol.parts import Parts
from rapid.protocol.recovery.succession import Succession
from rapid.protocol.roll_call import RollCall
from rapid.protocol.states import Rejoining
from rapid.protocol.steps import STEPS
from tests.consensus import mutants as instances

Mutant = Callable[[pytest.MonkeyPatch], None]


def nothing(*args: object) -> None:
    """Do nothing. Replaces a method of the protocol."""


# -- agreement


def agreeing_by(instance: type[Instance]) -> Mutant:
    """Return a mutant that uses this class for the agreement of every epoch."""

    def mutant(plant: pytest.MonkeyPatch) -> None:
        plant.setattr(agreements, "Instance", instance)

    mutant.__name__ = instance.__name__
    return mutant


class FastQuorumOneShort(Instance):
    """The fast quorum is one vote short with 5 to 7 members. With 4, 8 or 12 that does no harm."""

    __slots__ = ()

    def _quorum(self, rank: Rank) -> int:
        if rank != FAST:
            return classic_quorum(self.n)
        return fast_quorum(self.n) - (5 <= self.n <= 7)


class PromiseCountedTwice(Instance):
    """A coordinator counts delivered promises for its quorum, not distinct senders."""

    __slots__ = ("repeats",)

    def add_promise(self, promise: Promise) -> int:
        new = super().add_promise(promise)
        if not new and promise.voters != self._bit:
            repeats: dict[Rank, int] = getattr(self, "repeats", {})
            self.repeats = {**repeats, promise.rank: repeats.get(promise.rank, 0) + 1}
            self._pick(promise.rank)
        return new

    def _pick(self, rank: Rank) -> None:
        repeats = getattr(self, "repeats", {}).get(rank, 0)
        counted = self.promises.get(rank, {})
        heard = sum(voters.bit_count() for voters in counted.values()) + repeats
        if self._picked.get(rank) is False and heard >= classic_quorum(self.n):
            digest = pick_value(self.n, counted) or self.preferred
            if digest is not None:
                self._picked[rank] = True
                self.pending_messages.append(Accept(rank, digest))
                self.add_accept(Accept(rank, digest))


class OneClassicRound(Instance):
    """No member begins a second classic round."""

    __slots__ = ()

    def coordinate(self, round_number: int) -> None:
        if round_number == FAST.round + 1:
            super().coordinate(round_number)


late_fast_vote = agreeing_by(instances.LateFastVote)
promise_counted_twice = agreeing_by(PromiseCountedTwice)
fast_quorum_one_short = agreeing_by(FastQuorumOneShort)
classic_quorum_one_short = agreeing_by(instances.ClassicQuorumOneShort)
vote_ignores_promise = agreeing_by(instances.VoteIgnoresPromise)
pick_ignores_votes = agreeing_by(instances.PickIgnoresVotes)
pick_ignores_count = agreeing_by(instances.PickIgnoresCount)
pick_ignores_vrank = agreeing_by(instances.PickIgnoresVrank)
only_one_classic_round = agreeing_by(OneClassicRound)


def value_without_node_ids(plant: pytest.MonkeyPatch) -> None:
    """The digest of a cut does not include the node ids."""

    def described(member: Member) -> bytes:
        return repr((member.endpoint, sorted(member.metadata.items()))).encode()

    plant.setattr(cuts, "described", described)


# -- detection


class NeverForgets:
    """A failure detector that counts all failures since its start."""

    def __init__(self) -> None:
        self._failures = 0

    def record(self, answered: bool, now: float) -> None:
        self._failures += not answered

    @property
    def faulty(self) -> bool:
        return self._failures >= 4


def failures_never_forgotten(plant: pytest.MonkeyPatch) -> None:
    def describe(*args: object) -> Callable[[], FailureDetector]:
        return NeverForgets

    plant.setattr(node_parts, "WindowedDetector", describe)


def no_reinforcement(plant: pytest.MonkeyPatch) -> None:
    plant.setattr(Reinforcement, "_reschedule", nothing)


def joiners_are_not_probed(plant: pytest.MonkeyPatch) -> None:
    """Reinforcement does not apply to joiners."""
    plant.setattr(JoinHandler, "probe_joiner", nothing)


def unstable_subjects_never_expire(plant: pytest.MonkeyPatch) -> None:
    """Unstable subjects never expire, even if no observer is left that could report them."""
    plant.setattr(CutDetector, "expire", nothing)


def reports_of_suspects_count(plant: pytest.MonkeyPatch) -> None:
    """The reports of members that are about to be removed count."""

    def stands(*args: object) -> bool:
        return True

    plant.setattr(Credibility, "_has_trusted_quota", stands)


def cut_may_remove_a_majority(plant: pytest.MonkeyPatch) -> None:
    """A cut may remove so many members that no quorum is left."""

    def none(size: int) -> int:
        return 0

    plant.setattr(epochs, "classic_quorum", none)


def alerts_of_non_members_count(plant: pytest.MonkeyPatch) -> None:
    real = CutDetector.problem

    def problem(detector: CutDetector, alert: Alert) -> str | None:
        stranger = alert.observer not in detector._configuration
        return None if stranger else real(detector, alert)

    plant.setattr(CutDetector, "problem", problem)


def detector_not_cleared(plant: pytest.MonkeyPatch) -> None:
    """The reports of one epoch are kept in the next."""
    real = Epoch.__init__
    kept: dict[int, CutDetector] = {}

    def init(epoch: Epoch, context: Context, configuration: Configuration, *rest: Any) -> None:
        real(epoch, context, configuration, *rest)
        before = kept.get(id(context))
        if before is not None:
            epoch.detector._subjects = before._subjects
            epoch.detector._stable = before._stable
            epoch.detector._unstable = before._unstable
        kept[id(context)] = epoch.detector

    plant.setattr(Epoch, "__init__", init)


def alerts_dropped_after_the_proposal(plant: pytest.MonkeyPatch) -> None:
    real = Epoch._add_alert

    def add(epoch: Epoch, alert: Alert, source: Endpoint | None, now: float) -> None:
        if epoch.agreement.proposal is None:
            real(epoch, alert, source, now)

    plant.setattr(Epoch, "_add_alert", add)


def batch_window_restarts_for_ever(plant: pytest.MonkeyPatch) -> None:
    """A batch of alerts is only sent after a pause without new ones."""

    def extend(batch: AlertBatch, quiet: float, now: float) -> None:
        batch.due = now + quiet

    plant.setattr(AlertBatch, "_extend", extend)


# -- catching up


def no_catch_up(plant: pytest.MonkeyPatch) -> None:
    plant.setattr(CatchUp, "ask", nothing)


def future_gossip_is_dropped(plant: pytest.MonkeyPatch) -> None:
    plant.setattr(CatchUp, "keep", nothing)


def evicted_process_does_not_reply(plant: pytest.MonkeyPatch) -> None:
    """An evicted process does not reply to requests for its state."""
    real = Node.receive

    def receive(node: Node, message: Message, now: float, reply_to: Hashable | None = None) -> None:
        was_member = node.configuration is not None and node.epoch is None
        if not (was_member and isinstance(message, Probe | ConfigurationRequest)):
            real(node, message, now, reply_to)

    plant.setattr(Node, "receive", receive)


def leaver_ends_at_once(plant: pytest.MonkeyPatch) -> None:
    """A leaver ends before another member knows that it left."""

    def decided(departure: LeaveProcedure, without_me: Configuration, now: float, **needed: bool) -> None:
        departure._agreed_at = without_me.version
        departure.due = now

    plant.setattr(LeaveProcedure, "on_decided", decided)


# -- configurations


def version_can_repeat(plant: pytest.MonkeyPatch) -> None:
    """The version is a function of the members."""
    real = Configuration.apply

    def apply(configuration: Configuration, cut: Cut) -> Configuration:
        after = real(configuration, cut)
        after.version = after.size
        return after

    plant.setattr(Configuration, "apply", apply)


def cluster_id_can_repeat(plant: pytest.MonkeyPatch) -> None:
    """The cluster id is a function of the founder's address."""

    def found(parts: Parts, rule, now: float) -> None:
        if not rule.founds:
            return
        context = parts.context
        cluster_id = ClusterId(str(context.me).encode()[: ClusterId.SIZE].ljust(ClusterId.SIZE))
        founded = Configuration.of(cluster_id, 1, [context.member], context.settings.k)
        transitions.enter(parts, founded, (), now)

    plant.setattr(transitions, "found", found)


def ends_of_rings_not_updated(plant: pytest.MonkeyPatch) -> None:
    """The last member of a ring gets the ring's former first member as its neighbour."""
    first: dict[int, tuple[Endpoint, Ring]] = {}
    changed, successor = Ring.changed, Ring.successor

    def stale_changed(ring: Ring, removed: Sequence[Any], added: Sequence[Any]) -> Ring:
        after = changed(ring, removed, added)
        first[id(after)] = (ring.endpoints[0], after)
        return after

    def stale_successor(ring: Ring, key: int, endpoint: Endpoint) -> Endpoint | None:
        if id(ring) in first and ring.endpoints[-1] == endpoint:
            return first[id(ring)][0]
        return successor(ring, key, endpoint)

    plant.setattr(Ring, "changed", stale_changed)
    plant.setattr(Ring, "successor", stale_successor)


def history_without_limit(plant: pytest.MonkeyPatch) -> None:
    def init(history: History, limit: int) -> None:
        history._cuts = deque()

    plant.setattr(History, "__init__", init)


def departed_are_remembered(plant: pytest.MonkeyPatch) -> None:
    """Removed node ids are kept for ever, so that the state grows without a limit."""
    real = CatchUp.on_installed

    def installed(catch_up: CatchUp, before: Configuration | None, cut: Cut | None) -> None:
        real(catch_up, before, cut)
        departed: set[NodeId] = catch_up.__dict__.setdefault("departed", set())
        departed.update(removal.node_id for removal in (cut.removed if cut is not None else ()))

    plant.setattr(CatchUp, "on_installed", installed)


# -- joining, founding, leaving


def joiner_keeps_its_node_id(plant: pytest.MonkeyPatch) -> None:
    """A joiner never renews its node id, even if that was removed meanwhile."""
    plant.setattr(JoinAttempt, "_renew_node_id", nothing)


def known_clusters_are_forgotten(plant: pytest.MonkeyPatch) -> None:
    """A seed bootstraps a cluster although others replied from an existing one."""
    plant.setattr(Contacts, "cluster_until", -inf)


def bootstrap_without_a_majority(plant: pytest.MonkeyPatch) -> None:
    """A process bootstraps a cluster without the grants of a majority of the seeds."""

    followers: dict[int, set[Endpoint]] = {}

    def followed(founding: BootstrapElection, process: Endpoint, *times: float, **_: bool) -> bool:
        found = followers.setdefault(id(founding), set())
        found.add(process)
        return not founding._has_granted(times[-1]) and len(found) + 1 >= founding.expected

    plant.setattr(BootstrapElection, "on_granted", followed)


def late_leave_evicts_the_successor(plant: pytest.MonkeyPatch) -> None:
    """A LEAVING report applies to any process at the address, whatever its node id."""

    def on_leaving(state: Membership, leaving: Leaving, token: object, now: float) -> None:
        mine = state.configuration
        if (member := mine.member(leaving.sender)) is not None:
            rings = ring_bits(mine.observers(leaving.sender), state._context.me)
            state.epoch.alert(member, Status.LEAVING, rings, now)

    plant.setattr(Membership, "on_leaving", on_leaving)


def gossip_of_non_members_counts(plant: pytest.MonkeyPatch) -> None:
    real = Membership.on_gossip

    def on_gossip(state: Membership, batch: GossipBatch, now: float, token: Hashable | None = None) -> None:
        mine = state.configuration
        if batch.sender in mine or batch.version != mine.version:
            real(state, batch, now, token)
        else:
            state.epoch.receive(batch, now)

    plant.setitem(acceptance.RULES, GossipBatch, nothing)
    plant.setattr(Membership, "on_gossip", on_gossip)


# -- forcing a new cluster


def query_is_sent_once(plant: pytest.MonkeyPatch) -> None:
    """Members are asked only once, so that one whose reply is lost is left out."""
    plant.setattr("rapid.protocol.recovery.forcing.PROBE_INTERVAL", inf)


def replies_of_any_cluster_count(plant: pytest.MonkeyPatch) -> None:
    real = RollCall.record

    def record(roll: RollCall, ack: ProbeAck) -> None:
        real(roll, replace(ack, cluster_id=roll.configuration.cluster_id, version=roll.configuration.version))

    plant.setattr(RollCall, "record", record)


def new_cluster_is_announced_once(plant: pytest.MonkeyPatch) -> None:
    """A forced cluster is not announced again to processes that missed it or return later."""
    plant.setattr(Succession, "announce", nothing)


def admission_to_a_replaced_cluster_counts(plant: pytest.MonkeyPatch) -> None:
    """A joiner takes a new node id although it was already admitted."""

    def on_join_reply(parts: Parts, state: Rejoining, reply: JoinReply, token: object, now: float) -> None:
        if (attempt := state.attempt) is not None:
            attempt._phase = attempt._asking
            transitions.follow_attempt(parts, attempt, attempt.on_replied(reply, now), now)

    plant.setitem(STEPS[Rejoining].handlers, JoinReply, on_join_reply)
