"""The handlers of accepted messages, one for each kind."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any

from rapid.overlay.member import Endpoint
from rapid.protocol import acceptance
from rapid.protocol.admission import cluster_name as cluster_names
from rapid.protocol.cluster_discovery import ClusterSummary
from rapid.protocol.context import ANY_NODE
from rapid.protocol.force.succession import Verdict
from rapid.protocol.join.rejoin_check import former_members
from rapid.protocol.membership import Membership
from rapid.protocol.messages import (
    Admitted,
    ConfigurationRequest,
    Cuts,
    Decided,
    GossipBatch,
    JoinerUnreachable,
    JoinReply,
    JoinRequest,
    JoinStatus,
    Lease,
    LeaseGrant,
    LeaseMessage,
    LeaseQuery,
    LeaseRequest,
    Leaving,
    Message,
    Named,
    NewClusterForced,
    ObserveRequest,
    Probe,
    ProbeAck,
    Restarted,
    Snapshot,
    UpdateRequest,
)
from rapid.protocol.parts import Parts
from rapid.protocol.states import Closed, Departing, Rejoining
from rapid.protocol.transitions import (
    complete_merge,
    enter,
    follow_attempt,
    follow_monitor,
    install,
    on_version_seen,
    settle,
)


def on_probe(parts: Parts, probe: Probe, token: Hashable | None, now: float) -> None:
    """Answer with this process' epoch, and compare it with the sender's."""
    state, context = parts.state, parts.context
    merge = state.merging.attempt if isinstance(state, Membership) else None
    if merge is not None and merge.concerns(probe):
        # to the members of the other cluster this process is a joiner
        there = ProbeAck(context.me, merge.member.node_id, probe.sequence, None, 0, 0)
        context.outbox.answer(token, probe.sender, there)
        if probe.cluster_id is not None:
            theirs = ClusterSummary(
                probe.cluster_id, probe.size, probe.failing, probe.quorum_lost, probe.recent
            )
            merge.heard(probe.sender, theirs, now)
        return
    ack = ProbeAck(context.me, context.node_id, probe.sequence, *context.position())
    context.outbox.answer(token, probe.sender, ack)
    if isinstance(state, Closed):
        return
    if (attempt := state.attempt) is not None:
        attempt.probed(probe.sender, probe.cluster_id, probe.size, now, as_seed=probe.target == ANY_NODE)
    if isinstance(state, Rejoining):
        if state.force is not None:
            state.force.answered(probe.sender, probe.cluster_id, probe.size)
        if probe.size and context.is_known(probe.sender):
            state.probed(probe.sender)
    compare(parts, probe, token, now)


def on_ack(parts: Parts, ack: ProbeAck, token: Hashable | None, now: float) -> None:
    state, mine = parts.state, parts.context.configuration
    elsewhere = bool(ack.size) and mine is not None and ack.cluster_id != mine.cluster_id
    # a member of the replaced cluster is notified again, and counts as silent until it is in this one
    if not elsewhere or not parts.succession.is_replaced_cluster(ack.sender, ack.cluster_id, ack.size, mine):
        # a process in another cluster is not a member of this one, whatever its id
        process = ANY_NODE if elsewhere else ack.node_id
        follow_monitor(parts, parts.monitor.answered(ack.sender, process, ack.sequence, now), now)
    parts.join_handler.answered(ack.sender, ack.node_id, now)
    if isinstance(state, Membership):
        state.forcing.answered(ack)
        state.epoch.acked(ack.sender, ack.node_id, now)
        if elsewhere or not ack.size:
            state.epoch.replaced(ack.sender, ack.node_id, ack.sequence, now)
    elif isinstance(state, Rejoining):
        if state.check is not None:
            state.check.answered(ack.sequence)
        if state.force is not None:
            state.force.answered(ack.sender, ack.cluster_id, ack.size)
    if compare(parts, ack, None, now) and isinstance(state, Membership):
        state.epoch.gossip.trust(ack.sender, now)
        state.epoch.answered(ack.sender, ack.quorum_lost, now)
        parts.catch_up.compare(ack.sender, ack.gossip_digest, state.epoch)


def compare(parts: Parts, theirs: Probe | ProbeAck, token: Hashable | None, now: float) -> bool:
    """Return whether the peer is in the same epoch. If it is ahead, ask it for the missed cuts."""
    mine, peer, version = parts.context.configuration, theirs.sender, theirs.version
    if mine is None or theirs.cluster_id is None:
        return False
    if theirs.cluster_id != mine.cluster_id:
        summary = ClusterSummary(
            theirs.cluster_id, theirs.size, theirs.failing, theirs.quorum_lost, theirs.recent
        )
        as_seed = isinstance(theirs, Probe) and theirs.target == ANY_NODE
        on_other_cluster(parts, peer, summary, token, now, as_seed=as_seed)
        return False
    if theirs.size:
        parts.succession.stragglers.heard(peer)
    if isinstance(parts.state, Departing) and peer in mine:
        on_version_seen(parts, version, now)
    if version == mine.version:
        return True
    if mine.version < version <= mine.version + acceptance.VERSIONS_AHEAD and isinstance(
        parts.state, Membership
    ):
        parts.state.catch_up(peer, now)
    return False


def on_other_cluster(
    parts: Parts,
    peer: Endpoint,
    theirs: ClusterSummary,
    token: Hashable | None,
    now: float,
    *,
    as_seed: bool,
) -> None:
    """Notify a member of a replaced cluster, and consider to merge into any other.

    ``as_seed``: the peer looks for any process at this address, so the address is one of its seeds.
    """
    state, context, succession = parts.state, parts.context, parts.succession
    leaves = state.leave is not None
    if succession.is_replaced_cluster(peer, theirs.cluster_id, theirs.size, context.configuration):
        if not (
            isinstance(state, Membership) and state.merging.on_replaced_cluster(peer, theirs, leaves, now)
        ):
            succession.announce_to(peer, theirs.cluster_id, now, token)
    elif isinstance(state, Membership) and (peer not in succession.stragglers or peer in context.seeds):
        state.merging.on_other_cluster(peer, theirs, leaves, now, as_seed=as_seed)


def on_other_name(parts: Parts, message: Named, token: Hashable | None, now: float) -> None:
    """Tell a process whose cluster has another name only that."""
    parts.context.outbox.reject("other_cluster_name", message.sender)
    if isinstance(message, ProbeAck):
        # whichever process is at this address now, it is not a member of this cluster
        steps = parts.monitor.answered(message.sender, ANY_NODE, message.sequence, now)
        follow_monitor(parts, steps, now)
    elif isinstance(message, JoinReply) and (attempt := parts.own_attempt) is not None:
        follow_attempt(parts, attempt.foreign(message, now), now)
    else:
        name = parts.context.outbox.cluster_name
        reply = cluster_names.answer(message, parts.context.me, parts.context.node_id, name)
        if reply is not None:
            if isinstance(message, JoinRequest):
                parts.context.stats["joins_rejected"] += 1
            parts.context.outbox.answer(token, message.sender, reply)


def on_refused(parts: Parts, message: Message, reason: str, now: float) -> None:
    """Count a refused message. A member of a former cluster is told of its end, or what was decided there."""
    if reason.startswith(acceptance.LATE):
        parts.context.stats[reason] += 1
    else:
        parts.context.outbox.reject(reason, message.sender)
    if isinstance(message, GossipBatch) and parts.context.is_known(message.sender):
        parts.catch_up.remind(message)
        if parts.context.lineage.replaced(message.cluster_id):
            parts.succession.announce_to(message.sender, message.cluster_id, now)


def on_gossip(parts: Parts, batch: GossipBatch, token: Hashable | None, now: float) -> None:
    if isinstance(parts.state, Membership):
        parts.state.on_gossip(batch, now)
    elif parts.own_attempt is not None:  # other members may have the view with this process before it has
        parts.catch_up.keep(batch)


def on_decided(parts: Parts, decided: Decided, token: Hashable | None, now: float) -> None:
    on_version_seen(parts, decided.version + 1, now)
    if isinstance(parts.state, Membership):
        parts.state.on_decided(decided, now)


def on_cuts(parts: Parts, message: Cuts, token: Hashable | None, now: float) -> None:
    for at, cut in enumerate(message.cuts):
        epoch = parts.epoch
        if epoch is None or message.version + at != epoch.configuration.version:
            continue
        if not epoch.agreement.adopt(cut):
            parts.context.outbox.reject("contradicting_cut", message.sender)
            return
        settle(parts, now)
        parts.context.stats["cuts_caught_up"] += 1


def on_snapshot(parts: Parts, message: Snapshot, token: Hashable | None, now: float) -> None:
    theirs, state, context = message.configuration, parts.state, parts.context
    if parts.own_attempt is not None:
        member = theirs.member(context.me)
        if member is None or member.node_id != parts.context.node_id:
            parts.context.outbox.reject("snapshot_without_member", message.sender)
        else:
            context.lineage.enter(message.predecessors)
            enter(parts, theirs, now)
    elif isinstance(state, Membership):
        merge, mine = state.merging.attempt, state.configuration
        if merge is not None and merge.lets_in(theirs):
            if merge.arrival is None and state.merging.on_snapshot(message, mine, now):
                complete_merge(parts, state, now)
        elif theirs.cluster_id == mine.cluster_id and theirs.version > mine.version:
            parts.context.stats["snapshots_installed"] += 1
            install(parts, theirs, None, now)
            on_version_seen(parts, theirs.version, now)


def on_configuration_request(
    parts: Parts, request: ConfigurationRequest, token: Hashable | None, now: float
) -> None:
    if (mine := parts.context.configuration) is None:
        parts.context.outbox.reject("request_for_other_cluster", request.sender)
    else:
        parts.catch_up.answer(request, mine, token, now)


def on_join_request(parts: Parts, request: JoinRequest, token: Hashable | None, now: float) -> None:
    context, state, attempt = parts.context, parts.state, parts.own_attempt
    next_contact = state.next_contact if isinstance(state, Membership) else None
    if isinstance(state, Membership) and not state.epoch.cluster_ended and next_contact is None:
        parts.join_handler.on_join_request(request, token, now)
        return
    status, detail = JoinStatus.NOT_A_MEMBER, "not in a cluster yet"
    ended, members, is_over = None, list[Endpoint](), False
    if next_contact is not None:
        members, detail = [next_contact], "about to move to another cluster"
    elif isinstance(state, Membership):
        ended, detail = state.configuration.cluster_id, "most voters of its cluster have ended"
        is_over = True
    elif isinstance(state, Rejoining):
        # the joiner may be a seed that would otherwise form a second cluster
        members, detail = former_members(context), "evicted from its cluster"
        is_over = attempt is not None and attempt.former is not None and attempt.former.are_too_many
    elif attempt is not None:
        status = attempt.requested(request, now)
    # the joiner may form the next cluster, or has this vote to do so
    if is_over and request.candidate and parts.next_election.grant(request.sender, now):
        status = JoinStatus.GRANTED
    reply = JoinReply(context.me, status, ended, 0, tuple(members), detail, context.node_id, request.attempt)
    context.outbox.answer(token, request.sender, reply)


def on_observe_request(parts: Parts, request: ObserveRequest, token: Hashable | None, now: float) -> None:
    if parts.is_early(request):
        parts.early_requests.append((request, token))
    else:
        parts.join_handler.on_observe_request(request, token, now)


def on_join_reply(parts: Parts, reply: JoinReply, token: Hashable | None, now: float) -> None:
    attempt = parts.attempt_for(reply.cluster_id)
    if attempt is None:
        return
    back = isinstance(parts.state, Membership)  # the reply is of the cluster that it merges into
    if reply.cluster_id is not None and parts.context.lineage.replaced(reply.cluster_id) and not back:
        # its members do not know that yet, and a process that joins it would be evicted with them
        parts.context.stats["replies_of_replaced_clusters"] += 1
        parts.succession.announce_to(reply.sender, reply.cluster_id, now)
        reply = JoinReply(reply.sender, JoinStatus.NOT_A_MEMBER, None, 0, attempt=reply.attempt)
    follow_attempt(parts, attempt.replied(reply, now), now)


def on_admitted(parts: Parts, admitted: Admitted, token: Hashable | None, now: float) -> None:
    if (attempt := parts.attempt_for(admitted.cluster_id)) is not None:
        attempt.admitted(admitted, now)


def on_leaving(parts: Parts, leaving: Leaving, token: Hashable | None, now: float) -> None:
    assert isinstance(parts.state, Membership), "others refuse it"
    parts.state.on_leaving(leaving, token, now)


def on_update_request(parts: Parts, request: UpdateRequest, token: Hashable | None, now: float) -> None:
    if isinstance(parts.state, Membership):
        parts.state.on_update_request(request, now)


def on_lease_message(parts: Parts, message: LeaseMessage, token: Hashable | None, now: float) -> None:
    if isinstance(parts.state, Membership):
        parts.state.on_lease_message(message, now)


def on_joiner_unreachable(
    parts: Parts, message: JoinerUnreachable, token: Hashable | None, now: float
) -> None:
    parts.join_handler.unreached(message)


def on_restarted(parts: Parts, restarted: Restarted, token: Hashable | None, now: float) -> None:
    parts.monitor.probe_soon(restarted.sender, now)


def on_new_cluster_forced(parts: Parts, notice: NewClusterForced, token: Hashable | None, now: float) -> None:
    """Follow the cluster into the one that replaces it: at once, or when that has admitted this process."""
    state = parts.state
    assert isinstance(state, Membership), "others refuse it"
    verdict = parts.succession.on_forced(notice, now, rejoin=parts.rejoin)
    if verdict is Verdict.INSTALL:
        install(parts, notice.configuration, None, now)
    elif verdict is Verdict.MERGE:
        leaves = state.leave is not None
        if state.merging.on_forced(notice, state.configuration, leaves, now):
            complete_merge(parts, state, now)


Handler = Callable[[Parts, Any, Hashable | None, float], None]


def one_sided(handler: Handler) -> Handler:
    """Have a restarted member also distrust a view that one member has sent it, until a majority answers.

    That member may have been restarted as well, and have an old view itself.
    """

    def handle(parts: Parts, message: Any, token: Hashable | None, now: float) -> None:
        before = parts.epoch
        handler(parts, message, token, now)
        if before is None or not before.awaits_majority:
            return
        settle(parts, now)
        after = parts.epoch
        if after not in (None, before) and after.configuration.cluster_id == before.configuration.cluster_id:
            after.await_majority(now)

    return handle


HANDLERS: dict[type[Any], Handler] = {
    Probe: on_probe,
    ProbeAck: on_ack,
    GossipBatch: on_gossip,
    Decided: one_sided(on_decided),
    JoinRequest: on_join_request,
    ObserveRequest: on_observe_request,
    JoinReply: on_join_reply,
    Admitted: on_admitted,
    JoinerUnreachable: on_joiner_unreachable,
    Restarted: on_restarted,
    Leaving: on_leaving,
    UpdateRequest: on_update_request,
    LeaseRequest: on_lease_message,
    LeaseQuery: on_lease_message,
    LeaseGrant: on_lease_message,
    Lease: on_lease_message,
    ConfigurationRequest: on_configuration_request,
    Cuts: one_sided(on_cuts),
    Snapshot: one_sided(on_snapshot),
    NewClusterForced: on_new_cluster_forced,
}
"""The handler of each kind of message."""
