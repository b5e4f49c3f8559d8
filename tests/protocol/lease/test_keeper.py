"""Whom the keeper of leases asks, and what it answers (docs/internals/ownership.md)."""

from collections.abc import Iterable
from dataclasses import replace
from math import inf

import pytest

from rapid.consensus.quorum import classic_quorum
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.lease.drift import at_least_there
from rapid.protocol.lease.keeper import (
    ASK_AGAIN_AFTER,
    FRESH,
    LONGEST_ROUND,
    SPARE,
    WINDOW,
    LeaseKeeper,
    Sends,
)
from rapid.protocol.messages import Lease, LeaseGrant, LeaseQuery
from tests.protocol.fakes import CLUSTER, named

T = 2.0
PAUSE = ASK_AGAIN_AFTER * T


class Kept:
    """The keeper of a cluster: by default its third voter."""

    def __init__(self, voters: int = 9, others: int = 0, at: int = 2) -> None:
        members = [replace(named(number), votes=number < voters) for number in range(voters + others)]
        self.view = Configuration.of(CLUSTER, 7, members, 3)
        self.me = self.view.voters[at]
        self.keeper = LeaseKeeper(self.me, self.view, T, number=100)
        self.one, self.other = self.view.voters[:2]

    def grant(
        self,
        *members: Endpoint,
        number: int,
        now: float,
        granted: bool = True,
        released: bool = True,
        former: float = 0.0,
    ) -> Sends:
        """These members answer a query."""
        sends: Sends = []
        for member in members:
            grant = LeaseGrant(member, CLUSTER, 7, number, granted, released, former)
            sends += self.keeper.on_granted(grant, now)
        return sends

    def settled(self) -> None:
        """All members have released, and one has a lease."""
        self.keeper.request(self.one, 1, 0.0)
        self.grant(*self.view.endpoints, number=101, now=0.0)
        assert self.keeper.settled


def asked(sends: Sends) -> list[Endpoint]:
    return [to for to, message in sends if isinstance(message, LeaseQuery)]


def leases(sends: Iterable[tuple[Endpoint, LeaseQuery | Lease]]) -> dict[Endpoint, Lease]:
    return {to: message for to, message in sends if isinstance(message, Lease)}


def test_at_first_all_members_are_asked_what_they_have_released() -> None:
    kept = Kept(5, 4)
    assert kept.keeper.due == inf
    sends = kept.keeper.request(kept.one, 1, 3.0)
    assert sorted(asked(sends)) == sorted(kept.view.endpoints)
    assert all(message == LeaseQuery(kept.me, CLUSTER, 7, 101, T) for _, message in sends)
    assert kept.keeper.due == 3.0 + PAUSE


def test_later_a_majority_and_a_spare_voter_are_asked_from_this_member_on() -> None:
    kept = Kept()
    kept.settled()
    sends = kept.keeper.request(kept.one, 2, 1.0)
    first = classic_quorum(9) + SPARE
    voters = [*kept.view.voters[2:], *kept.view.voters[:2]]
    assert asked(sends) == voters[:first]
    assert kept.keeper.wake(1.0 + PAUSE) == [(voter, sends[0][1]) for voter in voters[first:]]
    assert kept.keeper.due == inf
    assert asked(kept.keeper.request(kept.one, 3, 1.0 + LONGEST_ROUND * T)) == [], "the round goes on"
    assert len(asked(kept.keeper.request(kept.one, 3, 2.0))) == first
    kept.grant(*voters[:5], number=103, now=2.0)
    assert kept.keeper.wake(2.0 + PAUSE) == [], "nobody waits for the others"


@pytest.mark.parametrize(("voters", "first"), [(3, 2), (4, 3), (5, 4)])
def test_a_voter_that_has_missed_a_round_is_asked_last(voters: int, first: int) -> None:
    kept = Kept(voters)
    kept.settled()
    *_, silent = chosen = asked(kept.keeper.request(kept.one, 2, 1.0))
    assert len(chosen) == first
    kept.grant(*(one for one in kept.view.voters if one != silent), number=102, now=1.0)
    assert silent not in asked(kept.keeper.request(kept.one, 3, 2.0))


