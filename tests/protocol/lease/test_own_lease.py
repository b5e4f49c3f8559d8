"""When a member asks for its lease, and whom (docs/internals/ownership.md)."""

from __future__ import annotations

from dataclasses import replace
from math import inf
from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import LEVEL_0_2, LEVEL_0_5, LEVEL_0_7, Endpoint, NodeId
from rapid.protocol.lease.drift import at_least, at_most
from rapid.protocol.lease.own_lease import (
    EARLIER,
    FEW,
    FIRST_SPREAD,
    LAST_CALL,
    LONGEST_REST,
    MANY,
    MOST_KEEPERS,
    RENEW_AFTER,
    REQUESTS,
    RETRIED,
    RETRY_AFTER,
    RETRY_SPREAD,
    SHORTEST_REST,
    SPREAD,
    OwnLease,
)
from rapid.protocol.messages import Lease, LeaseRequest
from tests.protocol.fakes import CLUSTER, named

T = 2.0
VIEW = Configuration.of(CLUSTER, 7, map(named, range(5)), 3)
KEEPERS = [named(number).endpoint for number in range(5)]
"""In the order in which they are asked: that of their node ids."""


def using(now: float = 10.0, view: Configuration = VIEW) -> OwnLease:
    own = OwnLease(KEEPERS[3], T, Random(1))
    own.begin(view, Cut.of(), now)
    own.use(True, now)
    return own


def answer(own: OwnLease, request: LeaseRequest, now: float, age: float = 0.0, by: int = 0) -> bool:
    lease = Lease(KEEPERS[by], CLUSTER, 7, request.number, age, settled=False, installed=False)
    return own.on_answered(lease, now)


def test_nothing_is_due_before_the_lease_is_used() -> None:
    own = OwnLease(KEEPERS[3], T, Random(1))
    assert (own.due, own.until, own.released) == (inf, -inf, True)
    own.begin(VIEW, Cut.of(), 10.0)
    assert own.due == inf
    own.use(True, 11.0)
    assert own.due == 11.0
    assert own.released, "the application works on nothing yet"
    _, request = own.ask(11.0)
    assert request == LeaseRequest(KEEPERS[3], CLUSTER, 7, request.number, T)
    answer(own, request, 11.0)
    own.postpone(11.5)
    assert own.due == 11.5 + T
    own.use(False, 12.0)
    assert (own.due, own.until) == (inf, -inf)


def test_a_lease_that_is_used_before_the_process_is_a_member_is_due_with_the_first_view() -> None:
    own = OwnLease(KEEPERS[3], T, Random(1))
    own.use(True, 9.0)
    assert (own.due, own.released) == (inf, False)
    own.begin(VIEW, None, 10.0)
    assert own.due == 10.0


def test_a_lease_lasts_from_its_request_on_less_its_age() -> None:
    own = using()
    _, request = own.ask(10.0)
    assert answer(own, request, 10.1, age=0.3)
    assert own.until == pytest.approx(10.0 - 0.3 + at_most(T))
    own.use(True, 10.2)
    assert own.until == pytest.approx(10.0 - 0.3 + at_most(T)), "another user does not end it"
    assert answer(own, request, 10.3, age=0.5), "an older answer"
    assert own.until == pytest.approx(10.0 - 0.3 + at_most(T))


def test_it_is_renewed_in_the_same_part_of_the_lease_by_all() -> None:
    for _ in range(20):
        own = using()
        _, request = own.ask(10.0)
        answer(own, request, 10.0)
        before = own.until - own.due
        assert (1 - RENEW_AFTER - SPREAD) * T <= before <= (1 - RENEW_AFTER) * T
        assert own.is_due_soon(own.due - SPREAD * T)
        assert not own.is_due_soon(own.due - SPREAD * T - 0.001)


def test_other_keepers_are_asked_one_after_another_with_longer_and_longer_pauses() -> None:
    own, now = using(), 10.0
    for attempt in range(7):
        assert own.ask(now)[0] == [KEEPERS[attempt % 5]]
        assert own.due == pytest.approx(
            now + min(T, (RETRY_AFTER + RETRY_SPREAD * 5 / MANY) * T * 2**attempt)
        )
        now = own.due


