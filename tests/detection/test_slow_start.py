"""After a bulk join, a member connects to one subject at a time, and to all of them in a bounded time."""

from functools import partial
from itertools import pairwise
from unittest.mock import patch

import pytest

from rapid import Settings
from rapid.detection import slow_start
from rapid.simulation import Uniform, World
from tests.detection.monitor_harness import Bench, at
from tests.support.markers import SLOW
from tests.virtual.availability import tree
from tests.virtual.availability.membership import form


def start(gathering=5.5, rtt=0.001, **options):
    """Return a member whose crowd of 100 took so many seconds to gather."""
    bench = Bench(size=100, **options)
    bench.monitor.stop()
    bench.monitor.on_joined(gathering, 100)
    bench.monitor.configure(bench.configuration, at(0), 0.0, 100)
    for subject in bench.subjects.values():
        subject.rtt = rtt
    return bench


def list_gaps(bench):
    """Return the seconds between the first probes, in the order of the rings."""
    bench.run(40.0)
    return [round(b - a, 6) for a, b in pairwise(bench.sent(subject)[0] for subject in bench.subjects)]


@pytest.mark.parametrize(("gathering", "rtt", "gap"), [(4.9, 0.01, 0), (5.1, 0.01, 0.4), (10, 0.25, 1)])
def test_the_answers_set_the_pace_down_to_one_connection_per_interval(gathering, rtt, gap):
    assert set(list_gaps(start(gathering, rtt))) == {gap}


@pytest.mark.parametrize(("gathering", "wait"), [(0.2, 0.15), (4, 3), (20, 15), (3600, 20)])
def test_first_probes_wait_for_most_of_the_gathering_and_20_intervals_at_most(gathering, wait):
    assert wait < start(gathering).monitor.due <= wait + 1


@pytest.mark.parametrize(("fault", "gap"), [("refuses_from", 0.04), ("silent_from", 1)])
def test_a_dead_subject_holds_the_next_up_for_one_probe_and_is_found(fault, gap):
    bench = start()
    setattr(bench.subjects[bench.one], fault, 0.0)
    first, *others = list_gaps(bench)
    assert (first, set(others), list(bench.verdicts)) == (gap, {0.04}, [bench.one])


@pytest.mark.parametrize(("is_busy", "gap"), [(False, 0.04), (True, 1.04)])
def test_only_a_busy_member_lets_a_view_change_go_first(is_busy, gap):
    bench = start()
    bench.changing, bench.is_busy, bench.timer_delay = True, is_busy, 0.06
    assert list_gaps(bench)[:2] == [gap, gap]


def test_a_busy_member_slows_down_further_after_l_subjects():
    bench = start(rtt=0.25)
    bench.is_busy, bench.timer_delay = True, 0.15
    gaps = list_gaps(bench)
    assert (gaps[:2], set(gaps[2:])) == ([1, 1], {3})


@pytest.mark.parametrize("is_busy", [False, True])
def test_a_busy_member_sends_only_urgent_probes_while_it_votes(is_busy):
    bench = start()
    bench.is_busy, bench.timer_delay = is_busy, 0.15
    with patch.object(bench.monitor, "wake", partial(bench.monitor.wake, collecting=True, voting=True)):
        bench.monitor.check(bench.other, 0.0)
        bench.run(20.0)
    assert {to for _, to in bench.probes} == ({bench.other} if is_busy else set(bench.subjects))
    bench.run(30.0)
    assert {to for _, to in bench.probes} == set(bench.subjects)


def test_the_turn_of_a_removed_subject_passes_to_the_next():
    bench = start(rtt=0.2)
    bench.until(lambda: bench.probes)
    del bench.monitor.edges[bench.one]
    assert set(list_gaps(bench)) == {1}


