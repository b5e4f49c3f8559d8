"""The account of delay: a lag that fades with time, and late answers that are queueing or the network's."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rapid.detection.delays import ACCURACY, HALF_LIFE, PAUSE_PER_LAG, Delays
from rapid.detection.edge import Edge
from rapid.detection.failure_detector import WindowedDetector
from rapid.settings import Settings

from .monitor_harness import LAN, at, member, queue_up


def test_the_worst_delay_counts_and_fades() -> None:
    delays = Delays(LAN)
    delays.on_timer(9.8, 10.0)
    delays.on_timer(10.0, 10.1)
    assert delays.lag(10.0) == pytest.approx(0.2)
    assert delays.lag(10.0 + HALF_LIFE) == pytest.approx(0.1)
    assert delays.lag(10.0 + 10 * HALF_LIFE) == 0.0


def test_a_longer_delay_counts_as_the_limit() -> None:
    delays = Delays(LAN)
    delays.on_timer(0.0, 5.0)
    assert delays.lag(5.0) == 0.6


def test_the_ordinary_inaccuracy_of_timers_does_not_count_as_lag() -> None:
    delays = Delays(LAN)
    delays.on_timer(1.0, 1.0 + ACCURACY / 2)
    assert delays.lag(1.0 + ACCURACY / 2) == 0.0


def test_a_delay_of_the_accuracy_does_not_count_as_lag() -> None:
    delays = Delays(LAN)
    delays.on_timer(0.0, ACCURACY)
    assert delays.lag(ACCURACY) == 0.0


def test_the_least_lag_is_the_accuracy_of_timers() -> None:
    delays = Delays(LAN)
    delays.on_timer(-2 * ACCURACY, 0.0)
    assert delays.lag(HALF_LIFE) == ACCURACY


@given(st.lists(st.tuples(st.floats(0.0, 2.0), st.floats(0.0, 3.0)), max_size=30))
def test_the_lag_is_the_largest_of_all_fading_delays(calls: list[tuple[float, float]]) -> None:
    delays, now, measured = Delays(LAN), 0.0, []
    for late, pause in calls:
        due = now
        now += late
        delays.on_timer(due, now)
        if now - due > ACCURACY:
            measured.append((now, min(now - due, 0.6)))
        now += pause
    expected = max((late * 0.5 ** ((now - at) / HALF_LIFE) for at, late in measured), default=0.0)
    assert delays.lag(now) == pytest.approx(expected if expected >= ACCURACY else 0.0, abs=1e-9)


@pytest.mark.parametrize(
    ("late", "queueing"),
    [([0, 0, 3, 3], 0), ([3, 0, 2], 2), ([0.05] * 3, 0), ([0.07] * 3, 0.07)],
)
def test_more_than_half_of_the_subjects_must_be_clearly_late_for_a_queue(late, queueing):
    delays = Delays(LAN)
    delays.watch(60, (), [at(number) for number in range(len(late))])
    delays.on_timer(-0.01, 0.0)
    for number, seconds in enumerate(late):
        delays.on_answer(at(number), seconds + 0.3, 0.0)
    assert (delays.queueing, delays.lag(100)) == pytest.approx((queueing, min(queueing, 0.6)))


@pytest.mark.parametrize(("busy_at", "queueing"), [(-23.9, 2), (-24.1, 0)])
def test_late_answers_are_the_networks_unless_a_timer_was_late_too(busy_at, queueing):
    delays = Delays(LAN)
    delays.watch(60, (), [at(1)])
    delays.on_timer(busy_at - 0.1, busy_at)
    delays.on_answer(at(1), 2.3, 0.0)
    assert (delays.queueing, delays.probe_pause) == pytest.approx((queueing, 4 * queueing))
    assert delays.answer_timeout(100) == pytest.approx(3.3 + queueing)


@pytest.mark.parametrize(("late", "seconds", "pause"), [(3, 0.5, 0), (4, 0.5, 8), (16, 0.01, 2)])
def test_probes_pause_only_as_long_as_the_delays_of_many_timers_explain(late, seconds, pause):
    delays = Delays(LAN)
    delays.watch(60, (), [at(1)])
    for timer in reversed(range(40)):
        delays.on_timer(-seconds * (timer < late), 0.0)
    delays.on_answer(at(1), 2.3, 0.0)
    assert delays.probe_pause == pytest.approx(pause)


@pytest.mark.parametrize("slow", [1, 10])
def test_drained_queues_and_late_timers_fade_at_the_pace_of_the_probes(slow):
    delays = Delays(Settings.lan(probe_interval=slow, probe_timeout=0.6 * slow))
    queue_up(delays, 1.2 * slow, 0, probe_timeout=0.6 * slow)
    assert delays.gossip_pause(0) == pytest.approx((2 + 1.2) * slow)
    delays.on_answer(at(1), 0, 150)
    assert delays.lag(150) == 0
    patience = [delays.patience(150 + seconds * slow) for seconds in (0, 5, 10, 100)]
    assert patience == pytest.approx([12, 12, 6.5, 1])
    delays.on_timer(199.5, 200)
    assert delays.lag(200 + slow) == 0.25


@pytest.mark.parametrize(
    ("took", "refused", "count"), [(7.9, False, 1), (8.0, False, 2), (30, False, 3), (30, True, 1)]
)
def test_a_prolonged_miss_counts_for_the_probes_that_lag_has_prevented(took, refused, count):
    delays, edge = Delays(LAN), Edge(member(1), 1, WindowedDetector()(), 0.0)
    queue_up(delays, 2.0, 0.0)
    edge.sent_at = 0.0
    assert delays.count_failures(edge, took, refused=refused) == 1
    delays.links.record(at(1), 0.0, answered=False)
    assert delays.count_failures(edge, took, refused=refused) == count


def test_it_knows_its_subjects_and_paces_coordinators_by_the_lag():
    delays = Delays(LAN)
    delays.watch(3, (), [at(1)])
    delays.on_timer(0.0, 0.1)
    assert (delays.watches(at(1)), delays.watches(at(2)), delays.is_late(at(1))) == (True, False, False)
    assert delays.coordinator_pause(0.1) == pytest.approx(0.1 * PAUSE_PER_LAG)


def test_the_latency_is_the_shortest_round_trip_of_a_present_subject_that_answers():
    delays = Delays(LAN)
    delays.watch(20, (), [at(1), at(2), at(3)])
    for number in (1, 2, 3):
        delays.on_answer(at(number), number / 100, 0.0)
    delays.watch(19, [at(2), at(3)], ())
    assert delays.latency == 0.02
    delays.on_failure(Edge(member(2), 1, WindowedDetector()(), 0.0), 1.0, is_silent=True)
    assert delays.latency == 0.03


def test_late_answers_of_a_slow_minority_prolong_no_timeout():
    delays = Delays(LAN)
    delays.watch(5, (), [at(1), at(2)])
    for number in (1, 2):
        delays.on_answer(at(number), 0.5, 0.0)
    assert delays.slow_timeout == 0
    assert delays.answer_timeout(0.0) == LAN.probe_timeout / 2
