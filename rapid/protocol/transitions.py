"""The transitions between the states of a process. Only they change the state."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import replace

from rapid.consensus.statements import FAST, NO_RANK
from rapid.detection.monitor import Step
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.cluster_discovery import ClusterSummary
from rapid.protocol.durable import DurableState
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.force.forcing import Forcing
from rapid.protocol.join.join_timer import JoinTimer
from rapid.protocol.join.outcome import FoundCluster, GaveUp, Outcome
from rapid.protocol.join.rejoin_check import RejoinCheck
from rapid.protocol.leave_procedure import LeaveProcedure
from rapid.protocol.membership import Membership
from rapid.protocol.merging import Merging
from rapid.protocol.outputs import (
    Event,
    Evicted,
    ForceNewClusterRejected,
    Installed,
    JoinFailed,
    Left,
    QuorumRestored,
)
from rapid.protocol.parts import EARLY_REQUESTS_LIMIT, Parts
from rapid.protocol.states import Closed, Departing, Joining, Rejoining

BACKOFF_RESET_FACTOR = 100
"""The backoff after an eviction is reset if the membership has lasted for this many backoffs."""
MAX_REJOIN_BACKOFF = 60
"""The longest backoff, in ``join_attempt_timeout``."""


def start_join(parts: Parts, seeds: Sequence[Endpoint], now: float) -> None:
    """Begin to join through the seeds."""
    context = parts.context
    context.seeds = tuple(dict.fromkeys(seeds))
    attempt = parts.new_attempt(
        seeds,
        now,
        founds=parts.cluster_id is None,
        expected=parts.expected,
        deadline=now + context.settings.join_timeout,
    )
    parts.state = Joining(attempt, JoinTimer(context.settings, now, rejoining=False))
    follow_attempt(parts, attempt.wake(now), now)


def found(parts: Parts, now: float) -> None:
    """Found a cluster of one."""
    context = parts.context
    cluster_id = ClusterId(context.rng.randbytes(ClusterId.SIZE))
    if isinstance(parts.state, Membership):  # it moves there from a cluster that has ended
        here = ClusterSummary(cluster_id, 1, 0, quorum_lost=False)
        parts.discovery.notify(context.me, here, merging=True)
    context.lineage.found()
    founded = Configuration.of(cluster_id, 1, [context.member], context.settings.k)
    enter(parts, founded, now)
    parts.discovery.joined(now, recent=True)


def restore(parts: Parts, state: DurableState, now: float) -> None:
    """Become the member again that an earlier process at this address was.

    The others may have removed it, so its quorum is lost until a majority answers in the same epoch.
    """
    context = parts.context
    context.wanted, context.member = context.member, state.member
    context.lineage.enter(state.predecessors)
    parts.monitor.await_restarts(now)
    enter(parts, state.configuration, now)
    if isinstance(parts.state, Membership):
        parts.state.epoch.agreement.restore(state, now)
        parts.state.epoch.await_majority(now)


def enter(parts: Parts, configuration: Configuration, now: float) -> None:
    """Become a member of a cluster that has admitted this process, or that it has founded."""
    context, state = parts.context, parts.state
    attempt = parts.any_attempt
    joined = attempt is not None
    before = context.install(configuration)
    parts.catch_up.installed(before, None)
    if isinstance(state, Rejoining) and state.force is not None:
        reason = f"{context.me} has joined cluster {configuration.cluster_id} in the meantime"
        context.outbox.notify(ForceNewClusterRejected(reason))
    membership = Membership(
        context,
        parts.join_handler,
        parts.catch_up,
        Merging(context, parts.discovery, rejoin=parts.rejoin),
        Forcing(context, parts.succession),
        Epoch(context, configuration, now, parts.alerted),
        state.leave,
        state.timer,
    )
    parts.state = membership
    if attempt is not None:
        parts.member_since = now
        parts.discovery.joined(now, recent=attempt.recent)
    begin_epoch(
        parts, membership, None if joined else before, versions_skipped(before, configuration), None, now
    )


def install(parts: Parts, configuration: Configuration, cut: Cut | None, now: float) -> None:
    """Follow this member's cluster into its next configuration, or into the cluster that replaces it."""
    context, state = parts.context, parts.state
    assert isinstance(state, Membership), "only a member follows its cluster"
    before = context.install(configuration)
    parts.catch_up.installed(before, cut)
    member = configuration.member(context.me)
    if member is None or member.node_id != context.node_id:
        on_removed(parts, state, configuration, now)
        return
    if cut is not None and not cut.size:
        parts.monitor.stop()  # an epoch reset discards the outcomes of probes as well
    merge = state.merging.attempt
    if merge is not None and merge.cluster_id == configuration.cluster_id:
        state.merging.attempt = None  # a forced cluster has brought this member there
    state.epoch = Epoch(context, configuration, now, parts.alerted)
    skipped = versions_skipped(before, configuration) if cut is None else 0
    begin_epoch(parts, state, before, skipped, cut, now)