@pytest.mark.parametrize(("gathering", "is_asked", "probes"), [(8, False, 1), (4, False, 0), (4, True, 1)])
def test_a_reported_subject_is_probed_out_of_turn(gathering, is_asked, probes):
    bench = start(gathering)
    bench.monitor.check(last := list(bench.subjects)[-1], 0.0, is_asked=is_asked)
    bench.run(0.005)
    assert bench.probes == [(0.0, last)] * probes


def test_no_connection_is_brought_forward_while_another_opens():
    bench = start(rtt=0.2)
    bench.subjects[bench.other].rtt = 0.001
    for subject in bench.other, list(bench.subjects)[-1]:
        bench.monitor.check(subject, 0.0)
    bench.run(0.5)
    assert len(bench.probes) == 2


def test_one_answer_halves_the_probes():
    bench = start()
    bench.run(16.0)
    assert {round(b - a, 6) for a, b in pairwise(bench.sent(bench.one)[1:])} == {2}


@pytest.mark.parametrize("size", [pytest.param(70, marks=SLOW), pytest.param(150, marks=pytest.mark.verify)])
def test_a_kill_among_the_opening_connections_takes_no_flood(size):
    """It may take two views: one victim can reach H reports while the other's slow observers are below L."""
    figures = tree.kill_after_bootstrap(size, 0)
    assert (figures["floods"], figures["evictions"]) == (0, 0)


@pytest.mark.parametrize("size", [pytest.param(70, marks=SLOW), pytest.param(150, marks=pytest.mark.verify)])
@pytest.mark.parametrize(("silent", "seconds"), [(False, 10.0), (True, 25.0)])
def test_a_fifth_fails_in_the_instant_of_the_first_view(monkeypatch, silent, seconds, size):
    monkeypatch.setattr("rapid.detection.slow_start.SLOW_START", 0)  # open connections as thousands do
    world, members = form(3, 0)
    world.start(crowd := [world.add(f"joiner{number}:7400", seeds=members[:1]) for number in range(size)])
    world.expect_agreement(10.0)
    world.crash(crowd[: size // 5], silent=silent)
    world.expect_agreement(seconds)
    assert (world.newest.size, world.counts["Evicted"]) == (3 + size - size // 5, 0)


@pytest.mark.parametrize(("interval", "seconds"), [(0.2, 1), (1, 5), (10, 50)])
def test_a_longer_interval_raises_the_gathering_that_starts_slowly(interval, seconds):
    assert not slow_start.is_needed(seconds, interval)
    assert slow_start.is_needed(seconds + 0.1, interval)


@pytest.mark.parametrize("voters", [5, pytest.param(66, marks=SLOW)])
def test_a_kill_is_noticed_promptly_while_most_observers_have_not_connected(voters):
    world = World(1, Settings.wan(), latency=Uniform(0.06, 0.08), trace_limit=0)
    members = [world.add(f"m{number}:7400", votes=number < voters) for number in range(66)]
    with patch.object(slow_start, "SLOW_START", 0):
        world.start(members[0])
        world.expect_agreement(60.0)
        world.start()
        world.expect_agreement(120.0)
    world.run(12.0)
    world.crash(members[40])
    assert world.expect_agreement(120.0) < 10
    assert world.stats()["reports_requested"]


@pytest.mark.parametrize("interval", [0.5, 1.0])
def test_after_many_leaves_the_new_subjects_are_probed_ring_by_ring_within_four_intervals(interval):
    def list_first_probes(left):
        bench = Bench(size=100, settings=Settings(probe_interval=interval, probe_timeout=interval))
        bench.monitor.stop()
        bench.monitor.configure(bench.configuration, at(0), 0.0, left=left)
        bench.run(10.0)
        edges = sorted(bench.monitor.edges.items(), key=lambda item: item[1].rings)
        return [bench.sent(subject)[0] / interval for subject, _ in edges]

    assert max(list_first_probes(8)) <= 1 + Settings().batch_idle_window / interval
    spread = list_first_probes(9)
    assert all(a < b for a, b in pairwise(spread))
    assert 1 <= spread[0] < 2
    assert 3 < spread[-1] <= 4
