"""Verified joiners are held while more arrive, but not for ever."""

from math import inf
from types import SimpleNamespace

import pytest

from rapid.detection.delays import Delays
from rapid.protocol.admission import intake as intakes
from rapid.protocol.admission.intake import INTERRUPTIONS, JoinBatch
from rapid.settings import Settings

from .joiners import joiner


def new_intake(lag=None):
    return JoinBatch(Settings.lan(), lag or Delays(Settings.lan()))


def stream(intake, gap):
    """Add joiners at this pace until the hold ends, and return that time."""
    number = 0
    while intake.due > (now := number * gap):
        intake.expect(joiner(0xFF).endpoint, now)  # never verified
        intake.add(joiner(number), now)
        number += 1
    return intake.due


def test_the_hold_is_short_for_one_joiner_and_long_while_another_is_expected():
    intake = new_intake()
    intake.expect(joiner(1).endpoint, 1.0)
    assert intake.due == inf
    intake.add(joiner(1), 1.0)
    assert intake.due == pytest.approx(1.02)
    intake.expect(joiner(2).endpoint, 1.01)
    assert intake.due == pytest.approx(1.01 + 3 * 0.1002)
    intake.add(joiner(2), 1.1)
    intake.add(joiner(2), 1.12)
    intake.expect(joiner(1).endpoint, 1.12)
    assert intake.due == pytest.approx(1.1 + 0.1002 / 2), "repetitions change nothing"
    assert intake.take() == [joiner(1), joiner(2)]
    assert (intake.take(), intake.due) == ([], inf)


def test_a_large_crowd_and_lag_lengthen_the_quiet_time():
    lag = Delays(Settings.lan())
    lag.on_timer(0.0, 0.5)
    assert new_intake(lag).quiet_time(2000, 0.5) == pytest.approx(0.3 + 0.5)


@pytest.mark.parametrize(
    ("took", "lag", "counts"), [(2.0, 0.2, 2.0), (100.0, 0.2, 8.0), (2.0, 0.01, 1.0), (2.0, 0.0, 0.0)]
)
def test_a_slow_verification_lengthens_the_waits_of_a_lagging_seed_for_one_batch(took, lag, counts):
    intake = new_intake(SimpleNamespace(lag=lambda now: lag))
    intake.expect(joiner(1).endpoint, -took)
    intake.add(joiner(1), 0.0)
    assert intake.due == 0.02, "a lone joiner does not wait for it"
    intake.expect(joiner(2).endpoint, 0.0)
    assert intake.due == pytest.approx(3 * (0.1002 + lag + counts / 4))
    assert stream(intake, 0.25) > 3 * counts
    intake.take()
    assert stream(intake, 0.25) < 2.5


def test_a_slow_stream_enters_in_parts():
    assert stream(new_intake(), 0.25) == pytest.approx(1.5 + 8 * 0.01)


def test_a_seed_that_lags_holds_a_stream_longer():
    class Steady:
        def lag(self, now):
            return 0.5

    assert stream(new_intake(Steady()), 0.25) == pytest.approx(3.0 + 15 * 0.02)


def test_view_changes_cannot_starve_the_joiners():
    intake = new_intake()
    for _ in range(INTERRUPTIONS):
        intake.interrupt()  # nobody was held
        assert stream(intake, 0.25) > 1.5
        intake.interrupt()
    assert stream(intake, 0.25) == 0.5
    intake.take()
    for _ in range(INTERRUPTIONS):
        assert stream(intake, 0.25) > 1.5
        intake.interrupt()


def test_a_joiner_that_gives_up_is_neither_held_nor_expected():
    intake = new_intake()
    intake.add(joiner(1), 0.0)
    intake.expect(joiner(2).endpoint, 0.0)
    assert [intake.discard(joiner(number).endpoint) for number in (1, 2)] == [True, False]
    intake.add(joiner(3), 0.1)
    assert (intake.due, intake.take()) == (pytest.approx(0.12), [joiner(3)])


def test_expected_joiners_are_bounded(monkeypatch):
    monkeypatch.setattr(intakes, "LIMIT", 1)
    intake = new_intake()
    intake.add(joiner(1), 0.0)
    intake.expect(joiner(2).endpoint, 0.0)
    due = intake.due
    intake.expect(joiner(3).endpoint, 0.1)
    assert intake.due == due
