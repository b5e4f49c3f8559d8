"""Planted bugs that only checks of the whole world find: wrong removals, stuck processes, lost notifications.

Each function breaks one rule, in every process, until ``plant`` is undone: see ``mutants.py``.
"""

from collections.abc import Sequence
from typing import Any

import pytest

from rapid.consensus.statements import NO_RANK
from rapid.detection.credibility import Credibility
from rapid.detection.subject_reports import SubjectReports
from rapid.overlay.member import Endpoint
from rapid.protocol import acceptance, transitions
from rapid.protocol.acceptance import AcceptanceContext
from rapid.protocol.admission.join_handler import JoinHandler
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.join.contacts import Contacts
from rapid.protocol.join.join_timer import JoinTimer
from rapid.protocol.join.probation import Probation
from rapid.protocol.membership import Membership
from rapid.protocol.messages import Admitted, Cuts, Decided, Header, NewClusterForced, Snapshot
from rapid.protocol.node import Node
from rapid.protocol.outbox import Outbox
from rapid.protocol.outputs import Event, ForceNewClusterRejected, JoinDelayed, QuorumRestored, Save
from rapid.protocol.parts import Parts, State
from rapid.protocol.persistence import Persistence
from rapid.protocol.ranking import ClusterSummary
from rapid.protocol.recovery import rivals
from rapid.protocol.recovery.succession import Succession
from rapid.protocol.roll_call import RollCall
from rapid.protocol.states import Joining, Rejoining
from rapid.protocol.steps import STEPS, member

from .mutants import Mutant, nothing

# -- removals


def single_observer_removes(plant: pytest.MonkeyPatch) -> None:
    """The reports of a single observer are enough to remove a member."""

    def always(*args: object) -> bool:
        return True

    plant.setattr(Credibility, "has_multiple_reporters", always)
    plant.setattr(Credibility, "_has_trusted_quota", always)


def inferred_reports_count_as_observers(plant: pytest.MonkeyPatch) -> None:
    """An inferred report counts like the report of another observer."""

    def has_multiple_reporters(credibility: Credibility, tally: SubjectReports) -> bool:
        found = {watcher for ring, watcher in enumerate(tally.ring_observers) if tally.covered >> ring & 1}
        return not tally.removes or len(found) > 1 or len(found) == len(set(tally.ring_observers))

    def is_actionable(credibility: Credibility, tally: SubjectReports) -> bool:
        return credibility._has_trusted_quota(tally)

    plant.setattr(Credibility, "has_multiple_reporters", has_multiple_reporters)
    plant.setattr(Credibility, "is_actionable", is_actionable)


def reports_are_never_withdrawn(plant: pytest.MonkeyPatch) -> None:
    """DOWN reports are never withdrawn, so that old faults add up with later ones."""
    plant.setattr(Epoch, "_review", lambda epoch, subject, now: None)


# -- processes that are left without a cluster


def merge_leaves_before_admission(plant: pytest.MonkeyPatch) -> None:
    """A member leaves its cluster before the larger one has admitted it."""
    real = member.on_other_cluster

    def on_other_cluster(parts: Parts, state: Membership, peer: Endpoint, *rest: Any, as_seed: bool) -> None:
        real(parts, state, peer, *rest, as_seed=as_seed)
        if state.move is not None and parts.state is state:
            now = parts.context.now
            transitions.stop(parts, now)
            parts.context.identity.renew()
            attempt = parts.new_attempt([peer, *parts.context.seeds], now)
            parts.state = Joining(attempt, JoinTimer(parts.context.settings, now, rejoining=True))
            attempt.wake(now)

    plant.setattr(member, "on_other_cluster", on_other_cluster)


def merge_ignores_quorum(plant: pytest.MonkeyPatch) -> None:
    """A merge compares the sizes of the views only, not whether the clusters have a quorum."""
    plant.setattr(ClusterSummary, "rank", lambda summary, is_successor: summary.size)


def seeds_are_resolved_once(plant: pytest.MonkeyPatch) -> None:
    """The names of the seeds are never resolved again."""
    plant.setattr(Node, "on_discovered", nothing)


def an_evicted_process_cannot_be_forced(plant: pytest.MonkeyPatch) -> None:
    """Forcing a new cluster is rejected unless the process is a member."""

    real = Node.force_new_cluster

    def force_new_cluster(node: Node, now: float) -> None:
        if isinstance(node._parts.state, Rejoining):
            node._context.outbox.notify(ForceNewClusterRejected("not a member of a cluster"))
        else:
            real(node, now)

    plant.setattr(Node, "force_new_cluster", force_new_cluster)


def new_cluster_is_not_announced(plant: pytest.MonkeyPatch) -> None:
    """A forced cluster is announced once, and only to the processes that replied in time."""
    plant.setattr(Succession, "announce", nothing)