def test_a_member_goes_on_asking_for_its_lease_however_long_nobody_answers() -> None:
    own, now = using(), 10.0
    for _ in range(5000):
        own.ask(now)
        assert 0.0 < own.due - now <= T + 1e-9
        now = own.due


def test_a_keeper_that_has_helped_is_asked_too_until_the_first_one_answers() -> None:
    own = using()
    own.ask(10.0)
    answer(own, own.ask(10.1)[1], 10.1, by=1)
    own.begin(VIEW, Cut.of(), 10.2)
    for now, answers in ((10.5, [1]), (11.0, [1, 0]), (11.5, [0, 1])):
        keepers, request = own.ask(now)
        assert keepers == (KEEPERS[:1] if now == 11.5 else KEEPERS[:2])
        for by in answers:
            answer(own, request, now, by=by)
    assert own.ask(12.0)[0] == KEEPERS[:1]


@pytest.mark.parametrize(("size", "needed"), [(3, 2), (4, 2), (5, 3), (21, 11), (100, MOST_KEEPERS)])
def test_before_a_lease_ends_more_keepers_than_any_minority_are_asked_once(size, needed) -> None:
    own = using()
    own.begin(Configuration.of(CLUSTER, 7, map(named, range(size)), 3), Cut.of(), 10.0)
    answer(own, own.ask(10.0)[1], 10.0)
    assert len(own.ask(own.until - LAST_CALL * T - 0.01)[0]) == 1
    assert own.due == own.until - LAST_CALL * T
    assert own.ask(own.due)[0] == [named(number).endpoint for number in range(1, needed)]
    assert len(own.ask(own.due)[0]) <= 1 + RETRIED


def test_a_keeper_that_repeats_its_grants_is_asked_again_after_a_rest() -> None:
    """A keeper of 0.3.0 reuses grants for longer than the time between two renewals."""
    own = using()
    answer(own, own.ask(10.0)[1], 10.0)
    now = own.due
    answer(own, own.ask(now)[1], now, age=now - 10.0 + 0.001)
    assert not own.is_waiting
    assert own.due == pytest.approx(now + SHORTEST_REST * T)
    assert own.due > 10.0 + 0.35 * T


LARGER = Configuration.of(CLUSTER, 7, map(named, range(FEW + 1)), 3)


def pauses_after(answers, view=LARGER):
    own, now, pauses = using(view=view), 10.0, []
    for takes in answers:
        answer(own, own.ask(now)[1], now + takes)
        pauses.append(own.due - now)
        now = own.due
    return pauses


def test_renewals_slow_down_while_requests_wait_in_a_queue() -> None:
    pauses = pauses_after([0.0, 0.09, 0.09, 0.3, 0.3, *[0.0] * 10])
    assert pauses[2:5] == pytest.approx([0.9, 0.9, LONGEST_REST * T])
    assert max(pauses[1], pauses[-1]) < 0.25 * T


def test_among_few_members_slow_answers_are_no_queue() -> None:
    """They come from busy members. A later request would not be answered before the lease ends."""
    assert max(pauses_after([0.0, 0.09, 0.09, 0.3, 0.3], VIEW)) < 0.25 * T


def test_answers_that_have_waited_together_for_a_paused_keeper_are_no_queue() -> None:
    own = using(view=LARGER)
    answer(own, own.ask(10.0)[1], 10.0)
    for request in [own.ask(at)[1] for at in (10.5, 10.6, 10.8)]:
        answer(own, request, 11.5)
    answer(own, own.ask(now := own.due)[1], now)
    assert own.due - now < 0.25 * T


def test_a_long_way_is_no_queue() -> None:
    assert max(pauses_after([0.1] * 10)) < 0.25 * T


def test_the_round_of_a_keeper_with_distant_voters_is_no_queue() -> None:
    own, now = using(view=LARGER), 10.0
    for takes, age in (0.01, 0.3), (0.31, 0.0), (0.31, 0.0), (0.31, 0.0):
        answer(own, own.ask(now)[1], now + takes, age=age)
        assert own.due - now < 0.25 * T
        now = own.due


