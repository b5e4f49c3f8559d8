"""Which of two clusters ranks higher, and which members may move there."""

from itertools import permutations, product

import pytest

from rapid.overlay.member import ClusterId
from rapid.protocol.messages import ProbeAck
from rapid.protocol.options import NodeOptions
from rapid.protocol.ranking import ClusterSummary, may_move, outranks
from tests.protocol.harness import at
from tests.protocol.situations import OTHER

LOW, HIGH = ClusterId(b"a" * 16), ClusterId(b"z" * 16)


@pytest.mark.parametrize(
    ("winner", "loser", "succeeds"),
    [
        (ClusterSummary(HIGH, 1, recent=True), ClusterSummary(LOW, 9, quorum_lost=True), False),
        (ClusterSummary(HIGH, 1, recent=True), ClusterSummary(LOW, 9), True),
        (ClusterSummary(HIGH, 1), ClusterSummary(LOW, 9, recent=True), None),
        (ClusterSummary(HIGH, 3), ClusterSummary(LOW, 4, failing=2), None),
        (ClusterSummary(LOW, 3), ClusterSummary(HIGH, 4, failing=1), None),
        (ClusterSummary(LOW, 1, failing=5), ClusterSummary(HIGH, 1, failing=1), None),
        (ClusterSummary(HIGH, 1), ClusterSummary(LOW, 1, failing=1), None),
    ],
    ids=["quorum", "successor", "older", "living", "id", "none living", "one living"],
)
def test_each_criterion_outweighs_all_later_ones(winner, loser, succeeds):
    assert outranks(winner, loser, succeeds)
    assert not outranks(loser, winner, None if succeeds is None else not succeeds)


def test_exactly_one_of_two_clusters_ranks_higher():
    kinds = list(product((1, 2, 3), (0, 1), (False, True), (False, True)))
    for one, other in product(kinds, kinds):
        pair = ClusterSummary(LOW, *one), ClusterSummary(HIGH, *other)
        assert sum(outranks(*order, None) for order in permutations(pair)) == 1
    assert not outranks(pair[0], pair[0], None)


def test_a_summary_is_read_from_a_probe():
    ack = ProbeAck(at(1), OTHER, 1, LOW, 7, 0, 5, 2, True, True)
    assert ClusterSummary.of(ack) == ClusterSummary(LOW, 5, 2, quorum_lost=True, recent=True)


@pytest.mark.parametrize(
    ("options", "facts", "moves"),
    [
        ({}, {}, False),
        ({}, {"settled": False}, True),
        ({}, {"size": 1}, True),
        ({"merge": True}, {}, True),
        ({"cluster_name": "jobs"}, {}, True),
        ({"cluster_name": "jobs", "merge": False}, {}, False),
        ({"merge": False}, {"size": 1}, True),
        ({"cluster_id": LOW, "cluster_name": "jobs"}, {"size": 1}, False),
        ({"cluster_id": LOW}, {"succeeds": True}, True),
        ({}, {"succeeds": False}, True),
        ({"rejoin": False, "merge": True}, {"succeeds": True}, False),
        ({"cluster_name": "jobs"}, {"remembers": True}, True),
        ({"cluster_name": "jobs"}, {"lost": True}, True),
        ({"cluster_name": "jobs"}, {"remembers": True, "lost": True}, False),
        ({"merge": True}, {"remembers": True, "lost": True}, True),
    ],
)
def test_who_may_move(options, facts, moves):
    mine = ClusterSummary(HIGH, facts.get("size", 2), quorum_lost=facts.get("lost", False))
    settled, remembers = facts.get("settled", True), facts.get("remembers", False)
    succeeds = facts.get("succeeds")
    assert may_move(NodeOptions(**options), mine, succeeds, settled=settled, remembers=remembers) is moves
