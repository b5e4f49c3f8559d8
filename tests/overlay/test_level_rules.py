"""A view never mixes a feature with a member whose protocol level lacks it."""

from dataclasses import replace

import pytest

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.overlay.agreed_values import DELETION, AgreedValues, Value
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.levels import level_conflict
from rapid.overlay.member import PACKED_OFFERS
from tests.protocol.clusters.test_seats import HERE, cluster, voter

A, B = voter(0), voter(1)
VALUE, DELETE = Value("a", 1, b"1"), Value("a", 2, b"", DELETION)
PACKED = replace(B, metadata={PACKED_OFFERS: "offers"})
ALL = (1 << 10) - 1


def with_value(*members, seats=()):
    return Configuration.of(HERE, 7, members, 10, AgreedValues([VALUE]), tuple(seats))


@pytest.mark.parametrize(
    ("view", "needed", "feature"),
    [
        (cluster(A, replace(B, votes=False)), 2, "members that do not vote"),
        (with_value(A, B), 3, "schedules or placement plans"),
        (cluster(A, PACKED), 4, "very many"),
    ],
)
def test_a_joiner_is_refused_with_the_feature_and_the_level_that_it_lacks(view, needed, feature):
    assert level_conflict(view, voter(2, needed)) is None
    conflict = level_conflict(view, voter(2, needed - 1))
    assert all(
        words in conflict for words in (f"speaks level {needed - 1}", feature, f"needs level {needed}")
    )


def test_any_level_joins_a_cluster_without_such_features_and_an_upgraded_voter_returns_to_its_seat():
    assert level_conflict(cluster(A, voter(1, 1)), voter(2, 1)) is None
    assert level_conflict(with_value(A, B, seats=[voter(2, 2)]), voter(2, 2)) is None


def test_a_non_voter_joins_only_members_that_know_non_voters():
    assert "needs level 2" in level_conflict(cluster(voter(0, 1)), voter(2, votes=False))
    assert level_conflict(cluster(voter(0, 2)), voter(2, votes=False)) is None


@pytest.mark.parametrize(
    ("view", "change", "needed"),
    [
        (cluster(A, B), replace(B, votes=False), 2),
        (cluster(A, B), VALUE, 3),
        (with_value(A, B), None, 3),
        (cluster(A, B), PACKED, 4),
        (cluster(A, PACKED), None, 4),
    ],
)
def test_a_cut_leaves_out_the_joiners_that_could_not_read_its_view(view, change, needed):
    detector, fits = CutDetector(view, 9, 3), voter(3, needed)
    for joiner in (voter(2, needed - 1), fits):
        detector.add(Alert(None, joiner, Status.UP, ALL))
    if isinstance(change, Value):
        detector.add_write(change)
    elif change is not None:
        detector.add(Alert(None, change, Status.UPDATED, ALL))
    assert detector.propose().joined == (fits,)


def test_a_cut_admits_older_joiners_otherwise():
    detector = CutDetector(cluster(A, B), 9, 3)
    detector.add(Alert(None, voter(2, 1), Status.UP, ALL))
    assert detector.propose() == Cut.of((), [voter(2, 1)])


@pytest.mark.parametrize(
    ("view", "write", "problem"),
    [
        (cluster(A, voter(1, 3)), VALUE, None),
        (cluster(A, voter(1, 2)), VALUE, "no agreed values"),
        (with_value(A, B), VALUE, "does not follow"),
        (with_value(A, B), DELETE, None),
        (with_value(A, voter(1, 3)), DELETE, "deletes no values"),
        (with_value(A, seats=[voter(1, 3)]), DELETE, "deletes no values"),
    ],
)
def test_a_write_needs_the_level_of_all_members_and_a_deletion_that_of_the_seats_too(view, write, problem):
    found, of_cut = view.write_problem(write), view.problem(Cut.of(writes=[write]))
    assert (found, of_cut) == (None, None) if problem is None else problem in found and of_cut


@pytest.mark.parametrize("level", [2, 3])
def test_a_cut_with_an_older_joiner_does_not_apply_to_values(level):
    assert (with_value(A).problem(Cut.of((), [voter(1, level)])) is None) is (level == 3)
