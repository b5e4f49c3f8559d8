"""Whom a member asks for its lease, attempt by attempt."""

from dataclasses import replace
from math import inf
from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.protocol.lease.own_lease import OwnLease
from rapid.protocol.messages import Lease
from tests.protocol.fakes import CLUSTER, named

T = 1.0
"""So that times are fractions of a lease."""
NUMBERS = {named(number).endpoint: number for number in range(120)}


def view_of(size, voters=None, first=0):
    members = [replace(named(n), votes=n < (voters or size)) for n in range(first, size)]
    return Configuration.of(CLUSTER, 7, members, 10)


class Asker:
    """The last member of a view, with a lease from time 0. Members are numbered in the keepers' order."""

    def __init__(self, size=30, voters=None, *, has_lease=True, duration=T):
        self.own = OwnLease(named(size - 1).endpoint, duration, Random(1))
        self.own.begin(view_of(size, voters), Cut.of(), 0.0)
        self.own.use(True, 0.0)
        self.requests = {}
        if has_lease:
            self.ask(0.0)
            self.answer(0, 0.0)

    def ask(self, now=None, **options):
        """Return the keepers and the neighbours of an attempt, by default of the one that is due next."""
        self.now = self.own.due if now is None else now
        sends = [(NUMBERS[to], request) for to, request in self.own.ask(self.now, **options)]
        self.requests.update(sends)
        return [to for to, one in sends if not one.relay], [to for to, one in sends if one.relay]

    def answer(self, by, now=None, age=0.0):
        lease = Lease(named(by).endpoint, CLUSTER, 7, self.requests[by].number, age, False, False)
        assert self.own.on_answered(lease, self.now if now is None else now)

    def list_attempts(self, count, queried_by=None, **options):
        """Return the time, the keepers and the number of neighbours of each attempt."""
        found = []
        for _ in range(count):
            if queried_by is not None:
                self.own.on_queried(named(queried_by).endpoint, self.own.due)
            keepers, relays = self.ask(**options)
            found.append((round(self.now, 2), keepers, len(relays)))
        return found


def test_each_step_adds_a_keeper_and_the_last_call_all_that_remain():
    asker = Asker()
    assert asker.list_attempts(5) == [
        (0.25, [0], 0),
        (0.35, [1], 0),
        (0.45, [2], 1),
        (0.55, [3], 1),
        (0.6, [0, 4, 5, 6, 7], 3),
    ]


def test_a_member_whose_lease_has_ended_asks_only_the_first_three_keepers():
    asker = Asker()
    asker.list_attempts(5)
    asker.answer(6, age=0.2)
    attempts = asker.list_attempts(14)
    assert 6 in attempts[0][1]
    assert {one for at, keepers, _ in attempts if at >= asker.own.until for one in keepers} == {0, 1, 2}


def test_all_times_grow_with_the_lease():
    def list_attempts(duration):
        asker = Asker(duration=duration)
        return [(asker.ask(), asker.now / duration) for _ in range(8)]

    assert list_attempts(4 * T) == list_attempts(T)


@pytest.mark.parametrize(("keeper", "most"), [(0, 3), (2, 3), (3, 8)])
def test_a_query_from_one_of_the_first_three_keepers_spares_the_others(keeper, most):
    attempts = Asker().list_attempts(12, queried_by=keeper)
    assert {one for _, keepers, _ in attempts for one in keepers} == set(range(most))


def test_a_keeper_that_has_answered_lately_spares_the_neighbours_and_further_keepers_even_in_a_new_view():
    asker = Asker(has_lease=False)
    asker.ask(0.0)
    asker.answer(0, 0.6)
    asker.own.begin(view_of(30), Cut.of(), 0.6)
    assert [asker.ask(), asker.ask()] == [([0], []), ([1, 2], [])]


def test_a_query_counts_in_the_next_view():
    asker = Asker()
    asker.own.on_queried(named(0).endpoint, 0.6)
    asker.own.begin(view_of(30), Cut.of(), 0.6)
    assert [asker.ask()[0], asker.ask()[0]] == [[0], [1, 2]]


def test_no_keeper_is_added_while_the_voters_are_known_to_grant_nothing():
    attempts = Asker().list_attempts(8, is_excused=True)
    assert {one for _, keepers, _ in attempts for one in keepers} == {0}