def replaced_cluster_is_left_at_once(plant: pytest.MonkeyPatch) -> None:
    """Members leave a replaced cluster when they are notified, before the forced one has admitted them."""

    def on_notice(
        parts: Parts, state: Membership, notice: NewClusterForced, token: object, now: float
    ) -> None:
        if parts.succession.accepts(notice, state.configuration, now):
            transitions.follow_successor(parts, notice, now)

    plant.setitem(STEPS[Membership].handlers, NewClusterForced, on_notice)


def forced_members_never_return(plant: pytest.MonkeyPatch) -> None:
    """Members of a forced cluster that has lost its quorum stay in it."""
    real = rivals.may_move

    def may_move(options: Any, mine: ClusterSummary, succeeds: bool | None, **facts: bool) -> bool:
        return succeeds is not False and real(options, mine, succeeds, **facts)

    plant.setattr(rivals, "may_move", may_move)


def joiner_contacts_any_cluster(plant: pytest.MonkeyPatch) -> None:
    """A joiner asks every process that probes it to join, even members of another cluster."""
    real = Contacts.on_probed
    plant.setattr(Contacts, "on_probed", lambda *args, **_: real(*args, is_wanted=True, as_seed=True))


def new_members_stay(plant: pytest.MonkeyPatch) -> None:
    """A member that has just joined stays in its cluster, and so does one that is alone."""
    plant.setattr(rivals, "may_move", lambda *_, **__: False)


def only_named_clusters_are_joined(plant: pytest.MonkeyPatch) -> None:
    """A seed does not trust members that have it as a seed."""
    real = Contacts.on_probed
    plant.setattr(
        Contacts,
        "on_probed",
        lambda *args, is_wanted, as_seed: real(*args, is_wanted=is_wanted, as_seed=False),
    )


def a_cluster_ends_with_one_voter(plant: pytest.MonkeyPatch) -> None:
    """Members give their cluster up as soon as one voter has ended."""
    plant.setattr(RollCall, "has_ended", property(lambda ended: bool(ended.replaced)))


def unrequested_replies_count(plant: pytest.MonkeyPatch) -> None:
    """Replies are accepted from any sender, without a request."""
    for kind in (Decided, Cuts, Snapshot, Admitted, NewClusterForced):
        plant.setitem(acceptance.RULES, kind, of_this_cluster)


def of_this_cluster(header: Header, here: AcceptanceContext) -> str | None:
    mine = here.configuration
    if mine is None:
        return None if header.kind in (Snapshot, Admitted) else "of another cluster"
    return None if header.cluster_id == mine.cluster_id else "of another cluster"


def rivals_know_only_the_seed(plant: pytest.MonkeyPatch) -> None:
    """A member does not probe the second member that another cluster names."""
    plant.setattr(rivals.Rivals, "add_contact", nothing)


def a_lost_seed_ends_the_relation(plant: pytest.MonkeyPatch) -> None:
    """The members that a merge leaves behind forget the other cluster, although their seed is missing."""
    plant.setattr(rivals.Rivals, "_has_lost_seed", nothing)


def exhausted_observers_do_not_delegate(plant: pytest.MonkeyPatch) -> None:
    """An observer that cannot open a connection takes the joiner for silent."""
    plant.setattr(JoinHandler, "on_exhausted", nothing)


def seeds_on_probation_name_departed_members(plant: pytest.MonkeyPatch) -> None:
    """Only the probation knows the present view, and the rest of the process the one that evicted it."""
    plant.setattr(Probation, "on_view", Probation._follow)


# -- notifications


def suppressed_event(kind: type[Event], name: str) -> Mutant:
    """Return a mutant that never passes this event to applications."""

    def mutant(plant: pytest.MonkeyPatch) -> None:
        real = Outbox.notify

        def notify(outbox: Outbox, event: Event) -> None:
            if not isinstance(event, kind):
                real(outbox, event)

        plant.setattr(Outbox, "notify", notify)

    mutant.__name__ = name
    return mutant


quorum_restored_is_not_reported = suppressed_event(QuorumRestored, "quorum_restored_is_not_reported")
join_delay_is_not_reported = suppressed_event(JoinDelayed, "join_delay_is_not_reported")


# -- members that store their state


def votes_are_not_stored(plant: pytest.MonkeyPatch) -> None:
    """A voter forgets what it has promised and voted when its process ends."""
    real = Persistence.changes

    def changes(persistence: Persistence, state: State) -> Save | None:
        save = real(persistence, state)
        if save is not None and save.state is not None:
            save.state = save.state._replace(promised=NO_RANK, voted=(NO_RANK, None), proposal=None)
        return save

    plant.setattr(Persistence, "changes", changes)


def restored_members_look_for_no_seeds(plant: pytest.MonkeyPatch) -> None:
    """A member that goes on from its state does not find the cluster of its seeds."""
    real = Node.on_discovered

    def discovered(node: Node, seeds: Sequence[Endpoint], now: float) -> None:
        if node._context.seeds or node.epoch is None:
            real(node, seeds, now)

    plant.setattr(Node, "on_discovered", discovered)
