"""A joiner, input by input: whom it asks, for how long it waits, and how it helps to elect a founder."""

from dataclasses import replace
from random import Random
from typing import Any

import pytest

from rapid.overlay.levels import explain_outdated
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.protocol.join.contacts import CLUSTER_MEMORY
from rapid.protocol.join.join_attempt import OBSERVER_WAIT, JoinAttempt
from rapid.protocol.join.outcome import FoundCluster, GaveUp, Outcome
from rapid.protocol.messages import (
    Admitted,
    ConfigurationRequest,
    EmbargoNotice,
    JoinReply,
    JoinRequest,
    JoinStatus,
    Message,
    Restarted,
)
from rapid.protocol.outputs import Notify, Rejected, Send
from rapid.protocol.reasons import Cause, Reason
from tests.protocol.builders import new_context
from tests.protocol.harness import at
from tests.protocol.process import LAN
from tests.protocol.situations import ELSEWHERE, FORMER, HERE, OTHER

WAIT = 2.0
"""The time for one answer; not 1 s, so that a time in these units differs from one in seconds."""
SETTINGS = replace(LAN, join_attempt_timeout=WAIT)
SAFE, OUTSIDE, GRANTED = JoinStatus.SAFE_TO_JOIN, JoinStatus.NOT_A_MEMBER, JoinStatus.GRANTED


class Joiner:
    """Process 1, which has asked the first of the other seeds at 0 s."""

    def __init__(self, *seeds: int, votes: bool = True, rng: int = 1, **options: Any) -> None:
        self.context = new_context(at(1), SETTINGS, Random(rng), {}, votes=votes)
        self.attempt = JoinAttempt(self.context, self.context.member, [*map(at, seeds)], 0.0, **options)
        self.outcome = self.attempt.wake(0.0)
        self.asked_first = [to for to, _ in self.sent()]

    def sent(self) -> list[tuple[Endpoint, Message]]:
        return [(one.to, one.message) for one in self.context.outbox.drain() if isinstance(one, Send)]

    def is_referred(self, now: float, cluster_id: ClusterId = HERE, version: int = 7, **fields: Any) -> None:
        """Seed 2 names its observers."""
        self.attempt.on_replied(JoinReply(at(2), SAFE, cluster_id, version, (at(20), at(21)), **fields), now)

    def next_request(self) -> tuple[float, Endpoint, JoinRequest]:
        for _ in range(10):
            self.attempt.wake(now := self.attempt.due)
            for to, message in self.sent():
                if isinstance(message, JoinRequest):
                    return now, to, message
        raise AssertionError("it asks nobody")

    def is_asked(self, by: int, now: float = 0.0, *, candidate: bool = False) -> JoinStatus:
        return self.attempt.on_requested(
            JoinRequest(at(by), OTHER, 1, 10, 9, 3, sender_is_candidate=candidate), now
        )

    def hears(self, sender: int, status: JoinStatus, attempt: int, now: float) -> Outcome | None:
        return self.attempt.on_replied(JoinReply(at(sender), status, None, 0, attempt=attempt), now)


def test_the_only_seed_founds_a_cluster_only_if_it_may_and_expects_no_others() -> None:
    assert isinstance(Joiner(1, founds=True).outcome, FoundCluster)
    assert Joiner(1).outcome is None
    assert Joiner(1, founds=True, expected=2).outcome is None


def test_the_last_seed_of_a_round_has_the_whole_time_to_answer() -> None:
    joiner = Joiner(2, 3)
    now, to, request = joiner.next_request()
    assert (now, to, request.attempt, request.sender_is_candidate) == (1.25 * WAIT, at(3), 2, False)
    assert str(joiner.attempt.reason) == f"seed {at(2)} does not answer"
    joiner.hears(2, OUTSIDE, 1, now)
    assert joiner.attempt.due == now + WAIT
    assert str(joiner.attempt.reason) == f"seed {at(2)} is not in a cluster yet"


def test_a_reply_that_nobody_asked_for_is_rejected() -> None:
    joiner = Joiner(2)
    joiner.hears(9, OUTSIDE, 0, 0.0)
    assert joiner.context.outbox.drain() == [Notify(Rejected("unrequested_reply", at(9)))]
    joiner.hears(9, OUTSIDE, 1, 0.0)
    assert joiner.attempt.expects(at(9)), "it is another address of the seed"


def test_observers_have_three_times_as_long_as_a_seed_also_after_it_has_given_up() -> None:
    joiner, long = Joiner(2), OBSERVER_WAIT * WAIT
    joiner.is_referred(0.0)
    assert [joiner.attempt.may_be_admitted(now) for now in (long - 0.1, long)] == [True, False]
    joiner.attempt.withdraw(1.0)
    assert [joiner.attempt.may_be_admitted(now) for now in (long + 0.9, long + 1)] == [True, False]


