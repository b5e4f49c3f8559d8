"""Observers in a large cluster notice queues by late answers, and send less until those have drained."""

import pytest

from rapid.detection.timer_lag import TimerLag
from rapid.overlay.configuration import Configuration
from rapid.settings import Settings

from .monitor_harness import LAN, Bench, at, member


def delayed(rtt, size=60):
    bench = Bench(size)
    bench.run(10)
    for subject in bench.subjects.values():
        subject.rtt = rtt
    return bench


@pytest.mark.parametrize(("rtt", "pause"), [(1.3, 8), (2.3, 12), (8.3, 16), (14.3, 16)])
def test_probes_become_rarer_as_the_queues_grow(rtt, pause):
    bench = delayed(rtt)
    bench.run(200)
    *_, before, last = bench.sent(bench.one)
    assert (bench.lag.queueing, last - before) == pytest.approx((min(rtt - 0.3, 12), pause))


def test_the_usual_pace_returns_with_punctual_answers():
    bench = delayed(2.3)
    bench.run(30)
    for subject in bench.subjects.values():
        subject.rtt = 0.001
    bench.run(90)
    *_, before, last = bench.sent(bench.one)
    assert (bench.lag.patience(bench.now), last - before) == pytest.approx((1, 2))
    assert not bench.verdicts


def test_an_outage_after_an_overload_is_noticed():
    bench = delayed(2.3)
    bench.run(30)
    for subject in bench.subjects.values():
        subject.silent_from = bench.now
    bench.run(70)
    assert (bench.verdicts.keys(), bench.lag.queueing) == (bench.subjects.keys(), 0)


@pytest.mark.parametrize("is_busy", [False, True])
def test_only_a_busy_member_takes_sudden_silence_for_a_queue(is_busy):
    bench = delayed(100)
    while bench.edge(bench.one).streak:
        bench.lag.on_called(bench.now - 0.1 * is_busy, bench.now)
        bench.run(0.01)
    assert bench.lag.queueing == pytest.approx(1.6 * is_busy, abs=0.05)


def test_probes_do_not_pile_up_behind_connections_that_are_opening():
    bench = Bench(60)
    for subject in bench.subjects.values():
        subject.rtt = 100
    bench.lag.on_called(-0.03, 0)
    bench.run(7)
    assert len(bench.sent(bench.one)) == 2


@pytest.mark.parametrize("size", [LAN.full_mesh_limit, LAN.full_mesh_limit + 1])
def test_a_small_cluster_keeps_its_timeouts(size):
    bench = delayed(2.3, size)
    bench.run(30)
    assert bench.lag.patience(bench.now) == (12 if size > LAN.full_mesh_limit else 1)
    few = Configuration.of(bench.configuration.cluster_id, 2, map(member, range(3)), LAN.k)
    bench.monitor.configure(few, at(0), bench.now)
    assert bench.lag.queueing == 0


@pytest.mark.parametrize(
    ("delays", "queueing"),
    [([], 0), ([0, 0, 3, 3], 0), ([3, 0, 2], 2), ([0.05] * 3, 0), ([0.06] * 3, 0.06)],
)
def test_more_than_half_of_the_subjects_must_be_clearly_late(delays, queueing):
    lag = TimerLag(0.6)
    lag.is_large = True
    lag.measure_queueing(delays, 0)
    assert (lag.queueing, lag.at(100)) == (queueing, min(queueing, 0.6))


@pytest.mark.parametrize("slow", [1, 10])
def test_drained_queues_and_late_timers_fade_at_the_pace_of_the_probes(slow):
    lag = TimerLag(0.6 * slow, slow)
    lag.is_large = True
    lag.measure_queueing([1.2 * slow], 0)
    lag.measure_queueing([0], 100)
    assert lag.at(100) == 0
    assert [lag.patience(100 + seconds * slow) for seconds in (0, 5, 10, 100)] == pytest.approx(
        [12, 12, 6.5, 1]
    )
    lag.on_called(199.5, 200)
    assert lag.at(200 + slow) == 0.25


def test_members_open_their_connections_in_turn_after_a_bulk_join():
    times = []
    for seed in range(40):
        bench = Bench(6, seed=seed, tick_origin=0.0)
        bench.monitor.stop()
        bench.monitor.configure(bench.configuration, at(0), 10.0, 1000)
        times.append(bench.monitor.due)
    assert len(set(times)) == 40
    assert (min(times), max(times)) == pytest.approx((14, 16), abs=0.2)


@pytest.mark.parametrize(("rtt", "copies"), [(0.001, 2), (0.8, 1)])
def test_an_unanswered_probe_is_resent_only_without_queues(rtt, copies):
    bench = delayed(rtt)
    bench.run(30)
    bench.subjects[bench.one].silent_from = began = bench.now
    bench.until(lambda: not bench.edge(bench.one).streak)
    assert len([when for when in bench.sent(bench.one, began) if when < bench.now - 0.02]) == copies


def test_the_limits_of_the_pause_follow_the_probe_interval():
    bench = Bench(60, settings=Settings.lan(probe_interval=2.0, probe_timeout=1.2))
    for subject in bench.subjects.values():
        subject.rtt = 28.6
    bench.run(400)
    *_, before, last = bench.sent(bench.one)
    assert (bench.lag.queueing, last - before) == pytest.approx((24, 32))


def test_an_answer_to_a_forgotten_probe_is_as_late_as_the_oldest_known_one():
    bench = Bench(60)
    for subject in bench.subjects.values():
        subject.silent_from = 0
    bench.run(8)
    edge = bench.edge(bench.one)
    oldest = min(edge.unanswered.values())
    assert 1 not in edge.unanswered
    bench.monitor.on_answered(bench.one, edge.subject.node_id, 0, bench.now)  # not a probe of the monitor
    assert edge.queued == 0
    bench.monitor.on_answered(bench.one, edge.subject.node_id, 1, bench.now)
    assert edge.queued == pytest.approx(bench.now - oldest - 0.3)


def test_refused_connections_are_no_sign_of_queues():
    bench = delayed(2.3)
    bench.run(30)
    for subject in bench.subjects.values():
        subject.refuses_from = bench.now
    bench.until(lambda: not any(edge.streak for edge in bench.monitor.edges.values()))
    assert bench.lag.queueing == 0


def test_a_process_outside_a_cluster_sees_no_queues():
    bench, new = delayed(2.3), TimerLag(0.6)
    bench.run(30)
    bench.monitor.stop()
    new.measure_queueing([1.0], 0)
    assert (bench.lag.queueing, new.queueing, new.is_large, TimerLag(0.6).expected(0)) == (0, 0, False, 0)