def versions_skipped(before: Configuration | None, configuration: Configuration) -> int:
    """How many versions between these configurations this process has not seen."""
    same = before is not None and before.cluster_id == configuration.cluster_id
    return configuration.version - before.version - 1 if same and before is not None else 0


def begin_epoch(
    parts: Parts, state: Membership, before: Configuration | None, skipped: int, cut: Cut | None, now: float
) -> None:
    """Switch all parts of this member to its new epoch."""
    context, epoch, configuration = parts.context, state.epoch, state.configuration
    context.gossip, context.detector = epoch.gossip, epoch.detector
    if state.timer is not None and (state.timer.rejoining or configuration.size >= parts.expected):
        state.timer = None
    if parts.cluster_id is not None:
        parts.cluster_id = configuration.cluster_id  # it replaces the cluster that this process was to join
    # a snapshot does not tell which members are new
    joined = configuration.size if cut is None else len(cut.joined)
    # voters compare their gossip by probes, and few of them are each other's subjects in a large cluster
    compared = epoch.gossip.neighbours if epoch.votes and not configuration.all_vote else ()
    parts.monitor.configure(configuration, context.me, now, joined, compared)
    parts.discovery.enter(configuration, now)
    context.outbox.notify(Installed(configuration, cut, skipped))
    if context.quorum_lost:
        context.quorum_lost = False
        context.outbox.notify(QuorumRestored(configuration.version))
    parts.join_handler.enter(before, epoch, now)
    state.follow(parts.monitor.faulty, now)
    if state.leave is not None:
        if configuration.size == 1:  # all others have left before, and none is left to agree
            close(parts, Left(agreed=True), now)
            return
        state.announce_leave(now)
    if (merge := state.merging.attempt) is not None and merge.arrival is not None:
        merge.take_leave(configuration, context.quorum_lost, now)
    state.enter(cut, now)
    take_early_messages(parts, state, now)
    state.forcing.installed(configuration, now)


def take_early_messages(parts: Parts, state: Membership, now: float) -> None:
    """Handle requests and gossip of members that were in the new epoch before this one."""
    early, parts.early_requests = parts.early_requests, deque(maxlen=EARLY_REQUESTS_LIMIT)
    for request, token in early:
        if parts.is_early(request):
            parts.early_requests.append((request, token))
        else:
            parts.join_handler.on_observe_request(request, token, now)
    for batch in parts.catch_up.take_kept():
        if batch.cluster_id == state.configuration.cluster_id:
            state.on_gossip(batch, now)


def on_removed(parts: Parts, state: Membership, without_me: Configuration, now: float) -> None:
    """Handle a configuration without this member: it has left, moved to another cluster, or was evicted."""
    last_members = state.configuration.endpoints
    merge = state.merging.attempt
    if state.leave is not None:
        stop(parts, now)
        state.leave.decided(without_me, now)
        parts.state = Departing(state.leave)
    elif merge is not None and merge.arrival is not None:
        complete_merge(parts, state, now)
    elif not parts.rejoin:
        close(parts, Evicted(str(without_me.cluster_id), without_me.version, rejoining=False), now)
    else:
        start_rejoin(parts, last_members, now)
        parts.context.outbox.notify(Evicted(str(without_me.cluster_id), without_me.version, rejoining=True))


def start_rejoin(parts: Parts, last_members: Sequence[Endpoint], now: float) -> None:
    """Rejoin with a new node id, after a backoff and a check of the links."""
    settings, context = parts.context.settings, parts.context
    stop(parts, now)
    context.renew()
    if now > parts.member_since + BACKOFF_RESET_FACTOR * parts.backoff:
        parts.backoff = settings.join_backoff
    pause = parts.backoff * (0.5 + context.rng.random())
    parts.backoff = min(4 * parts.backoff, MAX_REJOIN_BACKOFF * settings.join_attempt_timeout)
    check = RejoinCheck(context, last_members, now, pause)
    parts.state = Rejoining(check, last_members, JoinTimer(settings, now, rejoining=True))


def complete_merge(parts: Parts, state: Membership, now: float) -> None:
    """Leave this cluster for the other one, which has admitted this process."""
    context, merge = parts.context, state.merging.attempt
    assert merge is not None, "it has asked for admission"
    old, arrival = context.configuration, merge.arrival
    assert arrival is not None, "it was admitted"
    assert old is not None, "only a member moves"
    context.stats["merges"] += 1
    parts.discovery.on_left(old.cluster_id, now)
    parts.catch_up.moves(old.cluster_id)
    stop(parts, now)
    context.member = merge.member
    context.wanted = context.preferred  # it may have changed since this process has asked for admission
    parts.discovery.notify(merge.way_in, merge.arrived(arrival.configuration), merging=True)
    parts.succession.on_merged(old, arrival, now)
    returns = context.recent and not merge.attempt.recent
    enter(parts, arrival.configuration, now)
    if returns:
        parts.discovery.returned(now)


def leave(parts: Parts, now: float) -> None:
    """Ask the cluster to agree on this member's removal. A joiner that may still be admitted waits for that
    first."""
    state = parts.state
    if isinstance(state, Membership):
        leave_cluster(parts, state, now)
    elif isinstance(state, Joining | Rejoining) and state.attempt is not None and state.attempt.withdraw(now):
        state.leave = LeaveProcedure(parts.context, now)
    else:
        close(parts, Left(agreed=True), now)


