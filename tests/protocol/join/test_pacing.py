"""With a long list, one seed asks everybody, and the others wait for it."""

from itertools import pairwise

import pytest

from rapid.protocol.join.outcome import FoundCluster
from rapid.protocol.join.pacing import LONG_LIST, NON_SEED_WAITS, ROUND
from rapid.protocol.join.phases import Asked
from rapid.protocol.messages import JoinReply, JoinRequest
from rapid.protocol.outputs import Discover
from tests.protocol.harness import at
from tests.protocol.situations import HERE, OTHER

from .test_faulty_first_seeds import Start
from .test_join_steps import OUTSIDE, WAIT, Joiner

LONG = range(2, 40)


def test_the_first_seed_asks_one_seed_and_then_all_others_together():
    joiner = Joiner(1, *LONG, founds=True)
    assert joiner.asked_first == [at(2)]
    joiner.hears(2, OUTSIDE, 1, 0.0)
    joiner.attempt.wake(0.0)
    assert [to for to, _ in joiner.sent()] == [*map(at, LONG[1:])]


def list_asked(joiner, until):
    """Let the joiner run while nobody answers, and return the times, receivers and requests."""
    asked = []
    while (now := joiner.attempt.due) < until and joiner.outcome is None:
        joiner.outcome = joiner.attempt.wake(now)
        asked += [(now, to, request) for to, request in joiner.sent()]
    return asked


def find_turn(rank):
    """Return when a seed behind so many silent ones begins to ask everybody."""
    joiner = Joiner(*LONG[:rank], 1, *LONG[rank:], founds=True)
    return next(now for now, _, request in list_asked(joiner, 20 * WAIT) if not request.sender_waits)


def test_a_later_seed_asks_only_the_first_seed_and_its_neighbour_while_the_first_broadcasts():
    joiner, asked = behind_nine(), set()
    joiner.hears(2, OUTSIDE, 1, 0.0)
    for second in range(1, 40):
        for now, to, request in list_asked(joiner, second):
            assert request.sender_waits
            asked.add(to)
            joiner.hears(next(number for number in LONG if at(number) == to), OUTSIDE, request.attempt, now)
        joiner.is_asked(2, second)
    assert (joiner.asked_first, asked, joiner.outcome) == ([at(2)], {at(2), at(11)}, None)


def test_seeds_take_over_from_silent_ones_in_the_order_of_their_ranks():
    turns = [find_turn(rank) for rank in (1, 2, 4, 8, 32)]
    assert all(later > earlier + WAIT / 5 for earlier, later in pairwise(turns))
    assert turns[0] < WAIT < 2 * WAIT <= turns[1] < turns[-1] < 6 * WAIT


def test_a_broadcaster_founds_a_cluster_only_after_it_has_asked_every_seed():
    joiner = Joiner(1, *LONG, founds=True)
    asked = [to for _, to, _ in list_asked(joiner, 20 * WAIT)]
    assert isinstance(joiner.outcome, FoundCluster)
    assert {*joiner.asked_first, *asked} == {*map(at, LONG)}


@pytest.mark.parametrize("stale", [range(2, 5), LONG], ids=["short", "long"])
def test_a_non_seed_asks_the_seed_of_a_late_look_up_next(stale):
    joiner = Joiner(*stale)
    joiner.attempt.on_discovered([at(50)])
    assert joiner.next_request()[1] == at(50)


def behind_nine():
    return Joiner(*LONG[:9], 1, *LONG[9:], founds=True)


@pytest.mark.parametrize(("lag", "pause"), [(0.0, WAIT), (0.6, 2 * WAIT)])
def test_a_waiting_seed_opens_its_next_connection_later_on_a_crowded_machine(lag, pause):
    joiner = Joiner(*range(2, 100), 1, *range(100, 250), founds=True)
    began, neighbour, _ = joiner.next_request()
    joiner.context.delays.on_timer(began - lag, began)
    now, following, _ = joiner.next_request()
    assert (neighbour, following) == (at(100), at(101))
    assert pause <= now - began + 1e-9 < 2.1 * pause


def test_a_waiting_seed_asks_the_member_to_which_it_is_referred_at_once():
    joiner = behind_nine()
    joiner.attempt.on_replied(JoinReply(at(2), OUTSIDE, None, 0, attempt=1, referral=at(30)), 0.1)
    assert joiner.next_request()[:2] == (0.1, at(30))