def test_only_answers_to_the_last_requests_count() -> None:
    own = using()
    requests = [own.ask(10.0 + number)[1] for number in range(REQUESTS + 1)]
    numbers = [request.number for request in requests]
    assert numbers == list(range(numbers[0], numbers[0] + REQUESTS + 1))
    assert not answer(own, requests[0], 20.0)
    assert own.until == -inf
    assert answer(own, requests[1], 20.0)
    own.begin(VIEW, Cut.of(), 21.0)
    assert own.due == 21.0
    assert not answer(own, requests[2], 21.0), "it was asked on another version"


def test_a_new_view_is_released_only_when_the_application_says_so() -> None:
    own = using()
    assert own.released
    later = VIEW.apply(Cut.of((), [named(9)]))
    own.begin(later, Cut.of((), [named(9)]), 11.0)
    assert not own.released
    own.release(CLUSTER, 7)
    assert not own.released
    own.release(CLUSTER, 8)
    assert own.released
    own.end()
    assert own.due == inf
    assert not own.released


@pytest.mark.parametrize(("left", "waits"), [(True, False), (False, True)])
def test_members_that_failed_may_have_a_lease_for_its_duration(left: bool, waits: bool) -> None:
    own = using()
    gone = named(1)
    before = own.former_until
    own.begin(VIEW, Cut.of([Removal(gone.endpoint, gone.node_id, left=left)]), 30.0)
    assert own.former_until == (30.0 + at_least(T) if waits else before)
    own.begin(VIEW, None, 40.0)
    assert own.former_until == 40.0 + at_least(T), "versions may have been skipped"


def test_a_member_whose_answers_take_long_renews_its_lease_earlier() -> None:
    """Otherwise its work would be interrupted when one takes a little longer."""

    def renewal(takes: float) -> float:
        own = using()
        _, request = own.ask(10.0)
        answer(own, request, 10.0 + takes)
        return own.due

    quick, slow, slower = renewal(0.0), renewal(0.05 * T), renewal(0.11 * T)
    assert quick == pytest.approx(slow + 0.05 * T)
    assert quick == pytest.approx(slower + EARLIER * T)


def test_after_one_slow_answer_a_lost_renewal_is_still_repeated_in_time() -> None:
    own = using()
    _, request = own.ask(10.0)
    assert answer(own, request, 10.0 + 0.45 * T)
    own.ask(own.due)
    assert own.due < own.until - 0.1 * T


def first_requests(size: int, member: int = 3) -> list[float]:
    """How long the first request in a new view waits, for many seeds."""
    view, waits = Configuration.of(CLUSTER, 8, map(named, range(size)), 3), []
    for seed in range(100):
        own = OwnLease(named(member).endpoint, T, Random(seed))
        own.use(True, 0.0)
        own.begin(view, Cut.of(), 10.0)
        waits.append(own.due - 10.0)
    return waits


@pytest.mark.parametrize(("size", "part"), [(FEW + 1, (FEW + 1) / MANY), (MANY, 1), (2 * MANY, 1)])
def test_many_members_spread_their_first_requests_in_a_view(size: int, part: float) -> None:
    waits, longest = first_requests(size), part * FIRST_SPREAD * T
    assert 0 <= min(waits) < 0.1 * longest < 0.9 * longest < max(waits) <= longest


def test_few_members_and_the_keeper_ask_at_once() -> None:
    assert set(first_requests(FEW)) == set(first_requests(MANY, member=0)) == {0.0}


def test_a_first_request_travels_with_an_answer_to_the_keeper_much_earlier_than_a_renewal() -> None:
    own = using(10.0)
    assert own.is_due_soon(10.0 - 0.99 * FIRST_SPREAD * T)
    assert not own.is_due_soon(10.0 - 1.01 * FIRST_SPREAD * T)
    answer(own, own.ask(10.0)[1], 10.0)
    assert own.is_due_soon(own.due - 0.99 * SPREAD * T)
    assert not own.is_due_soon(own.due - 1.01 * SPREAD * T)


