"""The lag of a process: the longest of its timers' late calls, fading with time."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rapid.detection import timer_lag
from rapid.detection.timer_lag import ACCURACY, HALF_LIFE, TimerLag


def test_the_worst_delay_counts_and_fades() -> None:
    lag = TimerLag(0.6)
    lag.on_called(9.8, 10.0)
    lag.on_called(10.0, 10.1)
    assert lag.at(10.0) == pytest.approx(0.2)
    assert lag.at(10.0 + HALF_LIFE) == pytest.approx(0.1)
    assert lag.at(10.0 + 10 * HALF_LIFE) == 0.0


def test_a_longer_delay_counts_as_the_limit() -> None:
    lag = TimerLag(0.6)
    lag.on_called(0.0, 5.0)
    assert lag.at(5.0) == 0.6


def test_the_ordinary_inaccuracy_of_timers_does_not_count_as_lag() -> None:
    lag = TimerLag(0.6)
    lag.on_called(1.0, 1.0 + ACCURACY / 2)
    assert lag.at(1.0 + ACCURACY / 2) == 0.0


def test_a_delay_of_the_accuracy_does_not_count_as_lag() -> None:
    lag = TimerLag(0.6)
    lag.on_called(0.0, ACCURACY)
    assert lag.at(ACCURACY) == 0.0


def test_the_least_lag_is_the_accuracy_of_timers() -> None:
    lag = TimerLag(0.6)
    lag.on_called(-2 * ACCURACY, 0.0)
    assert lag.at(HALF_LIFE) == ACCURACY


def test_a_delay_counts_half_after_its_half_life(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(timer_lag, "HALF_LIFE", 4.0)
    lag = TimerLag(0.6)
    lag.on_called(-0.2, 0.0)
    assert lag.at(4.0) == pytest.approx(0.1)


@given(st.lists(st.tuples(st.floats(0.0, 2.0), st.floats(0.0, 3.0)), max_size=30))
def test_the_lag_is_the_largest_of_all_fading_delays(calls: list[tuple[float, float]]) -> None:
    lag, now, delays = TimerLag(0.6), 0.0, []
    for late, pause in calls:
        due = now
        now += late
        lag.on_called(due, now)
        if now - due > ACCURACY:
            delays.append((now, min(now - due, 0.6)))
        now += pause
    expected = max((late * 0.5 ** ((now - at) / HALF_LIFE) for at, late in delays), default=0.0)
    assert lag.at(now) == pytest.approx(expected if expected >= ACCURACY else 0.0, abs=1e-9)
