"""Cuts that release seats, so that a departing voter does not leave the quorum to dead ones."""

from dataclasses import replace

import pytest

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.overlay.agreed_values import Value
from rapid.overlay.amendments import has_departing_voter, with_quorum, with_voter
from rapid.overlay.cut import Cut, Removal
from tests.protocol.clusters.test_seats import cluster, voter, without

A, B, C, D = map(voter, range(4))
WORKER = voter(5, votes=False)


def leaves(*members):
    return without(*members, left=True)


@pytest.mark.parametrize(
    ("cut", "departs"),
    [
        (leaves(A), True),
        (Cut.of(updated=[replace(A, votes=False)]), True),
        (without(A), False),
        (leaves(WORKER), False),
        (leaves(C), False),
        (Cut.of(updated=[replace(A, metadata={"a": "b"}), replace(WORKER, metadata={"a": "b"})]), False),
    ],
)
def test_a_voter_departs_by_leaving_or_by_giving_up_its_vote(cut, departs):
    assert has_departing_voter(cluster(A, B, WORKER, seats=[C]), cut) is departs


@pytest.mark.parametrize(
    ("before", "cut", "amended"),
    [
        (cluster(A, B, seats=[C]), leaves(A), leaves(A, C)),
        (cluster(A, WORKER, seats=[B, C]), leaves(A), leaves(A, B, C)),
        (cluster(A, B, seats=[C]), without(A, left=True, joined=[D]), None),
        (cluster(A, B, C), leaves(A), None),
        (cluster(A, B, seats=[C]), without(A), None),
        (cluster(A, B, seats=[C]), leaves(A, B), None),
        (cluster(A, B, C), Cut.of((*leaves(A).removed, *without(B).removed)), without(B)),
    ],
    ids=["one seat", "two seats", "a successor", "no seat", "a failure", "all leave", "a new seat"],
)
def test_a_departure_releases_seats_until_the_live_voters_are_a_majority(before, cut, amended):
    assert with_quorum(before, cut) == (amended or cut)


def test_the_release_keeps_the_other_changes_of_the_cut():
    rest = [WORKER], [replace(A, votes=False)], [Value("a", 1, b"1")]
    amended = with_quorum(cluster(A, B, seats=[C]), Cut.of((), *rest))
    assert amended == Cut.of(leaves(C).removed, *rest)


def test_a_released_seat_is_no_voter_and_no_member_is_lost():
    after = cluster(A, B, WORKER, seats=[C]).apply(leaves(C))
    assert (after.size, after.voter_count, after.seats) == (3, 2, ())


@pytest.mark.parametrize(
    ("cut", "alert", "applies"),
    [
        (leaves(C), (C, Status.LEAVING), True),
        (without(C), (C, Status.DOWN), False),
        (
            Cut.of([Removal(C.endpoint, D.node_id, True)]),
            (replace(C, node_id=D.node_id), Status.LEAVING),
            False,
        ),
    ],
    ids=["a release", "a second failure", "another process"],
)
def test_only_a_release_removes_a_seat(cut, alert, applies):
    view = cluster(A, B, seats=[C])
    assert (view.problem(cut) is None) is applies
    assert (CutDetector(view, 9, 3).problem(Alert(A.endpoint, *alert, 1)) is None) is applies


@pytest.mark.parametrize("successor", ["stays", "joins"])
def test_the_promotion_of_a_successor_keeps_the_other_changes_of_the_cut(successor):
    changed, writes = replace(WORKER, metadata={"a": "b"}), [Value("a", 1, b"1")]
    before, field = (cluster(A, WORKER), "updated") if successor == "stays" else (cluster(A), "joined")
    cut = Cut.of(leaves(A).removed, writes=writes, **{field: [changed]})
    assert with_voter(before, cut) == Cut.of(
        cut.removed, writes=writes, **{field: [replace(changed, votes=True)]}
    )


def test_seats_vote_after_the_members_and_only_failed_voters_count_as_failed():
    view = cluster(A, WORKER, seats=[B, C])
    assert [view.voter_index(one.endpoint) for one in (A, B, C, D, WORKER)] == [0, 1, 2, None, None]
    assert [view.votes(one.endpoint) for one in (C, D)] == [True, False]
    assert [view.voters_failed(cut.removed) for cut in (without(A), leaves(A), without(WORKER))] == [1, 0, 0]


def test_a_process_takes_part_as_a_member_or_on_its_seat_and_its_successor_does_not():
    view, successor = cluster(A, seats=[B]), replace(A, node_id=D.node_id)
    assert [view.takes_part(one) for one in (A, B, C, successor)] == [True, True, False, False]
    assert cluster(A, B).absent_from(view) == [B.endpoint]


def test_a_silent_heir_is_replaced_in_the_proposal():
    second = voter(6, votes=False)
    detector = CutDetector(cluster(A, WORKER, second), 9, 3)
    detector.add(Alert(None, A, Status.LEAVING, 2**10 - 1))
    for silent, heir in [(WORKER, second), (second, WORKER)]:
        detector.pass_over({silent.endpoint})
        assert detector.propose_step().updated == (replace(heir, votes=True),)
