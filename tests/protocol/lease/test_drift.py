"""Durations hold by the slowest and by the fastest clock, and have no more margin than that needs."""

import pytest

from rapid.protocol.lease.drift import at_least, at_least_there, at_most

SLOW, FAST = 0.9, 1.1
"""What these clocks show after one true second."""


def test_by_the_slowest_clock_a_lease_ends_just_in_time() -> None:
    assert at_most(2.0) / SLOW == pytest.approx(2.0)


def test_the_fastest_clock_waits_just_long_enough() -> None:
    assert at_least(2.0) / FAST == pytest.approx(2.0)


def test_the_fastest_clock_waits_just_long_enough_for_the_slowest() -> None:
    assert at_least_there(2.0) / FAST * SLOW == pytest.approx(2.0)