def test_the_wait_for_a_slow_broadcaster_counts_as_a_wait_for_the_crowd_but_not_that_for_its_cluster():
    joiner = behind_nine()
    joiner.hears(2, OUTSIDE, 1, 1.5)
    joiner.is_referred(10.0)
    assert joiner.attempt.waits_since == 10.0 - 1.5


@pytest.mark.parametrize(("took", "asks_at"), [(0.001, 0.101), (0.5, 38 / 32 * WAIT)])
def test_only_a_slow_refusal_keeps_a_joiner_waiting_for_the_first_seed(took, asks_at):
    joiner = behind_nine()
    joiner.attempt.unreachable(at(2), took, refused=True)
    assert [to for to, _ in joiner.sent()] == [at(2)], "it may have started since it refused"
    assert joiner.next_request()[:2] == (pytest.approx(asks_at), at(11))


def test_a_request_to_the_first_seed_is_repeated_once_when_its_connection_times_out():
    joiner = behind_nine()
    for now in (1.0, 1.1):
        joiner.attempt.unreachable(at(2), now)
    assert [(to, one.attempt, one.sender_waits, one.sender_is_candidate) for to, one in joiner.sent()] == [
        (at(2), 0, True, False)
    ]
    _, neighbour, request = joiner.next_request()
    joiner.attempt.on_replied(
        JoinReply(neighbour, OUTSIDE, None, 0, attempt=request.attempt, referral=at(2)), 2.5
    )
    assert (neighbour, *joiner.next_request()[:2]) == (at(11), 2.5, at(2))


def test_a_seed_whose_first_request_is_slow_uses_a_fuller_list_in_its_next_round():
    joiner = Joiner(2, 3, 1, founds=True)
    asked = []
    while (now := joiner.attempt.due) < 10 * WAIT and at(4) not in asked:
        joiner.attempt.wake(now)
        for output in joiner.context.outbox.drain():
            if isinstance(output, Discover):
                joiner.attempt.on_discovered([*map(at, (4, 2, 3, 1))])
            else:
                asked.append(output.to)
    assert asked == [at(3), at(4)], "a look-up after the round would come too late for the next"


def test_a_waiter_joins_only_the_crowd_of_the_earlier_of_two_broadcasters():
    joiner = behind_nine()
    joiner.is_asked(3, 0.1)
    assert joiner.next_request()[1] == at(3)
    joiner.is_asked(5, 0.2)
    assert at(5) not in [to for _, to, _ in list_asked(joiner, 3 * WAIT)]


def test_non_seeds_find_the_candidate_that_needs_them_although_the_first_seed_is_down():
    start = Start(24, expected := 25)
    non_seeds = [
        start.world.add(f"x{number}:7400", seeds=start.all, expected=expected, cluster_name="shop")
        for number in range(2)
    ]
    start.world.start(running := [*start.rest, *non_seeds])
    start.expect_cluster(running, 12)
    assert not {*non_seeds} & {*start.find_broadcasters()}


def test_a_waiter_stays_with_a_broadcaster_that_is_busy_but_runs():
    joiner = behind_nine()
    joiner.is_asked(2, 1.0)
    assert joiner.attempt.due == 1.0 + PATIENCE


@pytest.mark.parametrize("is_pending", [False, True])
def test_a_waiter_asks_a_seed_that_probes_it_as_a_member_unless_it_awaits_an_answer(is_pending):
    joiner = behind_nine()
    if not is_pending:
        joiner.hears(2, OUTSIDE, 1, 0.0)
    joiner.attempt.on_probed(at(30), HERE, 3, 0.1)
    assert (joiner.next_request()[:2] == (0.1, at(30))) is not is_pending


# -- the waits alone


def pacing_of(*seeds, **options):
    attempt = Joiner(*seeds, founds=True, **options).attempt
    return attempt._pacing, attempt._asking


BEHIND_NINE, PATIENCE = (*LONG[:9], 1, *LONG[9:]), len(LONG) / 32 * WAIT


@pytest.mark.parametrize(
    ("seeds", "expected", "sender", "crowd", "was_asked", "seconds"),
    [
        ((2, 3), 1, 3, 0, True, WAIT),
        ((2, 3), 1, 3, 0, False, WAIT),
        ((2, 3), 1, 3, 32, True, 2 * WAIT),
        ((2, 3), 5, 2, 32, True, 2 * WAIT),
        ((2, 3), 5, 3, 32, True, 0),
        ((2, 1), 1, 2, 32, False, 0),
        (BEHIND_NINE, 1, 2, 0, True, PATIENCE / 2),
        (BEHIND_NINE, 1, 2, 12, True, 0.75 * WAIT),
        (BEHIND_NINE, 1, 2, 99, True, PATIENCE),
    ],
)
def test_a_joiner_stays_with_a_seed_that_gathers_a_crowd(seeds, expected, sender, crowd, was_asked, seconds):
    pacing, asking = pacing_of(*seeds, expected=expected)
    reply, asked = (
        JoinReply(at(sender), OUTSIDE, None, 0, crowd=crowd),
        Asked(at(sender), 0) if was_asked else None,
    )
    assert pacing.wait_after_answer(asking, reply, asked, 0.0) == seconds


