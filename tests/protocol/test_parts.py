"""Which attempt to join a message belongs to, and what a new attempt knows."""

from typing import Any

import pytest

from rapid.overlay.cut import Cut
from rapid.protocol.messages import (
    Decided,
    JoinRequest,
    ObserveRequest,
    Probe,
)
from tests.protocol.fakes import named
from tests.protocol.harness import at, view
from tests.protocol.process import decide, removal
from tests.protocol.situations import (
    ELSEWHERE,
    HERE,
    OTHER,
    answers,
    evicted,
    joining,
    member,
    merging,
    run,
)


def test_a_joiner_asks_with_its_update_for_its_fixed_cluster() -> None:
    process = evicted(cluster_id=HERE)
    process.node.update(0.0, metadata={"role": "cache"})
    node_id = process.node.node_id
    run(process, 2.0, answered=True)
    request = process.sent(JoinRequest)[-1][1]
    assert (request.node_id, request.expected_cluster_id) == (node_id, HERE)
    assert process.node.member.metadata == {"role": "cache"}


@pytest.mark.parametrize("name", ["", "cache"])
def test_a_joiner_asks_a_stranger_that_probes_it_only_in_a_named_cluster(name: str) -> None:
    process = joining(cluster_name=name)
    process.hears(Probe(at(5), OTHER, 1, HERE, 7, 0, 3, cluster_name=name), 0.0)
    run(process, 0.0)
    assert (at(5) in dict(process.sent(JoinRequest))) is bool(name)


@pytest.mark.parametrize("options", [{}, {"merge": True}])
def test_a_member_moves_to_a_cluster_of_strangers_only_with_merge(options: dict[str, Any]) -> None:
    process = member(**options)
    process.hears(Probe(at(5), OTHER, 1, ELSEWHERE, 7, 0, 9))
    assert (process.node.joining_id is not None) is bool(options)


def test_a_member_with_a_fixed_cluster_does_not_follow_its_seed() -> None:
    process = member(cluster_id=HERE)
    process.hears(Probe(at(1), OTHER, 1, ELSEWHERE, 7, 0, 9))
    assert process.node.joining_id is None


def test_the_latest_requests_for_the_next_cluster_wait_until_the_member_is_there() -> None:
    process, late = member(), named(1)
    snapshot = merging(process)
    for _ in range(65):
        assert not answers(process, ObserveRequest(late.endpoint, late, ELSEWHERE, 8), "joiner")
    decide(process, Cut.of())
    process.hears(snapshot)
    cut = removal(view(process.node), 0)
    assert len(answers(process, Decided(at(1), HERE, 8, cut.digest, cut), "joiner")) == 64