def without_a_vote() -> tuple[OwnLease, list[Endpoint]]:
    """Member 9 of a view without sentinels, with two voters and a seat; and its neighbours without a vote."""
    members = [replace(named(number), votes=number < 2) for number in range(12)]
    members = [
        replace(one, node_id=NodeId(one.node_id[-1:] + NodeId.draw(Random(1), LEVEL_0_7)[1:]))
        for one in members
    ]
    view = Configuration.of(
        CLUSTER, 7, members, 10, seats=(replace(members[0], endpoint=named(20).endpoint),)
    )
    own = OwnLease(named(9).endpoint, T, Random(1))
    own.begin(view, Cut.of(), 10.0)
    own.use(True, 10.0)
    return own, [one for one in dict.fromkeys(view.subjects(named(9).endpoint)) if not view.votes(one)]


def test_a_member_without_a_vote_asks_voters_and_neighbours_in_turn() -> None:
    own, neighbours = without_a_vote()
    expected = [KEEPERS[0], KEEPERS[1], neighbours[0], named(20).endpoint, *neighbours[1:], KEEPERS[0]]
    assert [own.ask(10.0)[0][0] for _ in expected] == expected


def test_a_neighbour_that_has_helped_is_asked_with_the_first_voter() -> None:
    own, neighbours = without_a_vote()
    [keeper], request = [own.ask(10.0) for _ in range(5)][-1]
    assert keeper == neighbours[1]
    own.on_answered(Lease(keeper, CLUSTER, 7, request.number, 0.0, settled=False, installed=False), 10.0)
    assert own.ask(own.due)[0] == [KEEPERS[0], keeper]


def test_when_a_keeper_that_has_helped_fails_too_the_next_one_is_asked() -> None:
    own = using()
    answer(own, [own.ask(10.0) for _ in range(3)][-1][1], 10.0, by=2)
    assert own.ask(10.5)[0] == [KEEPERS[0], KEEPERS[2]]
    assert own.ask(10.5)[0][0] == KEEPERS[3]


@pytest.mark.parametrize(
    ("size", "has_voted", "asked"),
    [(3, False, 1), (7, False, 3), (33, False, 5), (500, False, 5), (33, True, 1)],
)
def test_a_retry_asks_several_keepers_unless_a_vote_explains_the_silence(size, has_voted, asked) -> None:
    own = using()
    own.begin(Configuration.of(CLUSTER, 7, map(named, range(size)), 3), Cut.of(), 10.0)
    answer(own, own.ask(10.0)[1], 10.0)
    own.ask(own.due)
    keepers, _ = own.ask(own.due, has_voted=has_voted)
    assert keepers == [named(number).endpoint for number in range(1, asked + 1)]


@pytest.mark.parametrize("has_stopped", [None, False, True])
def test_only_a_member_whose_work_has_provably_ended_needs_no_wait(has_stopped: bool | None) -> None:
    own, gone = using(), named(4)
    own.forget_former(20.0)
    assert (own.former_until, own.due) == (-inf, 20.0)
    if has_stopped is not None:
        own.has_stopped = {gone.node_id: has_stopped}
    own.begin(VIEW, Cut.of([Removal(gone.endpoint, gone.node_id)]), 30.0)
    assert own.former_until == (-inf if has_stopped else 30.0 + at_least(T))
    own.use(False, 40.0)
    own.forget_former(40.0)
    assert own.due == inf


def test_a_lease_is_needed_while_it_is_used_and_for_one_lease_after_a_query() -> None:
    own = OwnLease(KEEPERS[3], T, Random(1))
    assert (own.is_needed(0.0), using().is_needed(0.0)) == (False, True)
    own.on_queried(1.0)
    assert (own.is_needed(0.99 + T), own.is_needed(1.0 + T)) == (True, False)


def test_a_member_knows_whom_its_version_has_admitted() -> None:
    own = using()
    own.begin(VIEW, Cut.of(joined=[named(4)]), 11.0)
    assert own.joined == [KEEPERS[4]]


@pytest.mark.parametrize("changes", [False, True])
def test_the_last_call_asks_the_voters_that_follow_the_keeper_also_in_a_new_view(changes: bool) -> None:
    own = using()
    answer(own, own.ask(10.0)[1], 10.0)
    if changes:
        own.begin(VIEW, Cut.of(), 10.5)
    assert own.ask(own.until - LAST_CALL * T)[0] == KEEPERS[:3]


