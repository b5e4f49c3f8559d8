"""What messages change at a node that leaves, merges, catches up or meets another cluster."""

from dataclasses import replace
from typing import Any

import pytest

from rapid.consensus.statements import FAST, Vote
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import ClusterId
from rapid.protocol.acceptance import VERSIONS_AHEAD
from rapid.protocol.context import ANY_NODE
from rapid.protocol.messages import (
    PROTOCOL_VERSION,
    Admitted,
    ConfigurationRequest,
    Cuts,
    Decided,
    GossipBatch,
    JoinerUnreachable,
    JoinReply,
    JoinRequest,
    JoinStatus,
    LeaseGrant,
    LeaseQuery,
    Leaving,
    Message,
    NewClusterForced,
    ObserveRequest,
    Probe,
    ProbeAck,
    Snapshot,
)
from rapid.protocol.outputs import Left, Rejected
from tests.protocol.harness import at, view
from tests.protocol.process import LAN, decide, founder, member_of, removal, state_of
from tests.protocol.situations import (
    ELSEWHERE,
    FORMER,
    HERE,
    OTHER,
    answers,
    evicted,
    forced_notice,
    joining,
    member,
    merging,
    run,
)

PEER, JOINER = state_of(3, 1).member, state_of(9, 8).member
REQUEST = JoinRequest(at(8), JOINER.node_id, PROTOCOL_VERSION, LAN.k, LAN.h, LAN.l, sender_is_candidate=True)


def probe_of_peer(cluster_id: ClusterId, version: int = 8) -> Probe:
    return Probe(at(1), OTHER, 1, cluster_id, version, 0, 5)


@pytest.mark.parametrize(
    ("changes", "reported"),
    [({}, False), ({"cluster_id": ELSEWHERE}, True), ({"cluster_name": "other"}, True)],
)
def test_a_subject_that_answers_from_another_cluster_is_reported(
    changes: dict[str, Any], reported: bool
) -> None:
    process = member(size=2)
    run(process, 1.0)
    sequence = process.sent(Probe)[-1][1].sequence
    process.hears(replace(ProbeAck(at(1), PEER.node_id, sequence, HERE, 7, 0, 1), **changes))
    run(process, 1.2)
    assert process.reported == ([at(1)] if reported else [])


def test_a_subject_in_the_replaced_cluster_is_notified_once_and_not_reported() -> None:
    process = member_of(2)
    run(process, 1.0)
    for _, probe in process.sent(Probe) * 2:
        process.hears(ProbeAck(at(1), PEER.node_id, probe.sequence, FORMER, 6, 0, 5, quorum_lost=True))
    process.hears(GossipBatch(at(1), FORMER, 6))
    run(process, 1.2)
    assert not process.reported
    assert len(process.sent(NewClusterForced)) == 1


@pytest.mark.parametrize(("cluster_id", "version"), [(HERE, 7), (HERE, 6), (ELSEWHERE, 7), (None, 0)])
def test_gossip_is_compared_only_within_an_epoch(cluster_id: ClusterId | None, version: int) -> None:
    process = member()
    for digest in (1, 2, 3, 3):
        process.hears(ProbeAck(at(1), PEER.node_id, 0, cluster_id, version, digest, 1))
    assert process.node.stats["gossip_exchanges"] == ((cluster_id, version) == (HERE, 7))


@pytest.mark.parametrize(
    ("message", "ends"),
    [
        (probe_of_peer(HERE), True),
        (probe_of_peer(HERE, 7), False),
        (replace(probe_of_peer(HERE), sender=at(8)), False),
        (Decided(at(1), HERE, 7, Cut.of().digest, None), True),
        (Decided(at(1), HERE, 6, Cut.of().digest, None), False),
    ],
)
def test_a_departure_ends_when_another_member_knows_the_decision(message: Message, ends: bool) -> None:
    process = member()
    process.node.leave(1.0)
    cut = removal(view(process.node), 0)
    process.hears(GossipBatch(at(1), HERE, 7, proposals=(cut,), votes=(Vote(FAST, cut.digest, 0b111),)))
    assert process.node.epoch is None
    process.hears(message)
    assert process.events(Left) == ([Left(agreed=True)] if ends else [])


def test_only_newer_snapshots_are_installed_and_one_may_end_a_departure() -> None:
    process = member()
    process.node.leave(1.0)
    for _ in range(2):
        process.hears(probe_of_peer(HERE, 7 + VERSIONS_AHEAD))
    for version in (6, 7, 9):
        process.hears(Snapshot(at(1), Configuration.of(HERE, version, view(process.node).members, LAN.k)))
    process.hears(Snapshot(at(1), Configuration.of(HERE, 10, [PEER], LAN.k)))
    assert process.node.stats["snapshots_installed"] == 2
    assert process.events(Left) == [Left(agreed=True)]