def test_a_lease_needs_a_majority_that_answers_this_question() -> None:
    kept = Kept(5, 1)
    kept.keeper.request(kept.one, 1, 0.0)
    *voters, last = kept.view.voters[2:]
    outsider = next(member.endpoint for member in kept.view.members if not member.votes)
    assert not leases(kept.grant(*voters, number=101, now=0.0))
    assert not leases(kept.grant(last, number=101, now=0.0, granted=False))
    assert not leases(kept.grant(last, number=100, now=0.0))
    assert not leases(kept.grant(outsider, voters[0], number=101, now=0.0))
    [(to, lease)] = leases(kept.grant(last, number=101, now=0.0)).items()
    assert (to, lease) == (
        kept.one,
        Lease(kept.me, CLUSTER, 7, 1, 0.0, version_is_settled=False, version_is_installed=False),
    )


def test_the_first_voter_asks_itself_first_as_well() -> None:
    kept = Kept(at=0)
    kept.settled()
    assert asked(kept.keeper.request(kept.one, 2, 1.0))[0] == kept.me == kept.view.voters[0]


def test_nobody_gets_a_lease_before_a_majority_has_answered() -> None:
    kept = Kept()
    for number, member in enumerate((kept.one, kept.other, kept.one)):
        assert not leases(kept.keeper.request(member, 1 + number, 0.0))


def test_the_grants_also_answer_requests_that_come_soon_after() -> None:
    kept = Kept()
    kept.settled()
    late = FRESH * T
    assert leases(kept.keeper.request(kept.other, 5, 0.2))[kept.other].age == 0.2
    assert leases(kept.keeper.request(kept.other, 6, late))[kept.other].age == late
    assert asked(kept.keeper.request(kept.other, 7, late + 0.01)), "they are too old"
    assert not leases(kept.keeper.request(kept.one, 8, late + 0.02)), "it waits for the new ones"
    answers = leases(kept.grant(*kept.view.voters[:5], number=102, now=late + 0.03))
    assert {to: round(lease.age, 3) for to, lease in answers.items()} == {kept.other: 0.0, kept.one: 0.01}


def test_those_that_have_not_answered_are_asked_again_after_longer_and_longer_pauses() -> None:
    """They may have learned of the version after the question."""
    kept = Kept(5)
    kept.keeper.request(kept.one, 1, 0.0)
    silent = kept.view.voters[4]
    kept.grant(*kept.view.voters[:4], number=101, now=0.0)
    now = PAUSE
    for pause in (2 * PAUSE, 4 * PAUSE, 8 * PAUSE):
        assert asked(kept.keeper.wake(now)) == [silent]
        assert kept.keeper.due == pytest.approx(now + pause)
        now = kept.keeper.due
    assert asked(kept.keeper.request(silent, 9, 0.1)) == [], "its answer may be on its way"
    kept.grant(silent, number=101, now=0.1, released=False)
    assert asked(kept.keeper.request(silent, 10, 0.2)) == [], "it says by itself when it has released"
    assert asked(kept.keeper.request(kept.one, 11, 0.2)) == []


def test_members_that_still_work_are_notified_when_all_have_the_version() -> None:
    kept = Kept(5)
    last = kept.view.voters[4]
    kept.keeper.request(kept.one, 1, 0.0)
    kept.keeper.request(kept.other, 2, 0.0)
    kept.grant(kept.one, number=101, now=0.0, released=False)
    sends = kept.grant(kept.other, *kept.view.voters[2:4], number=101, now=0.0)
    assert not any(lease.version_is_installed for lease in leases(sends).values())
    sends = kept.keeper.request(last, 3, 0.1)
    assert leases(sends).keys() == {kept.one, last}
    assert all(
        lease.version_is_installed and not lease.version_is_settled for lease in leases(sends).values()
    )


def test_a_version_is_settled_when_the_leases_of_former_members_have_ended() -> None:
    kept = Kept(5)
    kept.keeper.request(kept.one, 1, 0.0)
    kept.grant(*kept.view.voters, number=101, now=0.0, former=0.5)
    ends = at_least_there(0.5)
    assert kept.keeper.due == min(PAUSE, ends)
    assert not leases(kept.keeper.wake(PAUSE))
    assert kept.keeper.due == ends
    assert leases(kept.keeper.wake(ends))[kept.one].version_is_settled
    assert kept.keeper.wake(ends + 1.0) == [], "once"


