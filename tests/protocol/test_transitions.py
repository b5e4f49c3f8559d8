"""How a node goes from one state to the next."""

from dataclasses import replace
from typing import Any

import pytest

from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import ClusterId
from rapid.protocol.messages import (
    Decided,
    GossipBatch,
    JoinReply,
    JoinRequest,
    JoinStatus,
    Leaving,
    NewClusterForced,
    Probe,
    ProbeAck,
    Snapshot,
)
from rapid.protocol.outputs import (
    Evicted,
    ForceNewClusterRejected,
    Installed,
    Left,
    MergeFailed,
    OtherClusterFound,
    QuorumRestored,
)
from tests.protocol.harness import at, view
from tests.protocol.process import LAN, Process, decide, founder, member_of, removal, state_of
from tests.protocol.situations import (
    ELSEWHERE,
    HERE,
    OTHER,
    admit,
    answers,
    evicted,
    forced_notice,
    joining,
    member,
    merging,
    move,
    observed,
    run,
)


@pytest.mark.parametrize("options", [{}, {"expected": 2}, {"cluster_id": HERE}])
def test_the_only_seed_founds_a_cluster_unless_it_expects_others(options: dict[str, Any]) -> None:
    assert (joining(0, **options).node.epoch is None) is bool(options)


@pytest.mark.parametrize("rejoin", [False, True])
def test_an_eviction_names_the_view_without_the_member(rejoin: bool) -> None:
    assert evicted(rejoin=rejoin).events(Evicted) == [Evicted(str(HERE), 8, rejoining=rejoin)]


def test_a_joiner_that_has_asked_no_observer_leaves_at_once() -> None:
    process = joining()
    process.node.leave(0.0)
    assert process.events(Left) == [Left(agreed=True)]


def test_a_joiner_that_is_admitted_while_it_leaves_asks_for_its_removal() -> None:
    process = observed()
    process.node.leave(0.0)
    admit(process, 0.1)
    process.run(0.5)
    assert process.node.epoch.detector.leaving == [at(0)]


def test_a_member_that_leaves_ends_when_it_is_the_last_one() -> None:
    process = member(size=2)
    process.node.leave(0.0)
    decide(process, Cut.of([Removal(at(1), state_of(2, 1).member.node_id, left=True)]))
    assert process.events(Left) == [Left(agreed=True)]


def test_decisions_are_counted_by_how_they_were_reached() -> None:
    told, alone = member(), founder()
    for now in (1.0, 2.0):
        decide(told, Cut.of(), now)
        alone.node.update(now, metadata={"time": str(now)})
        run(alone, now + 0.9)
    assert (told.node.stats["learned_decisions"], alone.node.stats["fast_decisions"]) == (2, 2)
    assert [event.skipped for event in told.events(Installed)] == [0, 0, 0]


def test_only_answers_of_a_majority_restore_the_quorum_after_a_restart() -> None:
    process = member_of(3)
    decide(process, Cut.of())
    process.hears(GossipBatch(at(1), HERE, 8))
    run(process, 1.0)
    process.hears(GossipBatch(at(1), HERE, 8))  # it may have waited for this address since before the restart
    assert not process.events(QuorumRestored)
    assert not any(installed.confirmed for installed in process.events(Installed))
    process.hears(ProbeAck(at(1), view(process.node).member(at(1)).node_id, 1, HERE, 8, 0, 3))
    assert process.events(QuorumRestored) == [QuorumRestored(8)]


def test_a_member_moves_with_a_new_node_id_to_the_cluster_that_admits_it() -> None:
    process = member()
    snapshot = merging(process)
    process.node.update(0.0, metadata={"role": "cache"})
    move(process, snapshot)
    assert process.node.member == snapshot.configuration.member(at(0))
    assert process.node.wanted == replace(process.node.member, metadata={"role": "cache"})
    assert process.events(OtherClusterFound) == [OtherClusterFound(at(1), str(ELSEWHERE), 5, merging=True)]
    assert process.node.stats["merges"] == 1
    process.hears(Probe(at(1), OTHER, 1, HERE, 8, 0, 9))
    assert process.node.joining_id is None, "it does not return at once"


def test_a_member_moves_when_its_departure_is_decided_and_remembers_the_decision() -> None:
    process = member()
    process.hears(merging(process, forced=True))
    decide(process, Cut.of())
    run(process, 1.0)
    assert process.sent(Leaving)[-1][1].version == 8
    cut = removal(view(process.node), 0)
    decide(process, cut)
    decided, notice = answers(process, GossipBatch(at(2), HERE, 8), None)
    assert decided == Decided(at(0), HERE, 8, cut.digest, cut)
    assert isinstance(notice, NewClusterForced)


