"""What a node answers in each state, on the connection of the question or at its sender's address."""

from dataclasses import replace

import pytest

from rapid.protocol.context import ANY_NODE
from rapid.protocol.messages import (
    PROTOCOL_VERSION,
    ConfigurationRequest,
    GossipBatch,
    JoinCause,
    JoinReply,
    JoinRequest,
    JoinStatus,
    NewClusterForced,
    Probe,
    ProbeAck,
    Snapshot,
)
from rapid.protocol.outputs import (
    JoinFailed,
    Rejected,
)
from tests.protocol.harness import at, view
from tests.protocol.process import LAN, Process, founder, member_of
from tests.protocol.situations import (
    ELSEWHERE,
    FORMER,
    HERE,
    OTHER,
    answers,
    joining,
    member,
    merging,
    run,
)

pytestmark = pytest.mark.parametrize("token", [None, "a connection"])
REQUEST = JoinRequest(at(8), OTHER, PROTOCOL_VERSION, LAN.k, LAN.h, LAN.l, attempt=4)


def test_a_merging_member_answers_the_other_cluster_as_a_joiner(token: str | None) -> None:
    process = member()
    merging(process)
    node_id = process.node.joining_id
    assert node_id is not None
    assert answers(process, Probe(at(4), node_id, 5, ELSEWHERE, 8, 0, 5), token) == [
        ProbeAck(at(0), node_id, 5, None, 0, 0)
    ]


def test_a_seed_asks_the_member_that_looks_for_it(token: str | None) -> None:
    process = joining(1, 0)
    assert answers(process, Probe(at(5), ANY_NODE, 5, HERE, 7, 0, 3), token) == [
        ProbeAck(at(0), process.node.node_id, 5, None, 0, 0)
    ]
    run(process, 1.0)
    assert at(5) in dict(process.sent(JoinRequest))


def test_a_joiner_with_another_cluster_name_is_told_so(token: str | None) -> None:
    process = founder(cluster_name="cache")
    detail = "its cluster name is '', this cluster's is 'cache'"
    reply = JoinReply(
        at(0), JoinStatus.INCOMPATIBLE, None, 0, (), detail, process.node.node_id, 4, cluster_name="cache"
    )
    reply.cause = JoinCause.OTHER
    for count in (1, 2):
        assert answers(process, REQUEST, token) == [reply]
        assert process.node.stats["joins_rejected"] == count
    assert process.events(Rejected) == [Rejected("other_cluster_name", at(8))] * 2


def test_a_joiner_gives_up_when_its_seed_has_another_cluster_name(token: str | None) -> None:
    process = joining(cluster_name="cache")
    assert not answers(process, JoinReply(at(1), JoinStatus.INCOMPATIBLE, None, 0, attempt=1), token)
    assert process.events(JoinFailed)


def test_a_member_tells_a_joiner_its_observers(token: str | None) -> None:
    (reply,) = answers(member(), replace(REQUEST, node_id=Process(8).node.node_id), token)
    assert isinstance(reply, JoinReply)
    assert reply.status is JoinStatus.SAFE_TO_JOIN


def test_a_member_of_an_ended_cluster_says_so_to_a_joiner(token: str | None) -> None:
    process = member(size=2)
    run(process, 1.5, answered=True)
    detail = "most voters of its cluster have ended"
    reply = JoinReply(at(0), JoinStatus.NOT_A_MEMBER, HERE, 0, (), detail, process.node.node_id, 4)
    reply.cause = JoinCause.OTHER
    assert answers(process, REQUEST, token, 1.5) == [reply]
    assert answers(process, replace(REQUEST, sender_is_candidate=True), token, 1.5) == [
        replace(reply, status=JoinStatus.GRANTED)
    ]


def test_only_a_process_with_a_view_sends_it(token: str | None) -> None:
    inside, outside, request = member(), joining(), ConfigurationRequest(at(8), HERE, None, OTHER)
    assert answers(inside, request, token) == [Snapshot(at(0), view(inside.node))]
    assert not answers(outside, request, token)
    assert outside.events(Rejected) == [Rejected("request_for_other_cluster", at(8))]


@pytest.mark.parametrize("lost", [False, True])
def test_a_replaced_cluster_is_told_of_its_end_unless_only_it_has_a_quorum(
    token: str | None, lost: bool
) -> None:
    process = member_of(3)
    told = answers(process, Probe(at(1), OTHER, 5, FORMER, 3, 0, 3, quorum_lost=lost), token)
    assert any(isinstance(message, NewClusterForced) for message in told) is lost
    assert [to for to, _ in process.sent(JoinRequest)] == ([] if lost else [at(1)])


def test_late_gossip_of_a_former_member_is_only_counted(token: str | None) -> None:
    process = member()
    for count in (1, 2):
        assert not answers(process, GossipBatch(at(8), HERE, 6), token)
        assert process.node.stats["late_gossip"] == count


def test_a_member_that_has_lapsed_answers_with_its_claim(token: str | None) -> None:
    process = member(witness_wait=10.0)
    process.node._context.witness._is_cleared = True
    (ack,) = answers(process, Probe(at(5), ANY_NODE, 5, None, 0, 0), token)
    assert (ack.sender_is_cleared, ack.sender_has_claim) == (False, True)
