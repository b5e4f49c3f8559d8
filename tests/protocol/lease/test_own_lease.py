"""When a member asks for its lease, and how long that lasts (docs/internals/ownership.md)."""

from math import inf
from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.protocol.lease.drift import at_least, at_most
from rapid.protocol.lease.own_lease import FIRST_SPREAD, RENEW_AFTER, REQUESTS, SPREAD, OwnLease
from rapid.protocol.lease.renewal import FEW, MANY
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


def ask(own: OwnLease, now: float) -> LeaseRequest:
    return own.ask(now)[0][1]


def answer(own: OwnLease, request: LeaseRequest, now: float, age: float = 0.0, by: int = 0) -> bool:
    lease = Lease(
        KEEPERS[by], CLUSTER, 7, request.number, age, version_is_settled=False, version_is_installed=False
    )
    return own.on_answered(lease, now)


def test_nothing_is_due_before_the_lease_is_used() -> None:
    own = OwnLease(KEEPERS[3], T, Random(1))
    assert (own.due, own.until, own.released) == (inf, -inf, True)
    own.begin(VIEW, Cut.of(), 10.0)
    assert own.due == inf
    own.use(True, 11.0)
    assert own.due == 11.0
    assert own.released, "the application works on nothing yet"
    request = ask(own, 11.0)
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
    request = ask(own, 10.0)
    assert answer(own, request, 10.1, age=0.3)
    assert own.until == pytest.approx(10.0 - 0.3 + at_most(T))
    own.use(True, 10.2)
    assert own.until == pytest.approx(10.0 - 0.3 + at_most(T)), "another user does not end it"
    assert answer(own, request, 10.3, age=0.5), "an older answer"
    assert own.until == pytest.approx(10.0 - 0.3 + at_most(T))


def test_it_is_renewed_in_the_same_part_of_the_lease_by_all() -> None:
    for _ in range(20):
        own = using()
        request = ask(own, 10.0)
        answer(own, request, 10.0)
        before = own.until - own.due
        assert (1 - RENEW_AFTER - SPREAD) * T <= before <= (1 - RENEW_AFTER) * T
        assert own.is_due_soon(own.due - SPREAD * T)
        assert not own.is_due_soon(own.due - SPREAD * T - 0.001)


def test_only_answers_to_the_last_requests_count() -> None:
    own = using()
    requests = [ask(own, 10.0 + number) for number in range(REQUESTS + 1)]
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


def first_requests(size: int, member: int = 3) -> list[float]:
    """How long the first request in a new view waits, for many seeds."""
    view, waits = Configuration.of(CLUSTER, 8, map(named, range(size)), 3), []
    for seed in range(100):
        own = OwnLease(named(member).endpoint, T, Random(seed))
        own.use(True, 0.0)
        own.begin(view, Cut.of(), 10.0)
        waits.append(own.due - 10.0)
    return waits


@pytest.mark.parametrize(("size", "part"), [(FEW + 1, 1 / MANY), (FEW + MANY, 1), (2 * MANY, 1)])
def test_many_members_spread_their_first_requests_in_a_view(size: int, part: float) -> None:
    waits, longest = first_requests(size), part * FIRST_SPREAD * T
    assert 0 <= min(waits) < 0.1 * longest < 0.9 * longest < max(waits) <= longest


def test_few_members_and_the_keeper_ask_at_once() -> None:
    assert set(first_requests(FEW)) == set(first_requests(MANY, member=0)) == {0.0}


def test_a_first_request_travels_with_an_answer_to_the_keeper_much_earlier_than_a_renewal() -> None:
    own = using(10.0)
    assert own.is_due_soon(10.0 - 0.99 * FIRST_SPREAD * T)
    assert not own.is_due_soon(10.0 - 1.01 * FIRST_SPREAD * T)
    answer(own, ask(own, 10.0), 10.0)
    assert own.is_due_soon(own.due - 0.99 * SPREAD * T)
    assert not own.is_due_soon(own.due - 1.01 * SPREAD * T)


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


def test_a_lease_is_needed_from_the_first_one_on_and_for_one_lease_after_a_query() -> None:
    own = using()
    assert not own.is_needed(10.0)
    answer(own, ask(own, 10.0), 10.0)
    assert own.is_needed(20.0)
    own.use(False, 0.0)
    own.on_queried(KEEPERS[0], 1.0)
    assert (own.is_needed(0.99 + T), own.is_needed(1.0 + T)) == (True, False)


def test_a_member_knows_whom_its_version_has_admitted() -> None:
    own = using()
    own.begin(VIEW, Cut.of(joined=[named(4)]), 11.0)
    assert own.joined == [KEEPERS[4]]


@pytest.mark.parametrize(
    ("me", "stand_in", "is_first"), [(0, 0, True), (3, 3, True), (0, 3, False), (3, 0, False)]
)
def test_the_keeper_renews_before_the_members_that_it_serves(me: int, stand_in: int, is_first: bool) -> None:
    own = OwnLease(KEEPERS[me], T, Random(1))
    own.begin(VIEW, Cut.of(), 10.0)
    own.use(True, 10.0)
    own.until = 10.0 + T / 2
    own.ask(10.0)
    request = [own.ask(10.0) for _ in range(3)][-1][0][1]
    answer(own, request, 10.0, by=stand_in)
    assert (own.due == pytest.approx(own.until - (1 - RENEW_AFTER) * T)) is is_first


def test_a_late_answer_with_old_grants_is_followed_by_a_request_at_once() -> None:
    own = using()
    answer(own, ask(own, 10.0), 11.0, age=0.5)
    assert own.due == 11.0


def test_a_late_answer_does_not_revive_a_lease_that_was_given_up() -> None:
    own = using()
    request = ask(own, 10.0)
    own.use(False, 10.001)
    assert not answer(own, request, 10.002)
    assert (own.until, own.due) == (-inf, inf)