def test_the_observers_of_an_earlier_process_are_told_of_the_restart() -> None:
    joiner = Joiner(2)
    joiner.is_referred(0.0, old_observers=(at(30),))
    assert joiner.sent()[0] == (at(30), Restarted(at(1), joiner.context.node_id))
    assert joiner.attempt.expects(at(30))
    assert joiner.attempt.due == WAIT
    assert f"an earlier process at {at(1)} is still a member" in str(joiner.attempt.reason)


def test_a_missing_snapshot_is_requested_once_and_then_the_observers_have_their_time() -> None:
    joiner = Joiner(2)
    joiner.is_referred(0.0)
    joiner.sent()
    joiner.attempt.on_admitted(Admitted(at(20), HERE, 8), 0.0)
    joiner.attempt.wake(WAIT / 2)
    assert joiner.attempt.due == 1.5 * WAIT
    joiner.attempt.wake(1.5 * WAIT)
    assert joiner.attempt.due == OBSERVER_WAIT * WAIT
    assert joiner.sent() == [(at(20), ConfigurationRequest(at(1), HERE, None, joiner.context.node_id))]


def test_after_the_refusal_of_an_observer_it_asks_again_at_a_random_time() -> None:
    times = []
    for rng in range(30):
        joiner = Joiner(2, rng=rng)
        joiner.is_referred(0.0)
        joiner.hears(20, JoinStatus.UNREACHABLE, 0, 0.0)
        times.append(joiner.attempt.due / WAIT)
    assert 0.5 <= min(times) < 0.65
    assert 1.35 < max(times) < 1.5


@pytest.mark.parametrize(
    ("cluster_id", "version", "now", "asks", "renews"),
    [
        (HERE, 7, 1.0, False, False),
        (HERE, 8, 1.0, True, False),
        (ELSEWHERE, 8, 1.0, False, False),
        (HERE, 7, 6.0, True, False),
        (HERE, 5, 6.0, True, True),
        (ELSEWHERE, 7, 6.0, True, True),
    ],
)
def test_only_a_newer_version_cuts_the_time_of_the_observers_short(
    cluster_id: ClusterId, version: int, now: float, asks: bool, renews: bool
) -> None:
    joiner = Joiner(2)
    joiner.is_referred(0.0)
    joiner.sent()
    joiner.is_referred(now, cluster_id, version)
    assert bool(joiner.sent()) is asks
    assert (joiner.attempt.member != joiner.context.member) is renews


def test_a_seed_that_is_no_relay_does_not_end_the_wait_for_the_observers() -> None:
    joiner = Joiner(2)
    joiner.is_referred(0.0)
    joiner.is_referred(6.0)
    joiner.attempt.unreachable(at(2), 7.0)
    joiner.hears(2, OUTSIDE, 0, 7.0)
    assert joiner.attempt.due == 12.0


@pytest.mark.parametrize(("wanted", "then"), [(None, None), (FORMER, HERE)])
def test_a_joiner_that_expects_a_cluster_goes_on_to_expect_its_successor(
    wanted: ClusterId | None, then: ClusterId | None
) -> None:
    joiner = Joiner(2, cluster_id=wanted)
    joiner.is_referred(0.0)
    assert joiner.next_request()[2].expected_cluster_id == then


@pytest.mark.parametrize(
    ("sender", "cluster_id", "size", "asks"),
    [
        (9, HERE, 3, True),
        (9, HERE, 0, False),
        (9, None, 3, False),
        (9, FORMER, 3, False),
        (2, HERE, 3, False),
    ],
)
def test_a_new_member_of_the_expected_cluster_that_probes_is_asked_at_once(
    sender: int, cluster_id: ClusterId | None, size: int, asks: bool
) -> None:
    joiner = Joiner(2, cluster_id=HERE)
    joiner.attempt.on_probed(at(sender), cluster_id, size, 0.5)
    assert (joiner.attempt.due == 0.5) is asks
    assert str(joiner.attempt.reason) == "no seed answered"


def test_a_seed_that_was_down_is_asked_again_as_soon_as_it_asks() -> None:
    joiner = Joiner(2, 3, 4)
    joiner.attempt.unreachable(first := joiner.asked_first[0], 0.1, refused=True)
    assert str(joiner.attempt.reason) == f"seed {first} cannot be reached"
    assert Cause.SEED_ABSENT in joiner.attempt.reason.causes
    joiner.next_request()
    joiner.is_asked(first.port - at(0).port, 0.2)
    assert joiner.next_request()[:2] == (0.2, first)