@pytest.mark.parametrize(
    ("last", "ends"), [(0.0, 0.5), (0.7, 0.7), (9.0, at_least_there(1.0)), (None, at_least_there(1.0))]
)
def test_the_latest_recall_shortens_that_wait_if_all_members_report_one(last, ends) -> None:
    kept = Kept(3)
    kept.keeper.request(kept.one, 1, 0.0)
    for member, recalled in zip(kept.view.voters, (0.2, 0.5, last), strict=True):
        kept.keeper.on_granted(LeaseGrant(member, CLUSTER, 7, 101, True, True, 1.0, 0, recalled), 0.0)
    kept.keeper.wake(ends - 0.01)
    assert (kept.keeper.settled, kept.keeper.due) == (False, ends)
    assert leases(kept.keeper.wake(ends))[kept.one].version_is_settled


def test_an_answer_to_the_keeper_may_contain_a_request() -> None:
    kept = Kept(5)
    kept.settled()
    kept.keeper.request(kept.one, 2, 1.0)
    sends: Sends = []
    for number, voter in enumerate(kept.view.voters):
        sends += kept.keeper.on_granted(LeaseGrant(voter, CLUSTER, 7, 102, True, True, 0.0, 50 + number), 1.1)
    answers = leases(sends)
    assert answers.keys() == set(kept.view.voters)
    assert {to: lease.number for to, lease in answers.items() if to != kept.one} == {
        voter: 50 + number for number, voter in enumerate(kept.view.voters) if voter != kept.one
    }


def queried(sends: Sends) -> list[Endpoint]:
    return [to for to, message in sends if isinstance(message, LeaseQuery)]


def test_one_round_teaches_the_keeper_all_voters_that_are_silent() -> None:
    kept = Kept(voters=13, at=0)
    kept.settled()
    voters, number = kept.view.voters, 102
    dead = {*voters[1:4], *voters[8:11]}
    first = queried(kept.keeper.request(kept.me, 1, 20.0))
    kept.grant(*(set(first) - dead), number=number, now=20.0)
    kept.grant(*(set(queried(kept.keeper.wake(kept.keeper.due))) - dead), number=number, now=20.1)
    assert len(set(queried(kept.keeper.request(kept.me, 2, 21.0))) - dead) == classic_quorum(13)


@pytest.mark.parametrize(("has_answered", "is_new"), [(False, True), (True, True), (False, False)])
def test_a_joiner_that_has_missed_the_query_gets_it_again_once(has_answered: bool, is_new: bool) -> None:
    kept = Kept(5, 1)
    joiner = named(5).endpoint
    kept.keeper = LeaseKeeper(kept.me, kept.view, T, 100, [joiner] * is_new)
    kept.keeper.request(kept.one, 1, 0.0)
    if has_answered:
        kept.grant(joiner, number=101, now=0.0, released=False)
    assert asked(kept.keeper.request(joiner, 1, 0.01)) == [joiner] * (is_new and not has_answered)
    assert asked(kept.keeper.request(joiner, 2, 0.02)) == []


def test_few_members_are_queried_at_once_and_each_answer_lets_one_more_go() -> None:
    kept = Kept(3, 3 * WINDOW)
    first = asked(kept.keeper.request(kept.one, 1, 0.0))
    assert len(first) == 2 + WINDOW
    assert asked(kept.grant(*first[:2], number=101, now=0.0)) == [], "the voters were beyond the limit"
    assert len(asked(kept.grant(first[2], number=101, now=0.0))) == 1


@pytest.mark.parametrize(("quiet", "more"), [(0.4 * PAUSE, 0), (0.6 * PAUSE, WINDOW)])
def test_unanswered_queries_make_room_only_when_no_messages_come(quiet: float, more: int) -> None:
    kept = Kept(3, 3 * WINDOW)
    first = asked(kept.keeper.request(kept.one, 1, 0.0))
    kept.grant(*first[:2], number=101, now=PAUSE - quiet)
    assert len(asked(kept.keeper.wake(PAUSE))) == more


def test_members_learn_that_all_have_installed_the_view_only_when_the_last_has() -> None:
    kept = Kept(3)
    kept.keeper.request(kept.one, 1, 0.0)
    kept.grant(kept.me, number=101, now=0.0)
    assert not leases(kept.grant(kept.one, number=101, now=0.0, released=False))[
        kept.one
    ].version_is_installed
    assert leases(kept.grant(kept.other, number=101, now=0.0))[kept.one].version_is_installed