@pytest.mark.parametrize("admitted", [False, True])
def test_a_member_that_leaves_during_a_merge_tells_both_clusters(admitted: bool) -> None:
    process = member()
    snapshot = merging(process, forced=True)
    if admitted:
        process.hears(snapshot)
    process.node.leave(1.0)
    assert process.node.joining_id is None
    assert view(process.node).cluster_id == (ELSEWHERE if admitted else HERE)
    assert {leaving.cluster_id for _, leaving in process.sent(Leaving)} == {HERE if admitted else ELSEWHERE}
    process.run(1.5)
    assert process.node.epoch.detector.leaving == [at(0)]


def test_a_merge_fails_when_the_other_cluster_refuses() -> None:
    process = member()
    process.hears(forced_notice())
    process.hears(Probe(at(1), OTHER, 1, ELSEWHERE, 8, 0, 1))
    process.hears(JoinReply(at(1), JoinStatus.INCOMPATIBLE, None, 0, detail="other k", attempt=1))
    assert process.events(MergeFailed) == [MergeFailed(at(1), ELSEWHERE, f"{at(1)} refused: other k")]


@pytest.mark.parametrize(
    ("seeds", "options", "founds"),
    [
        ((0, 1), {}, True),
        ((1, 0), {}, False),
        ((1, 0), {"expected": 2}, True),
        ((0, 1), {"cluster_id": HERE}, False),
    ],
)
def test_the_first_seed_replaces_a_cluster_whose_voters_have_ended(
    seeds: tuple[int, ...], options: dict[str, Any], founds: bool
) -> None:
    process = member(*seeds, size=2, **options)
    run(process, 1.5, answered=True)
    assert process.node.stats["clusters_replaced"] == founds
    found = OtherClusterFound(at(0), str(view(process.node).cluster_id), 1, merging=True)
    assert process.events(OtherClusterFound) == ([found] if founds else [])


def test_the_pause_before_rejoining_grows_with_each_eviction() -> None:
    process = evicted()
    assert process.node.deadline() == pytest.approx(LAN.join_backoff, rel=0.5)
    run(process, 2.0, answered=True)
    mine = view(process.node)
    again = mine.of(HERE, 12, [*mine.members, process.node.member], LAN.k)
    process.node.force_new_cluster(2.0)
    process.hears(Snapshot(at(1), again), 2.0)
    assert process.events(Installed)[-1] == Installed(again, None, 3)
    assert process.events(ForceNewClusterRejected) == [
        ForceNewClusterRejected(f"{at(0)} has joined cluster {HERE} in the meantime")
    ]
    decide(process, removal(again, 0), 2.0)
    assert process.node.deadline() == pytest.approx(2.0 + 4 * LAN.join_backoff, abs=2 * LAN.join_backoff)


def position(process: Process, now: float) -> ProbeAck:
    """What it says of its cluster."""
    [ack] = answers(process, Probe(at(9), OTHER, 1, None, 0, 0), "a connection", now)
    assert isinstance(ack, ProbeAck)
    return ack


def test_a_founder_says_that_its_cluster_is_recent() -> None:
    ack = position(founder(), 0.0)
    assert ack.cluster_is_recent
    assert isinstance(ack.cluster_id, ClusterId)


def test_a_cluster_that_has_ended_is_replaced_only_after_the_lease_on_it() -> None:
    process = member(0, 1, size=2)
    process.node._context.lease.until = 3.0
    run(process, 2.9, answered=True)
    assert view(process.node).cluster_id == HERE
    process.node.wake(3.0)
    assert view(process.node).cluster_id != HERE


def test_a_member_that_leaves_does_not_replace_a_cluster_that_has_ended() -> None:
    process = member(0, 1, size=2)
    process.node.leave(0.0)
    run(process, 1.5, answered=True)
    assert view(process.node).cluster_id == HERE


@pytest.mark.parametrize("resets", [True, False])
def test_only_an_epoch_reset_discards_the_verdicts_on_subjects(resets: bool) -> None:
    versions = set[int]()
    process = member(size=5, alerted=lambda configuration, _: versions.add(configuration.version))
    run(process, 20.0)
    decide(process, Cut.of() if resets else removal(view(process.node), 4), 20.0)
    run(process, 20.6)
    assert versions == ({7} if resets else {7, 8})


def test_an_operators_question_goes_on_in_the_next_view() -> None:
    process = member(size=5)
    process.node.force_new_cluster(0.0)
    decide(process, Cut.of(), 0.0)
    run(process, 3.0)
    assert (view(process.node).version, view(process.node).size) == (9, 1)


def test_an_evicted_first_seed_founds_no_cluster_while_most_former_voters_may_live() -> None:
    process = evicted(0, 1)
    run(process, 10.0, answered=True)
    assert process.sent(JoinRequest)[-1][1].node_id == process.node.node_id
    assert process.node.epoch is None
