"""Observers in a large cluster notice queues by late answers, and send less until those have drained."""

import pytest

from rapid.settings import Settings

from .monitor_harness import LAN, Bench, at


def delayed(rtt, size=60):
    bench = Bench(size)
    bench.run(10)
    bench.is_busy = True
    for subject in bench.subjects.values():
        subject.rtt = rtt
    return bench


@pytest.mark.parametrize(("rtt", "pause"), [(1.3, 8), (2.3, 12), (8.3, 16), (14.3, 16)])
def test_probes_become_rarer_as_the_queues_grow(rtt, pause):
    bench = delayed(rtt)
    bench.timer_delay = 0.07
    bench.run(200)
    *_, before, last = bench.sent(bench.one)
    assert (bench.delays.queueing, last - before) == pytest.approx((min(rtt - 0.3, 12), pause))


def test_the_usual_pace_returns_with_punctual_answers():
    bench = delayed(2.3)
    bench.run(30)
    for subject in bench.subjects.values():
        subject.rtt = 0.001
    bench.is_busy = False
    bench.run(90)
    *_, before, last = bench.sent(bench.one)
    assert (bench.delays.patience(bench.now), last - before) == pytest.approx((1, 2))
    assert not bench.verdicts


def test_an_outage_after_an_overload_is_noticed():
    bench = delayed(2.3)
    bench.run(30)
    for subject in bench.subjects.values():
        subject.silent_from = bench.now
    bench.run(70)
    assert (bench.verdicts.keys(), bench.delays.queueing) == (bench.subjects.keys(), 0)


@pytest.mark.parametrize("is_busy", [False, True])
def test_only_a_busy_member_takes_sudden_silence_for_a_queue(is_busy):
    bench = delayed(100)
    bench.is_busy = False
    while bench.edge(bench.one).streak:
        bench.delays.on_timer(bench.now - 0.1 * is_busy, bench.now)
        bench.run(0.01)
    assert bench.delays.queueing == pytest.approx(1.6 * is_busy, abs=0.05)


def test_probes_do_not_pile_up_behind_connections_that_are_opening():
    bench = Bench(60)
    for subject in bench.subjects.values():
        subject.rtt = 100
    bench.delays.on_timer(-0.03, 0)
    bench.run(7)
    assert len(bench.sent(bench.one)) == 2


@pytest.mark.parametrize("size", [LAN.full_mesh_limit, LAN.full_mesh_limit + 1])
def test_a_small_cluster_sees_queues_and_keeps_the_timeouts_of_its_fallbacks(size):
    bench = delayed(2.3, size)
    bench.run(30)
    assert bench.delays.patience(bench.now) == (12 if size > LAN.full_mesh_limit else 1)
    assert bench.delays.queueing == pytest.approx(2)


def test_members_open_their_connections_in_the_order_in_which_the_view_reached_them():
    times = []
    for seed, waited in enumerate((10.0, 12.0, 14.0)):
        bench = Bench(6, seed=seed, tick_origin=0.0)
        bench.monitor.stop()
        bench.monitor.on_joined(waited, 1000)
        bench.monitor.configure(bench.configuration, at(0), waited, 1000)
        times.append(bench.monitor.due)
    assert times == pytest.approx([18, 21.5, 25], abs=0.5)


@pytest.mark.parametrize(("rtt", "copies"), [(0.001, 2), (0.8, 1)])
def test_an_unanswered_probe_is_resent_only_without_queues(rtt, copies):
    bench = delayed(rtt)
    bench.run(30)
    bench.subjects[bench.one].silent_from = began = bench.now
    bench.until(lambda: not bench.edge(bench.one).streak)
    assert len([when for when in bench.sent(bench.one, began) if when < bench.now - 0.02]) == copies


def test_the_limits_of_the_pause_follow_the_probe_interval():
    bench = Bench(60, settings=Settings.lan(probe_interval=2.0, probe_timeout=1.2))
    bench.is_busy, bench.timer_delay = True, 0.14
    for subject in bench.subjects.values():
        subject.rtt = 28.6
    bench.run(400)
    *_, before, last = bench.sent(bench.one)
    assert (bench.delays.queueing, last - before) == pytest.approx((24, 32))


def test_an_answer_to_a_forgotten_probe_is_as_late_as_the_oldest_known_one():
    bench = Bench(60)
    for subject in bench.subjects.values():
        subject.silent_from = 0
    bench.run(8)
    edge = bench.edge(bench.one)
    oldest = min(edge.unanswered.values())
    assert 1 not in edge.unanswered
    assert edge.take_round_trip(0, bench.now) is None  # not a probe of the monitor
    assert edge.take_round_trip(1, bench.now) == pytest.approx(bench.now - oldest)


def test_refused_connections_are_no_sign_of_queues():
    bench = delayed(2.3)
    bench.run(30)
    for subject in bench.subjects.values():
        subject.refuses_from = bench.now
    bench.until(lambda: not any(edge.streak for edge in bench.monitor.edges.values()))
    assert bench.delays.queueing == 0


def test_a_process_outside_a_cluster_sees_no_queues():
    bench = delayed(2.3)
    bench.run(30)
    bench.monitor.stop()
    assert bench.delays.queueing == 0