def test_a_member_that_wakes_late_asks_neighbours_at_once_and_all_keepers_a_moment_later():
    asker = Asker()
    asker.own.on_queried(named(0).endpoint, 0.7)  # the query has waited for it
    keepers, relays = asker.ask(0.7)
    assert (keepers, len(relays)) == ([0], 3)
    assert asker.own.due < 0.77
    assert asker.ask()[0] == list(range(1, 8))


@pytest.mark.parametrize(("size", "first"), [(3, 0.035), (8, 0.035), (58, 0.085), (120, 0.135)])
def test_without_a_lease_the_pauses_grow_up_to_half_a_lease_and_begin_longer_among_many(size, first):
    asker = Asker(size, has_lease=False)
    for attempt in range(100):
        keepers, _ = asker.ask()
        assert attempt > 2 or keepers[-1] == attempt
        assert asker.own.due - asker.now == pytest.approx(min(first * 2**attempt, 0.5))


def test_a_keeper_is_not_asked_again_while_it_may_be_working_on_a_request():
    asker = Asker()
    asker.ask(), asker.ask()
    asker.answer(1)
    assert asker.ask(0.5)[0] == [1]
    asker.answer(1)
    assert asker.ask(0.7)[0] == [0, 1]


def with_stand_in():
    asker = Asker()
    asker.list_attempts(3)
    asker.answer(2)
    return asker


@pytest.mark.parametrize(("takes", "keepers"), [(0.09, [0]), (0.11, [0, 2])])
def test_a_stand_in_is_asked_until_the_first_voter_answers_in_time(takes, keepers):
    asker = with_stand_in()
    assert asker.ask()[0] == [0, 2]
    asker.answer(2)
    asker.answer(0, asker.now + takes)
    assert asker.ask()[0] == keepers


@pytest.mark.parametrize(("view", "keepers"), [(view_of(30), [0, 2]), (view_of(30, first=3), [3])])
def test_a_stand_in_is_asked_in_the_next_view_if_it_can_still_be_a_keeper(view, keepers):
    asker = with_stand_in()
    asker.own.begin(view, Cut.of(), asker.now)
    assert asker.ask()[0] == keepers


def test_the_first_keeper_that_answers_becomes_the_stand_in_even_after_a_neighbour():
    asker = Asker()
    _, [relay] = [asker.ask() for _ in range(3)][-1]
    asker.answer(relay, age=0.1)
    asker.answer(2)
    asker.answer(1)
    assert asker.ask(0.65)[0] == [0, 2]


@pytest.mark.parametrize("voters", [5, 12, 16, 20, 30])
def test_neighbours_are_asked_in_turn_and_those_furthest_from_the_keepers_first(voters):
    asker = Asker(30, voters, has_lease=False)
    subjects = {NUMBERS[one] for one in view_of(30).subjects(named(29).endpoint)} - {0}
    asker.ask(is_excused=True)
    relays = [asker.ask(is_excused=True)[1][0] for _ in subjects]
    assert set(relays) == subjects
    assert relays == sorted(relays, key=lambda one: (one < voters, one < min(voters, 8)))


def test_an_answer_ends_the_wait_if_it_extends_the_lease_or_belongs_to_this_wait():
    asker = Asker()
    repeated = asker.requests[0]
    asker.ask(), asker.ask()
    asker.own.on_answered(Lease(named(0).endpoint, CLUSTER, 7, repeated.number, 0.0, True, True), asker.now)
    assert asker.own.is_waiting
    asker.answer(1)
    asker.ask(0.5)
    asker.answer(1, age=0.4)
    assert not asker.own.is_waiting
    asker = Asker(has_lease=False)
    asker.ask(), asker.ask()
    asker.answer(0)
    asker.ask()
    asker.answer(1)
    assert not asker.own.is_waiting


def test_a_lease_that_is_given_up_and_used_again_is_requested_anew():
    asker = Asker(has_lease=False)
    asker.ask()
    asker.own.use(False, 0.01)
    assert asker.own.due == inf
    asker.own.use(True, 0.02)
    assert asker.ask() == ([0], [])


@pytest.mark.parametrize("reason", [None, "had not asked", "early", "queried"])
def test_a_view_change_does_not_delay_the_last_call_of_a_member_that_has_heard_nothing(reason):
    asker, now = Asker(), 0.5 if reason == "early" else 0.65
    if reason != "had not asked":
        asker.ask()
    if reason == "queried":
        asker.own.on_queried(named(0).endpoint, now)
    asker.own.begin(view_of(30), Cut.of(), now)
    assert asker.ask(now)[0] == ([0] if reason else list(range(8)))