def leave_cluster(parts: Parts, state: Membership, now: float) -> None:
    merge = state.merging.attempt
    if merge is not None and merge.arrival is not None:
        complete_merge(parts, state, now)
        assert isinstance(parts.state, Membership), "it was admitted"
        state = parts.state
    elif merge is not None:  # a member that leaves does not merge
        state.merging.attempt = None
        merge.attempt.withdraw(now, waits=False)
    if state.configuration.size == 1:
        close(parts, Left(agreed=True), now)
        return
    state.leave = LeaveProcedure(parts.context, now)
    state.announce_leave(now)


def give_up(parts: Parts, reason: str, now: float) -> None:
    """Stop joining. A process that may still be admitted waits for that, and then leaves."""
    state = parts.state
    assert isinstance(state, Joining | Rejoining), "only a process outside a cluster joins"
    state.timer = None
    if state.attempt is None or not state.attempt.withdraw(now):
        close(parts, JoinFailed(reason), now)
    else:
        state.leave = LeaveProcedure(parts.context, now)
        parts.context.outbox.notify(JoinFailed(reason, leaving=True))


def stop(parts: Parts, now: float) -> None:
    """Stop all parts that need a membership. The state of the quorum stays until the next view."""
    state, context = parts.state, parts.context
    context.gossip = context.detector = None
    context.lease.end()
    if (isinstance(state, Rejoining) and state.force is not None) or (
        isinstance(state, Membership) and state.forcing.is_asked_for
    ):
        reason = f"{context.me} left its cluster, or was evicted, before the others had answered"
        context.outbox.notify(ForceNewClusterRejected(reason))
    parts.monitor.stop()
    parts.join_handler.close(now)
    parts.discovery.close()


def close(parts: Parts, event: Event, now: float) -> None:
    """Close the node for good."""
    parts.succession.stragglers.close()
    stop(parts, now)
    parts.state = Closed()
    parts.context.outbox.notify(event)


def on_version_seen(parts: Parts, version: int, now: float) -> None:
    """Take note that another member is at this version, which may end a departure."""
    if isinstance(parts.state, Departing) and parts.state.leave.heard(version):
        close(parts, Left(agreed=True), now)


def settle(parts: Parts, now: float) -> None:
    """Let the epoch do what is due, and install the cut that it has decided."""
    state = parts.state
    if not isinstance(state, Membership):
        return
    if (merge := state.merging.attempt) is not None and merge.failure is not None:
        state.merging.fail(merge.failure, now)
    while isinstance(state := parts.state, Membership) and (cut := state.settle(now)) is not None:
        successor = parts.apply(state.configuration, cut)
        rank = state.epoch.agreement.instance.decided_rank
        parts.context.stats[
            "fast_decisions" if rank == FAST else "classic_decisions" if rank.round else "learned_decisions"
        ] += 1
        state.announce(cut)
        install(parts, successor, cut, now)
        if rank == NO_RANK:  # it was learned from a member, which knows it
            on_version_seen(parts, successor.version, now)
    if isinstance(state, Membership) and state.epoch.cluster_ended:
        on_cluster_ended(parts, state, now)


def on_cluster_ended(parts: Parts, state: Membership, now: float) -> None:
    """Prepare for the next cluster, since this one has lost most of its voters for good.

    The first seed forms it, as when all processes start. The others stay where they are until it lets them
    in.
    """
    context, old = parts.context, state.configuration.cluster_id
    if context.lineage.ids:
        # members of the replaced cluster are on their way here, and one of them may have been let in too late
        state.forcing.start_again(state.configuration, now)
        return
    parts.discovery.on_cluster_ended(now)
    seeds = context.known_seeds
    first = min(seeds, default=None) if parts.expected > 1 else next(iter(seeds), None)
    if first != context.me or parts.cluster_id is not None or not context.member.votes:
        return
    if state.departs or now < context.lease.until:
        return
    context.stats["clusters_replaced"] += 1
    parts.discovery.on_left(old, now)
    parts.succession.stragglers.close()
    stop(parts, now)
    context.renew()
    # it may have asked for the end of its vote, but the only member of a cluster has to vote
    context.member, context.wanted = replace(context.member, votes=True), None
    found(parts, now)


def follow_attempt(parts: Parts, outcome: Outcome | None, now: float) -> None:
    """Handle the outcome of an input to the attempt to join."""
    state = parts.state
    if isinstance(state, Membership):
        if state.merging.attempt is not None:
            state.merging.attempt.follow(outcome)
        return
    if (attempt := parts.own_attempt) is not None:
        parts.context.member = attempt.member
    match outcome:
        case FoundCluster():
            found(parts, now)
        case GaveUp(reason):
            give_up(parts, reason, now)


def follow_monitor(parts: Parts, steps: Sequence[Step], now: float) -> None:
    if steps and isinstance(parts.state, Membership):
        parts.state.follow(steps, now)