def test_a_seed_of_an_outdated_release_counts_as_a_refusal() -> None:
    reply = JoinReply(at(2), SAFE, HERE, 7, (at(20),), node_id=NodeId.draw(Random(0), level=8), attempt=1)
    outcome = Joiner(2).attempt.on_replied(reply, 0.1)
    assert outcome == GaveUp(Reason(f"{at(2)} refused: {explain_outdated(Member(at(2), reply.node_id))}"))


@pytest.mark.parametrize(("sender", "version", "is_lifted"), [(2, 1, True), (3, 1, False), (2, 7, False)])
def test_only_a_founder_that_is_still_alone_can_lift_the_embargo(sender, version, is_lifted) -> None:
    joiner = Joiner(2)
    joiner.is_referred(0.0, version=version, embargo=EmbargoNotice(1, 5.0))
    reply = JoinReply(at(sender), SAFE, HERE, version, (at(20),), attempt=1, embargo=EmbargoNotice(1, 0.5))
    joiner.attempt._contacts.expect_senders(at(sender))
    joiner.attempt.on_replied(reply, 1.0)
    assert (joiner.attempt.cluster_id, joiner.attempt.embargo(1.0).seconds) == (HERE, 0.5 if is_lifted else 4)


def test_the_last_request_of_a_round_is_awaited_until_its_own_timeout() -> None:
    joiner = Joiner(2, 3, 1)
    asked_at, _, request = joiner.next_request()
    joiner.attempt.on_replied(JoinReply(at(3), OUTSIDE, None, 0, attempt=request.attempt), asked_at)
    joiner.hears(3, JoinStatus.UNREACHABLE, 0, 0.7)
    assert joiner.attempt.due == 0.7
    joiner.attempt.wake(0.7)
    assert joiner.attempt.due == WAIT


# -- the election of a founder


def test_a_process_votes_for_a_lower_candidate_only_where_a_founder_is_elected() -> None:
    joiner = Joiner(0, 1, 2, founds=True, expected=3)
    assert joiner.is_asked(0) is OUTSIDE
    assert [joiner.is_asked(by, candidate=True) for by in (2, 1, 0)] == [OUTSIDE, OUTSIDE, GRANTED]
    assert Joiner(0, 1, founds=True).is_asked(0, candidate=True) is OUTSIDE
    assert Joiner(0, 1, expected=3).is_asked(0, candidate=True) is OUTSIDE
    joiner.attempt.withdraw(0.0)
    assert joiner.is_asked(0, candidate=True) is OUTSIDE


def test_a_seed_without_a_vote_helps_to_elect_a_higher_one() -> None:
    assert Joiner(1, 2, votes=False, founds=True, expected=2).is_asked(2, candidate=True) is GRANTED


def test_a_process_that_has_heard_of_a_cluster_votes_for_nobody_for_a_while() -> None:
    joiner = Joiner(0, 1, founds=True, expected=2)
    joiner.attempt.on_probed(at(9), HERE, 3, 0.0)
    assert not joiner.attempt.expects(at(9))
    assert joiner.is_asked(0, CLUSTER_MEMORY * WAIT - 0.1, candidate=True) is OUTSIDE
    assert joiner.is_asked(0, CLUSTER_MEMORY * WAIT, candidate=True) is GRANTED


@pytest.mark.parametrize(("seeds", "candidate"), [((1,), True), ((0, 1), False)])
def test_a_seed_asks_those_that_have_asked_it_for_their_votes_unless_one_is_a_lower_seed(
    seeds: tuple[int, ...], candidate: bool
) -> None:
    joiner = Joiner(*seeds, founds=True, expected=2)
    joiner.is_asked(0)
    _, to, request = joiner.next_request()
    assert (to, request.sender_is_candidate) == (at(0), candidate)


@pytest.mark.parametrize(
    ("seeds", "status", "asked", "after", "elected"),
    [
        ((1, 2, 3), GRANTED, True, 5.9, True),
        ((1, 2, 3), GRANTED, True, 6.0, False),  # the voter keeps its vote no longer
        ((1, 2, 3), GRANTED, False, 0.0, False),
        ((1, 2, 3), OUTSIDE, True, 0.0, False),
        ((1, 2, 3, 4), GRANTED, True, 0.0, False),  # half of the seeds
    ],
)
def test_a_founder_needs_fresh_votes_of_most_seeds(
    seeds: tuple[int, ...], status: JoinStatus, asked: bool, after: float, elected: bool
) -> None:
    joiner = Joiner(*seeds, founds=True, expected=2)
    assert isinstance(joiner.hears(2, status, int(asked), after), FoundCluster) is elected


def test_a_process_that_has_answered_counts_towards_the_expected_ones() -> None:
    joiner = Joiner(1, 2, founds=True, expected=2)
    joiner.hears(2, OUTSIDE, 1, 0.0)
    assert joiner.next_request()[2].sender_is_candidate