def test_known_cuts_are_skipped_and_an_impossible_one_is_rejected() -> None:
    process = member()
    process.hears(probe_of_peer(HERE))
    cut = removal(view(process.node), 2)
    process.hears(Cuts(at(1), HERE, 6, (Cut.of(), cut, cut)))
    assert view(process.node).version == 8
    assert process.events(Rejected) == [Rejected("contradicting_cut", at(1))]


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        (JoinerUnreachable(at(1), at(8), OTHER), "unknown_relayed_joiner"),
        (Cuts(at(1), HERE, 7, ()), "unrequested_cuts"),
    ],
)
def test_a_rejection_names_its_reason_and_the_sender(message: Message, reason: str) -> None:
    process = member()
    process.hears(message)
    assert process.events(Rejected) == [Rejected(reason, at(1))]


def test_a_voter_answers_a_keeper() -> None:
    process = member()
    process.node.receive(LeaseQuery(at(1), HERE, 7, 3, LAN.lease), 1.0, None)
    assert [(to, grant.number) for to, grant in process.sent(LeaseGrant)] == [(at(1), 3)]


def test_a_joiner_that_leaves_is_told_that_it_was_admitted() -> None:
    assert answers(member(), Leaving(at(1), PEER.node_id, HERE, 6), "joiner") == [Admitted(at(0), HERE, 7)]


def test_a_joiner_that_answers_its_observer_is_admitted() -> None:
    process = founder()
    request = ObserveRequest(at(8), JOINER, view(process.node).cluster_id, 1)
    process.hears(request)
    process.hears(ProbeAck(at(8), JOINER.node_id, 0, None, 0, 0))
    process.hears(replace(REQUEST, sender=at(7)))
    run(process, 2.0)
    assert answers(process, request, "joiner", 2.0) == [Snapshot(at(0), view(process.node))]


@pytest.mark.parametrize("message", [forced_notice(), probe_of_peer(FORMER), probe_of_peer(ELSEWHERE)])
def test_a_member_that_leaves_begins_no_merge(message: Message) -> None:
    process = member_of(3) if message == probe_of_peer(FORMER) else member()
    process.node.leave(1.0)
    process.hears(message)
    assert process.node.joining_id is None


@pytest.mark.parametrize("recent", [False, True])
def test_a_seed_moves_to_a_cluster_that_looks_for_it_unless_that_is_recent(recent: bool) -> None:
    process = member()
    process.hears(Probe(at(5), ANY_NODE, 1, ELSEWHERE, 8, 0, 5, cluster_is_recent=recent))
    assert (process.node.joining_id is None) is recent


@pytest.mark.parametrize("failing", [0, 4])
def test_a_merge_goes_by_the_latest_probe_of_the_other_cluster(failing: int) -> None:
    process = member()
    snapshot = merging(process)
    assert process.node.joining_id is not None
    process.hears(Probe(at(4), process.node.joining_id, 1, ELSEWHERE, 8, 0, 5, failing))
    process.hears(replace(snapshot, sender=at(4)))
    run(process, 3.0)
    assert process.node.stats["merges_failed" if failing else "merges"] == 1


@pytest.mark.parametrize(("cluster_id", "asks"), [(FORMER, True), (ELSEWHERE, False)])
def test_a_member_that_returns_takes_only_replies_of_that_cluster(cluster_id: ClusterId, asks: bool) -> None:
    process = member_of(3)
    process.hears(probe_of_peer(FORMER))
    process.hears(JoinReply(at(1), JoinStatus.SAFE_TO_JOIN, cluster_id, 8, (at(1),), attempt=1))
    process.hears(Admitted(at(1), cluster_id, 9))
    run(process, 1.5)
    assert bool(process.sent(ObserveRequest)) is bool(process.sent(ConfigurationRequest)) is asks


def test_a_joiner_votes_for_a_candidate_with_a_lower_address() -> None:
    process = joining(8, 9, number=9, expected=2)
    (reply,) = answers(process, REQUEST, "candidate", 10.0)
    assert isinstance(reply, JoinReply)
    assert reply.status is JoinStatus.GRANTED


def test_an_evicted_process_does_not_check_its_link_to_a_stranger() -> None:
    process = evicted()
    process.hears(replace(probe_of_peer(ELSEWHERE), sender=at(8)), 0.0)
    process.hears(probe_of_peer(ELSEWHERE), 0.0)
    run(process, 0.2)
    assert {to for to, _ in process.sent(Probe)} == {at(1), at(2)}


def test_an_evicted_process_notifies_a_replaced_cluster_that_would_admit_it() -> None:
    process = member_of(3)
    decide(process, removal(view(process.node), 0), 0.0)
    run(process, 2.0, answered=True)
    for _ in range(2):
        process.hears(JoinReply(at(1), JoinStatus.SAFE_TO_JOIN, FORMER, 3, (at(1),), attempt=1), 2.0)
    assert process.node.stats["replies_of_replaced_clusters"] == 2
    assert [to for to, _ in process.sent(NewClusterForced)] == [at(1)]
    assert not process.events(Rejected)


@pytest.mark.parametrize("restarted", [False, True])
def test_a_decision_of_one_peer_leaves_only_a_restarted_member_in_doubt(restarted: bool) -> None:
    process = member_of(3) if restarted else member()
    decide(process, Cut.of())
    assert process.node.epoch is not None
    assert process.node.epoch.awaits_majority is restarted
    decide(process, removal(view(process.node), 0))
    assert view(process.node).version == 9
