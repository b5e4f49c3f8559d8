"""Who hears of what: the audience of gossip, of decisions, and of a member's wishes."""

from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.protocol.epoch.audience import (
    FANOUT,
    NOTIFIED_BY_VOTERS,
    VOTERS_ONLY,
    VOTERS_TOLD,
    announced,
    asked,
    gossip_neighbours,
    handing_over,
    longest_pause,
    notified,
    rotated,
)
from rapid.settings import Settings
from tests.protocol.harness import at
from tests.support.node_ids import id_of

MESH = 21
"""Up to so many voters gossip with all others."""


def members(size: int, voters: int | None = None) -> Configuration:
    """The first ``voters`` vote."""
    voting = size if voters is None else voters
    each = [Member(at(number), id_of(number), votes=number < voting) for number in range(size)]
    return Configuration.of(ClusterId(b"c" * 16), 1, each, 10)


def removal(view: Configuration, number: int, *, left: bool = False) -> Removal:
    member = view.member(at(number))
    assert member is not None
    return Removal(member.endpoint, member.node_id, left)


# -- gossip


@pytest.mark.parametrize(("size", "voters"), [(MESH, MESH), (60, MESH)])
def test_few_voters_gossip_with_all_others(size: int, voters: int) -> None:
    view = members(size, voters)
    assert gossip_neighbours(view, at(0), MESH) == (view.voters, None)


def test_many_voters_gossip_with_some_of_their_subjects() -> None:
    every, some = members(MESH + 1), members(60, MESH + 1)
    assert gossip_neighbours(every, at(0), MESH) == (every.subjects(at(0)), FANOUT)
    assert gossip_neighbours(some, at(0), MESH) == (some.voting_subjects(at(0)), FANOUT)


def test_a_member_without_a_vote_reports_to_a_few_voters() -> None:
    view = members(60, 20)
    told, most = gossip_neighbours(view, at(59), MESH)
    assert (set(told), most) == (set(view.voters), VOTERS_TOLD)


def test_members_without_a_vote_share_the_voters_among_them() -> None:
    view = members(2000, 20)
    first = Counter(rotated(view.voters, at(number))[0] for number in range(20, 2000))
    assert set(first) == set(view.voters)
    assert max(first.values()) < 2 * min(first.values())


def test_nobody_is_its_own_neighbour() -> None:
    view = members(5)
    assert set(rotated(view.voters, at(2))) == set(view.voters) - {at(2)}
    assert rotated([], at(2)) == []


# -- decisions


def test_a_voter_announces_a_decision_to_a_few_neighbours() -> None:
    few, many = [at(number) for number in range(1, FANOUT + 1)], [at(number) for number in range(1, 21)]
    assert announced(few, at(0)) == few
    chosen = announced(many, at(0))
    assert len(chosen) == FANOUT
    assert set(chosen) <= set(many)


def whom_voters_notify(view: Configuration, cut: Cut) -> Counter[Endpoint]:
    """How many voters notify each member of this cut."""
    gone = {removal.endpoint for removal in cut.removed}
    return Counter(told for voter in view.voters if voter not in gone for told in notified(view, cut, voter))


def test_where_all_vote_nobody_has_to_be_notified_of_a_failure() -> None:
    view = members(8)
    assert not whom_voters_notify(view, Cut.of([removal(view, 3)]))


def test_two_voters_notify_a_member_that_leaves() -> None:
    view = members(8, 5)
    assert whom_voters_notify(view, Cut.of([removal(view, 3, left=True)]))[at(3)] == 2


def test_one_voter_notifies_each_member_without_a_vote() -> None:
    view = members(30, 4)
    cut = Cut.of([removal(view, 1), removal(view, 20), removal(view, 25, left=True)])
    once = {at(number): 1 for number in range(4, 30) if number != 20}
    assert whom_voters_notify(view, cut) == {**once, at(25): 2}
    assert notified(view, cut, at(1)) == [], "who fails notifies nobody"
    assert notified(view, cut, at(9)) == [], "nor does a member without a vote"


def test_the_voters_notify_the_others_when_all_of_them_go() -> None:
    view = members(6, 2)
    cut = Cut.of([removal(view, 0, left=True), removal(view, 1, left=True)])
    told = {endpoint for voter in view.voters for endpoint in notified(view, cut, voter)}
    assert {at(number) for number in range(2, 6)} <= told


def large(size: int) -> Configuration:
    """Three vote."""
    each = [Member(at(number), NodeId.draw(Random(number)), votes=number < 3) for number in range(size)]
    return Configuration.of(ClusterId(b"c" * 16), 1, each, 10)


def test_in_a_large_cluster_each_member_notifies_some_of_its_subjects() -> None:
    view = large(NOTIFIED_BY_VOTERS + 1)
    cut = Cut.of([removal(view, 20), removal(view, 25, left=True)])
    told = {me: notified(view, cut, me) for me in view.endpoints if me not in (at(20), at(25))}
    for me, others in told.items():
        subjects = set(view.subjects(me)) - {at(20), *view.voters}
        assert set(others) <= subjects
        assert (at(25) in others) == (at(25) in subjects)
        assert len(set(others) - {at(25)}) == min(len(subjects - {at(25)}), 10 if view.votes(me) else FANOUT)
    assert set().union(*told.values()) == set(view.endpoints) - {at(20), *view.voters}


def test_only_voters_notify_in_a_smaller_cluster() -> None:
    assert notified(large(NOTIFIED_BY_VOTERS), Cut.of(), at(9)) == []


# -- wishes


def test_a_member_asks_its_observers_each_once() -> None:
    view = members(8)
    assert list(asked(view, at(3))) == list(dict.fromkeys(view.observers(at(3))))


def test_where_few_vote_a_member_asks_some_voters_and_others_each_time() -> None:
    view = members(40, 12)
    groups = [list(asked(view, at(30), attempt)) for attempt in range(3)]
    assert [len(group) for group in groups] == [VOTERS_TOLD] * 3
    assert {endpoint for group in groups for endpoint in group} == set(view.voters)
    assert set(groups[0]).isdisjoint(groups[1])


def test_a_member_that_no_voter_answers_asks_its_observers_too() -> None:
    view = members(40, 3)
    assert set(asked(view, at(30), VOTERS_ONLY - 1)) == set(view.voters)
    assert set(asked(view, at(30), VOTERS_ONLY)) == {*view.voters, *view.observers(at(30))}


def test_the_only_member_asks_nobody() -> None:
    assert list(asked(members(1), at(0))) == []


@pytest.mark.parametrize(
    ("size", "voters", "seconds"), [(3, 3, 4.0), (30, 3, 20.0), (100, 1, 120.0), (40, 1, 80.0)]
)
def test_the_longest_pause_gives_each_voter_one_message_per_interval(size, voters, seconds) -> None:
    settings = Settings.lan(probe_interval=2.0, quorum_timeout=12.0)
    assert longest_pause(members(size, voters), settings) == seconds


def test_the_last_voters_and_their_heir_tell_each_other_of_the_decision():
    view = members(4, 2)
    leaves = [removal(view, number, left=True) for number in (0, 1)]
    heir = [replace(view.member(at(2)), votes=True)]
    told = [sorted(handing_over(view, Cut.of(leaves, updated=heir), at(me))) for me in range(4)]
    assert told == [[at(2)], [at(2)], [at(0), at(1)], []]
    assert not handing_over(view, Cut.of(leaves[:1], updated=heir), at(0)), "a voter stays"
