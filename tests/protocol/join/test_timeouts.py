"""Joiners wait longer at crowded seeds."""

from rapid.protocol.join.timeouts import wait_in_crowd
from rapid.settings import Settings

SETTINGS = Settings.lan(join_attempt_timeout=2.0, join_timeout=100.0)


def test_the_wait_in_a_crowd_grows_with_it_up_to_a_bound():
    assert [wait_in_crowd(SETTINGS, 1.0, crowd) for crowd in (0, 32, 10_000)] == [1.0, 5.0, 30.0]
    assert wait_in_crowd(Settings.lan(join_timeout=10.0), 1.0, 10_000) == 5.0


def test_without_a_crowd_the_usual_wait_is_not_bounded():
    assert wait_in_crowd(SETTINGS, 60.0, 0) == 60.0