def test_a_member_whose_lease_has_ended_asks_one_keeper_at_a_time() -> None:
    own = using()
    answer(own, own.ask(10.0)[1], 10.0)
    assert [own.ask(own.until)[0] for _ in range(2)] == [KEEPERS[:1], KEEPERS[1:2]]


@pytest.mark.parametrize(
    ("me", "stand_in", "is_first"), [(0, 0, True), (3, 3, True), (0, 3, False), (3, 0, False)]
)
def test_the_keeper_renews_before_the_members_that_it_serves(me: int, stand_in: int, is_first: bool) -> None:
    own = OwnLease(KEEPERS[me], T, Random(1))
    own.begin(VIEW, Cut.of(), 10.0)
    own.use(True, 10.0)
    answer(own, own.ask(10.0)[1], 10.0, by=stand_in)
    assert (own.due == pytest.approx(own.until - (1 - RENEW_AFTER) * T)) is is_first


def test_only_a_better_or_an_awaited_answer_ends_the_wait() -> None:
    own = using()
    first, second = own.ask(10.0)[1], own.ask(10.1)[1]
    answer(own, first, 10.2)
    assert not own.is_waiting, "it is the answer to an earlier request, and prolongs the lease"
    due = own.due
    answer(own, second, 10.3, age=0.5)
    assert own.due == due
    own.ask(due)
    answer(own, first, due)
    assert own.is_waiting, "it is a repetition"


def test_a_keeper_that_has_helped_is_not_asked_after_its_removal() -> None:
    own = using()
    answer(own, own.ask(10.0)[1], 10.0, by=4)
    own.begin(Configuration.of(CLUSTER, 8, map(named, range(4)), 3), Cut.of(), 10.1)
    assert own.ask(10.1)[0] == KEEPERS[:1]


def test_a_late_answer_with_old_grants_is_followed_by_a_request_at_once() -> None:
    own = using()
    answer(own, own.ask(10.0)[1], 11.0, age=0.5)
    assert own.due == 11.0


def test_an_answer_with_old_grants_is_renewed_by_the_last_call() -> None:
    own = using()
    answer(own, own.ask(10.0)[1], 10.0, age=1.1)
    assert own.due == pytest.approx(own.until - LAST_CALL * T)


def view_at(level: int, voters: int = 5) -> Configuration:
    members = [replace(named(n), node_id=NodeId.draw(Random(n), level), votes=n < voters) for n in range(5)]
    return Configuration.of(CLUSTER, 7, members, 10)


@pytest.mark.parametrize(("level", "lacks"), [(LEVEL_0_5 - 1, False), (LEVEL_0_5, True)])
def test_a_member_says_that_it_lacks_a_lease_only_if_all_understand_that(level: int, lacks: bool) -> None:
    assert using(view=view_at(level)).is_lacking(11.0 + T) is lacks


@pytest.mark.parametrize(("level", "asks"), [(LEVEL_0_2 - 1, False), (LEVEL_0_2, True)])
def test_a_neighbour_without_a_vote_is_asked_only_if_it_can_be_a_keeper(level: int, asks: bool) -> None:
    own = using(view=view_at(level, voters=1))
    own.ask(10.0)
    assert (own.ask(own.due)[0] != [KEEPERS[0]]) is asks


def test_after_a_slow_answer_a_retry_waits_for_a_third_of_the_remaining_lease() -> None:
    own = using()
    answer(own, own.ask(10.0)[1], 10.4)
    own.ask(10.5)
    assert own.due == pytest.approx(10.5 + (own.until - 10.5) / 3)


def test_without_a_lease_a_retry_waits_twice_as_long_as_the_slowest_answer() -> None:
    own = using()
    answer(own, own.ask(10.0)[1], 10.4)
    own.ask(own.until)
    assert own.due == pytest.approx(own.until + 0.8)


def test_a_late_answer_does_not_revive_a_lease_that_was_given_up() -> None:
    own = using()
    _, request = own.ask(10.0)
    own.use(False, 10.001)
    assert not answer(own, request, 10.002)
    assert (own.until, own.due) == (-inf, inf)
