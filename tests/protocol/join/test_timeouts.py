"""Joiners wait longer for silent and for crowded seeds."""

from __future__ import annotations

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
