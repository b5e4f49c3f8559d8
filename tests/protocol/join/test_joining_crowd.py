"""A joiner in a crowd: it stays with its seed, waits longer, and lasts while the cluster makes progress."""

from dataclasses import replace

import pytest

from rapid.detection.alert import AlertReason
from rapid.protocol.join.join_attempt import BUSY_WAIT, OBSERVER_WAIT
from rapid.protocol.join.outcome import GaveUp
from rapid.protocol.messages import (
    PROTOCOL_VERSION,
    ConfigurationRequest,
    EmbargoNotice,
    JoinCause,
    JoinReply,
    JoinRequest,
    JoinStatus,
    ObserveRequest,
    Probe,
)
from tests.protocol.harness import at
from tests.protocol.situations import ELSEWHERE, HERE
from tests.support.node_ids import id_of

from .test_join_steps import SETTINGS, WAIT, Joiner


def waits_at(joiner, now, crowd=32):
    joiner.attempt.on_replied(JoinReply(at(2), JoinStatus.WAITING, None, 0, attempt=1, crowd=crowd), now)


def follower(**options):
    """Return a process that is not a seed, and has asked seed 2 first."""
    for rng in range(20):
        joiner = Joiner(2, 3, rng=rng, **options)
        if joiner.asked_first == [at(2)]:
            return joiner
    raise AssertionError("it never asks seed 2 first")


def test_it_stays_with_a_seed_that_is_joining_for_longer_in_a_larger_crowd():
    joiner = follower()
    waits_at(joiner, 0.1)
    assert str(joiner.attempt.reason) == f"seed {at(2)} is not in a cluster yet"
    assert joiner.next_request()[:2] == (0.1 + 2 * WAIT, at(2))


def test_it_stops_waiting_when_that_seed_is_gone():
    joiner = follower()
    waits_at(joiner, 0.1)
    joiner.attempt.unreachable(at(2), 0.2)
    assert joiner.next_request()[0] == 0.2


def test_a_seed_does_not_wait_at_another():
    joiner = Joiner(2, 1)
    joiner.attempt.on_replied(JoinReply(at(2), JoinStatus.WAITING, HERE, 7, attempt=1, crowd=320), 0.1)
    assert (joiner.attempt.contact, joiner.attempt.cluster_id, joiner.attempt.version) == (None, None, 0)
    assert joiner.attempt.due < WAIT


def test_in_a_crowd_it_always_asks_through_its_seed():
    joiner = follower()
    joiner.is_referred(0.1, crowd=32, attempt=1)
    asked = [(at(2), ObserveRequest(at(1), joiner.attempt.member, HERE, 7, relay=True))]
    assert joiner.sent() == asked
    assert (joiner.attempt.contact, joiner.attempt.version) == (at(2), 7)
    now, seed, request = joiner.next_request()
    assert (now, seed) == (0.1 + (OBSERVER_WAIT + 2) * WAIT, at(2))
    joiner.is_referred(now, crowd=1, attempt=request.attempt)
    assert joiner.sent() == asked


@pytest.mark.parametrize(("crowd", "extended"), [(0, 0), (32, 0), (33, 1)])
def test_its_timeout_begins_anew_when_the_crowd_grows(crowd, extended):
    joiner = follower(deadline=SETTINGS.join_timeout + 0.5)
    joiner.is_referred(0.1, crowd=32)
    joiner.is_referred(10.0, crowd=crowd)
    assert joiner.context.stats["join_timeouts_extended"] == extended
    while not isinstance(joiner.attempt.wake(now := joiner.attempt.due), GaveUp):
        pass
    assert now == SETTINGS.join_timeout + (10.0 if extended else 0.5)


@pytest.mark.parametrize(
    ("reason", "is_reached", "extended"),
    [(AlertReason.SILENT, True, 1), (AlertReason.SILENT, False, 0), (AlertReason.UNHEALTHY, True, 0)],
)
def test_only_a_refusal_for_late_answers_lets_the_timeout_begin_anew(reason, is_reached, extended):
    joiner = follower(deadline=SETTINGS.join_timeout)
    joiner.is_referred(0.0, crowd=32)
    if is_reached:
        joiner.attempt.on_watched(Probe(at(2), joiner.attempt.member.node_id, 0, HERE, 7, 0, 5), 1.0)
    refusal = JoinReply(at(2), JoinStatus.UNREACHABLE, HERE, 7, (at(2),), cause=JoinCause.of(reason))
    joiner.attempt.on_replied(refusal, 4.0)
    joiner.is_referred(10.0, crowd=64)
    assert joiner.context.stats["join_timeouts_extended"] == extended


