"""With a long list, one seed asks everybody, and the others wait for it."""

from __future__ import annotations

from itertools import pairwise

import pytest

from rapid.protocol.join.outcome import FoundCluster
from tests.protocol.harness import at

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
    return next(now for now, _, request in list_asked(joiner, 20 * WAIT) if not request.waits)


def test_a_later_seed_asks_only_the_first_seed_and_its_neighbour_while_the_first_calls():
    joiner, asked = Joiner(*LONG[:9], 1, *LONG[9:], founds=True), set()
    joiner.hears(2, OUTSIDE, 1, 0.0)
    for second in range(1, 40):
        for now, to, request in list_asked(joiner, second):
            assert request.waits
            asked.add(to)
            joiner.hears(next(number for number in LONG if at(number) == to), OUTSIDE, request.attempt, now)
        joiner.is_asked(2, second)
    assert (joiner.asked_first, asked, joiner.outcome) == ([at(2)], {at(2), at(11)}, None)


def test_seeds_take_over_from_silent_ones_in_the_order_of_their_ranks():
    turns = [find_turn(rank) for rank in (1, 2, 4, 8, 32)]
    assert all(later > earlier + WAIT / 5 for earlier, later in pairwise(turns))
    assert 2 * WAIT <= turns[0] < turns[-1] < 6 * WAIT


def test_a_caller_founds_a_cluster_only_after_it_has_asked_every_seed():
    joiner = Joiner(1, *LONG, founds=True)
    asked = [to for _, to, _ in list_asked(joiner, 20 * WAIT)]
    assert isinstance(joiner.outcome, FoundCluster)
    assert {*joiner.asked_first, *asked} == {*map(at, LONG)}


@pytest.mark.parametrize("stale", [range(2, 5), LONG], ids=["short", "long"])
def test_a_client_asks_the_seed_of_a_late_look_up_next(stale):
    joiner = Joiner(*stale)
    joiner.attempt.on_discovered([at(50)])
    assert joiner.next_request()[1] == at(50)
