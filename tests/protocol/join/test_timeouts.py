"""Joiners wait longer for silent and for crowded seeds."""

from __future__ import annotations

from math import inf

from rapid.protocol.join.timeouts import Timeouts
from rapid.settings import Settings

SETTINGS = Settings.lan(join_attempt_timeout=2.0, join_timeout=100.0)


def waits(timeouts, count, *, is_last=False, backs_off=True):
    return [timeouts.wait_for_seed(is_last=is_last, backs_off=backs_off) for _ in range(count)]


def test_the_wait_grows_fourfold_until_a_seed_answers():
    timeouts = Timeouts(SETTINGS)
    assert waits(timeouts, 4) == [0.5, 2.0, 8.0, 8.0]
    assert waits(timeouts, 2, backs_off=False) == [0.5, 0.5]
    timeouts.on_heard()
    assert waits(timeouts, 1) == [0.5]
    timeouts.on_heard()
    assert waits(timeouts, 2, is_last=True) == [2.0, 8.0]
    timeouts.on_heard(crowd=20)
    assert waits(timeouts, 1) == [8.0]


def test_the_wait_in_a_crowd_grows_with_it_up_to_a_bound():
    assert [Timeouts(SETTINGS).wait_in_crowd(1.0, crowd) for crowd in (0, 32, 10_000)] == [1.0, 5.0, 30.0]
    assert Timeouts(Settings.lan(join_timeout=10.0)).wait_in_crowd(1.0, 10_000) == 5.0


def test_only_a_larger_crowd_or_a_newer_view_is_progress():
    timeouts = Timeouts(SETTINGS)
    replies = [(0, 1), (1, 0), (1, 20), (1, 20), (1, 19), (1, 21), (2, 17), (1, 50)]
    assert [timeouts.is_progress(*reply) for reply in replies] == [1, 0, 1, 0, 0, 1, 1, 0]


def test_without_a_crowd_the_usual_wait_is_not_bounded():
    assert Timeouts(SETTINGS).wait_in_crowd(60.0, 0) == 60.0


def test_many_silent_seeds_share_three_timeouts_after_the_first_three_waits():
    timeouts = Timeouts(SETTINGS)
    assert [timeouts.limit_wait(6, now) for now in (10.0, 15.0, 20.0)] == [10.5, 5.5, 1.0]
    assert [timeouts.limit_wait(seeds, 30.0) for seeds in (5, 12, 1000)] == [inf, 0.5, 0.1]
    timeouts.renew_patience()
    assert timeouts.limit_wait(6, 30.0) == 10.5


def test_no_seed_is_hurried_once_one_was_busy():
    timeouts = Timeouts(SETTINGS)
    timeouts.renew_patience(is_busy=True)
    timeouts.renew_patience()
    assert timeouts.limit_wait(60, 0.0) == inf