def test_the_wait_for_a_crowd_begins_after_the_wait_for_a_seed():
    joiner = follower()
    joiner.attempt.unreachable(at(2), 0.1, refused=True)
    joiner.is_referred(0.2, crowd=32)
    joiner.is_referred(5.0, crowd=0)
    assert joiner.attempt.waits_since == 0.1


def test_it_passes_on_what_is_left_of_the_hold_of_its_cluster():
    joiner = follower()
    assert (joiner.attempt.embargo(0.0), joiner.attempt.recent) == (None, False)
    joiner.is_referred(1.0, embargo=EmbargoNotice(3, 5.0), cluster_is_recent=True)
    assert [joiner.attempt.embargo(now) for now in (2.5, 9.0)] == [
        EmbargoNotice(3, 3.5),
        EmbargoNotice(3, 0.0),
    ]
    assert joiner.attempt.recent


@pytest.mark.parametrize(
    ("change", "expected", "is_admitted"),
    [
        ({}, True, True),
        ({"version": 7}, True, False),
        ({"sequence": 0}, True, False),
        ({"cluster_id": ELSEWHERE}, True, False),
        ({"target": id_of(0)}, False, False),
    ],
)
def test_a_probe_from_a_later_view_shows_that_it_was_admitted(change, expected, is_admitted):
    joiner = follower()
    probe = Probe(at(40), joiner.attempt.member.node_id, 1, HERE, 8, 0)
    joiner.attempt.on_watched(probe, 0.05)
    assert not joiner.attempt.expects(at(40)), "it has asked nobody yet"
    joiner.is_referred(0.1, crowd=32)
    joiner.sent()
    joiner.attempt.on_watched(replace(probe, **change), 0.2)
    assert joiner.attempt.expects(at(40)) == expected
    joiner.attempt.wake(0.2 + WAIT / 2)
    asked = [(to, type(message)) for to, message in joiner.sent()]
    assert asked == [(at(40), ConfigurationRequest)] * is_admitted


def test_only_a_seed_takes_joiners_along_and_never_another_seed():
    request = JoinRequest(at(9), id_of(0), PROTOCOL_VERSION, 10, 9, 3)
    seed, electing = Joiner(2, 1), Joiner(2, 1, founds=True, expected=2)
    assert seed.attempt.serves(request)
    assert not seed.attempt.serves(replace(request, sender=at(2)))
    assert not seed.attempt.serves(replace(request, sender_is_candidate=True))
    assert not follower().attempt.serves(request)
    assert not electing.attempt.serves(request)
    electing.is_referred(0.1)
    assert electing.attempt.serves(request)
    electing.attempt.withdraw(0.2)
    assert not electing.attempt.serves(request)


@pytest.mark.parametrize(("running", "patience"), [(2, 0.95 + BUSY_WAIT), (3, 1.25)])
def test_it_waits_for_the_seed_that_it_has_asked_if_that_runs(running, patience):
    joiner = follower()
    joiner.attempt.on_seed_runs(at(running), 0.95 * WAIT)
    assert joiner.next_request()[:2] == (pytest.approx(patience * WAIT), at(3))


def test_a_seed_does_not_wait_for_a_busy_one_since_its_vote_is_needed():
    joiner = Joiner(2, 1, 3)
    joiner.attempt.on_seed_runs(at(2), 0.1)
    assert joiner.next_request()[:2] == (WAIT / 4, at(3))


def test_one_of_the_first_joiners_returns_to_its_seed_where_a_crowd_may_have_followed():
    joiner = follower()
    joiner.is_referred(0.1, attempt=1)
    assert joiner.next_request()[:2] == (0.1 + OBSERVER_WAIT * WAIT, at(2))


@pytest.mark.parametrize(("expected", "asked"), [(2, {2, 3, 4}), (3, {2, 3, 4}), (4, {2})])
def test_it_asks_the_lowest_seed_only_if_the_election_needs_it(expected, asked):
    joiners = [Joiner(2, 3, 4, rng=rng, founds=True, expected=expected) for rng in range(20)]
    assert {one.asked_first[0] for one in joiners} == set(map(at, asked))


@pytest.mark.parametrize(("expected", "stays"), [(2, True), (3, False)])
def test_it_leaves_the_crowd_of_a_higher_seed_only_if_the_election_needs_it(expected, stays):
    joiner = Joiner(3, 2, founds=True, expected=expected)
    joiner.attempt.on_replied(JoinReply(at(3), JoinStatus.NOT_A_MEMBER, None, 0, attempt=1, crowd=32), 0.1)
    assert (joiner.next_request()[0] > WAIT) is stays