@pytest.mark.parametrize(("ended", "members"), [(HERE, ()), (None, (at(9),))], ids=["survivor", "evicted"])
def test_a_joiner_does_not_stay_with_a_former_member(ended, members):
    pacing, asking = pacing_of(2, 3)
    assert not pacing.wait_after_answer(
        asking, JoinReply(at(2), OUTSIDE, ended, 0, members), Asked(at(2), 0), 0
    )


def test_no_wait_passes_the_turn_to_broadcast():
    pacing, asking = pacing_of(*BEHIND_NINE)
    now = pacing._turn - 0.1
    assert pacing.wait_for_seed(asking, at(2), now) == pytest.approx(0.1)
    assert pacing.wait_after_answer(asking, JoinReply(at(2), OUTSIDE, None, 0), None, now) == pytest.approx(
        0.1
    )
    assert pacing.extend_wait(asking, now) == now + PATIENCE
    assert (pacing.is_waiting(now), pacing.is_waiting(pacing._turn)) == (True, False)


@pytest.mark.parametrize(
    ("crowd", "attempt", "was_asked", "is_busy"),
    [(0, 1, True, False), (0, 0, False, False), (0, 1, False, True), (20, 1, True, True)],
)
def test_a_crowd_or_a_late_answer_shows_a_busy_seed(crowd, attempt, was_asked, is_busy):
    pacing, asking = pacing_of(2, 3)
    asked = Asked(at(2), 0) if was_asked else None
    pacing.on_answered(JoinReply(at(2), OUTSIDE, None, 0, attempt=attempt, crowd=crowd), asked, 0.1)
    assert pacing.wait_for_seed(asking, at(3), 0.1) == NON_SEED_WAITS[-1 if crowd else 0] * WAIT
    pacing.on_answered(JoinReply(at(3), OUTSIDE, None, 0), None, 0.2)
    assert (pacing.is_busy, pacing.slowest) == (is_busy, 0)


@pytest.mark.parametrize(
    ("rank", "referral"), [(0, 30), (9, 99), (9, 2)], ids=["broadcaster", "no seed", "asked"]
)
def test_a_needless_referral_is_ignored(rank, referral):
    pacing, asking = pacing_of(*LONG[:rank], 1, *LONG[rank:])
    assert not pacing.try_referral(
        asking, JoinReply(at(3), OUTSIDE, None, 0, referral=at(referral)), None, 0.1
    )


def test_a_referral_is_followed_once_unless_it_comes_unasked():
    pacing, asking = pacing_of(*BEHIND_NINE)
    reply, asked = JoinReply(at(3), OUTSIDE, None, 0, referral=at(30)), Asked(at(3), 0)
    assert [pacing.try_referral(asking, reply, one, 0.1) for one in (asked, asked, None)] == [
        True,
        False,
        True,
    ]
    assert (pacing.waits_at(at(30), 0.1), asking.round.take()) == (True, at(3))


@pytest.mark.parametrize(("expected", "searches"), [(1, False), (2, True)])
def test_in_an_election_a_seed_that_hears_no_broadcast_searches_the_front_of_the_list(expected, searches):
    pacing, asking = pacing_of(*BEHIND_NINE, expected=expected)
    pacing.postpone(100.0)
    assert not pacing.on_requested(JoinRequest(at(20), OTHER, 1, 10, 9, 3), 0.0), "a later seed"
    overdue = ROUND * WAIT + 2 * PATIENCE
    assert pacing.order([], overdue)[1] != at(3)
    assert (pacing.order([], overdue + 0.1) == [*map(at, LONG)]) is searches
    waits = [
        pacing.wait_after_answer(asking, JoinReply(seed, OUTSIDE, None, 0), Asked(seed, 0), overdue + 0.1)
        for seed in (at(LONG[LONG_LIST - 1]), at(LONG[LONG_LIST]), at(99))
    ]
    assert waits == [0 if searches else PATIENCE / 2, PATIENCE / 2, PATIENCE / 2]
