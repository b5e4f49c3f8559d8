"""When edges are probed, and when their subjects are found faulty."""

from collections import Counter
from collections.abc import Callable
from itertools import pairwise
from math import inf
from random import Random

import pytest

from rapid.detection.alert import AlertReason
from rapid.detection.edge import IDLE
from rapid.detection.failure_detector import (
    FailureDetectorFactory,
    PhiAccrualDetector,
    WindowedDetector,
)
from rapid.detection.monitor import Monitor
from rapid.detection.pacing import STABLE_AFTER
from rapid.detection.subject_reports import ring_bits
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Member
from rapid.settings import Settings
from tests.support.node_ids import id_of

from .monitor_harness import LAN, RTT, SLACK, Bench, Subject, at, member, with_every_detector


def test_subjects_are_probed_together_and_in_every_other_interval_once_stable() -> None:
    bench = Bench(size=30)
    assert len(bench.subjects) > 5
    bench.run(20.0)
    firsts = set()
    for endpoint in bench.subjects:
        times = bench.sent(endpoint)
        assert times[0] < 1.0
        apart = [round(after - before, 6) for before, after in pairwise(times)]
        # the one between begins those that all steady ones have in common
        assert apart[: STABLE_AFTER - 1] == [1.0] * (STABLE_AFTER - 1)
        assert apart[STABLE_AFTER - 1] in (1.0, 2.0)
        assert apart[STABLE_AFTER:] == [2.0] * (len(apart) - STABLE_AFTER)
        firsts.add(times[0])
    assert len(firsts) == 1
    assert bench.verdicts == {}


def test_a_subject_that_fails_to_answer_is_probed_at_once_and_then_once_an_interval() -> None:
    bench = Bench()
    bench.run(20.0)
    since = bench.now
    bench.subjects[bench.one].silent_from = since
    bench.until_verdict(bench.one)
    times = bench.sent(bench.one, since)[::2]  # each is sent twice
    assert [after - before for before, after in pairwise(times)] == pytest.approx([0.6, 1.0, 1.0])
    bench.subjects[bench.one].silent_from = inf
    bench.run(20.0)
    times = bench.sent(bench.one)[-5:]
    assert [after - before for before, after in pairwise(times)] == pytest.approx([2.0] * 4)
    others = bench.sent(bench.other)[-5:]
    assert times == pytest.approx(others), "with the others again"


def test_a_subject_that_has_become_stable_is_probed_with_the_other_stable_ones() -> None:
    bench = Bench()
    bench.run(bench.edge(bench.other).at + 0.5)
    restarted = Member(bench.one, id_of("r"))
    members = [m if m.endpoint != bench.one else restarted for m in bench.configuration.members]
    renewed = Configuration.of(bench.configuration.cluster_id, 2, members, bench.settings.k)
    bench.monitor.configure(renewed, at(0), bench.now)
    edge = bench.edge(bench.one)
    bench.until(lambda: edge.streak == STABLE_AFTER)
    assert bench.now < STABLE_AFTER + 2.0
    assert edge.at - edge.sent_at == pytest.approx(2 * LAN.probe_interval)
    assert edge.at == pytest.approx(bench.edge(bench.other).at)


@pytest.mark.parametrize("answers", [STABLE_AFTER - 1, STABLE_AFTER])
def test_only_a_stable_subject_is_probed_again_at_once_when_it_fails_to_answer(answers: int) -> None:
    bench = Bench()
    bench.until(lambda: bench.edge(bench.one).streak == answers)
    bench.subjects[bench.one].silent_from = since = bench.now
    bench.until(lambda: len(bench.sent(bench.one, since)) == 3)
    first, _, second = bench.sent(bench.one, since)
    apart = LAN.probe_timeout if answers >= STABLE_AFTER else LAN.probe_interval
    assert second - first == pytest.approx(apart)


def test_members_begin_to_probe_at_any_time_within_an_interval() -> None:
    settings = Settings.lan(probe_interval=4.0)
    firsts = [
        min(edge.at for edge in Bench(settings=settings, seed=n).monitor.edges.values()) for n in range(40)
    ]
    assert 0.0 <= min(firsts) - settings.batch_idle_window < 0.5
    assert 3.5 < max(firsts) - settings.batch_idle_window <= 4.0


def test_an_edge_holds_the_rings_on_which_its_subject_is_observed() -> None:
    bench = Bench()

    def right(configuration: Configuration) -> bool:
        watched = configuration.subjects(at(0))
        edges = bench.monitor.edges
        return edges.keys() == set(watched) and all(
            edge.rings == ring_bits(watched, endpoint) for endpoint, edge in edges.items()
        )

    assert right(bench.configuration)
    larger = Configuration.of(bench.configuration.cluster_id, 2, map(member, range(12)), bench.settings.k)
    bench.monitor.configure(larger, at(0), 1.0)
    assert right(larger)


def test_a_stopped_monitor_probes_nobody() -> None:
    bench = Bench()
    bench.run(5.0)
    sent = len(bench.probes)
    bench.monitor.stop()
    assert (bench.monitor.edges, bench.monitor.due) == ({}, inf)
    assert not bench.monitor.wake(bench.now + 10.0)
    assert not bench.monitor.faulty(bench.now)
    assert not bench.monitor.on_refused(bench.one, bench.now)
    assert (len(bench.probes), bench.verdicts) == (sent, {})


def test_a_monitor_works_without_counters_from_outside() -> None:
    monitor = Monitor(LAN, Random(1), WindowedDetector())
    monitor.configure(Bench().configuration, at(0), 0.0)
    asked = monitor.wake(monitor.due)
    assert len(asked) == len(monitor.edges)
    monitor.wake(100.0)  # a stall, which it counts
    assert not any(edge.faulty for edge in monitor.edges.values())
    assert {edge.reason for edge in monitor.edges.values()} == {AlertReason.UNSTATED}


class AtAQuarter(Random):
    """Draws the same number each time."""

    def random(self) -> float:
        return 0.25


def test_waking_later_than_a_probes_timeout_counts_as_a_stall() -> None:
    stats = Counter[str]()
    settings = Settings.lan(probe_timeout=0.5)
    monitor = Monitor(settings, AtAQuarter(), WindowedDetector(), stats=stats)
    monitor.configure(Bench().configuration, at(0), 0.0)
    assert monitor.due == 0.25
    asked = monitor.wake(0.75)
    assert stats["stalls"] == 0
    assert len(asked) == len(monitor.edges)
    for count in (1, 2):
        monitor.wake(monitor.due + 0.75)
        assert stats["stalls"] == count


def test_edges_that_are_due_at_the_same_time_are_all_probed() -> None:
    """Also one that comes back to it after a probe in between."""
    seed = next(seed for seed in range(99) if Random(seed).random() > 0.7)
    for number in range(5):
        bench = Bench(size=30, seed=seed)
        due = bench.edge(bench.one).at
        bench.monitor.probe_soon(list(bench.subjects)[number], 0.0)
        bench.run(due)
        assert {endpoint for when, endpoint in bench.probes if when == due} == bench.subjects.keys()


# -- in a hurry


def test_a_subject_that_was_never_probed_is_probed_at_once() -> None:
    bench = Bench()
    bench.monitor.probe_soon(bench.one, 0.0)
    assert bench.edge(bench.one).at == 0.0
    bench.monitor.probe_soon(at(99), 0.0)


def test_a_subject_that_was_just_probed_is_probed_again_after_the_retry_interval() -> None:
    bench = Bench()
    bench.until(lambda: bench.edge(bench.one).streak == 1)
    probed = bench.edge(bench.one).sent_at
    bench.monitor.probe_soon(bench.one, bench.now)
    assert bench.edge(bench.one).at == probed + LAN.probe_retry


def test_a_subject_with_an_open_probe_is_not_probed_again() -> None:
    bench = Bench()
    bench.subjects[bench.one].rtt = 0.2
    bench.until(lambda: bench.edge(bench.one).phase != IDLE)
    due = bench.edge(bench.one).at
    bench.monitor.probe_soon(bench.one, bench.now)
    assert (bench.edge(bench.one).phase == IDLE, bench.edge(bench.one).at) == (False, due)


def test_members_probe_at_different_times() -> None:
    times = set()
    for seed in range(5):
        bench = Bench(seed=seed)
        bench.run(2.0)
        times.add(bench.sent(bench.one)[0])
    assert len(times) == 5


def test_a_new_subject_may_miss_three_probes() -> None:
    bench = Bench()
    bench.subjects[bench.one].silent_from = 0.0
    assert 6.6 - SLACK <= bench.until_verdict(bench.one) <= 7.6 + SLACK


def test_refusals_of_a_new_subject_count_at_once() -> None:
    bench = Bench()
    bench.subjects[bench.one].refuses_from = 0.0
    assert bench.until_verdict(bench.one) < 1.5


def test_a_member_that_lags_waits_longer_for_answers() -> None:
    """Else a busy machine finds those faulty that are as slow as itself."""
    bench = Bench()
    bench.run(20.0)
    bench.subjects[bench.one].rtt = 0.9  # and the probe's timeout is 0.6
    for _ in range(300):
        bench.delays.on_timer(bench.now - 0.1, bench.now)
        bench.run(0.1)
    assert bench.verdicts == {}
    bench.run(20.0)
    assert list(bench.verdicts) == [bench.one]


@pytest.mark.parametrize(("lag", "interval"), [(0.0, 2.0), (0.04, 2.0), (0.08, 3.0), (0.5, 4.0)])
def test_a_member_that_lags_probes_the_healthy_less_often(lag: float, interval: float) -> None:
    """Where a machine has too many members, it is probes that it has too many of."""
    bench = Bench()

    def run(seconds: float) -> None:
        for _ in range(round(100 * seconds)):
            bench.delays.on_timer(bench.now - lag, bench.now)
            bench.run(0.01)

    run(20.0)
    since = bench.now
    run(20.0)
    sent = bench.sent(bench.one, since)
    assert [later - earlier for earlier, later in pairwise(sent)] == pytest.approx(
        [interval] * (len(sent) - 1)
    )
    assert len(sent) >= 4
    bench.subjects[bench.one].silent_from = bench.now
    run(40.0)
    assert list(bench.verdicts) == [bench.one]


def test_while_the_view_changes_a_stable_subject_is_probed_at_most_an_interval_later() -> None:
    bench = Bench()
    bench.run(20.0)
    bench.changing = True
    last = bench.sent(bench.one)[-1]
    bench.run(20.0)
    first, *others = [after - before for before, after in pairwise(bench.sent(bench.one, last))]
    assert first == pytest.approx(3.0)
    assert others == pytest.approx([2.0] * len(others))
    assert len(others) >= 8
    bench.subjects[bench.one].silent_from = since = bench.now
    bench.until_verdict(bench.one)
    retries = bench.sent(bench.one, since)[::2]
    assert [after - before for before, after in pairwise(retries)] == pytest.approx([0.6, 1.0, 1.0])


def test_a_view_change_defers_no_first_probe_and_none_of_a_refusing_subject() -> None:
    bench = Bench()
    bench.changing = True
    bench.run(4.0)
    assert [int(at) for at in bench.sent(bench.one)] == [0, 2]
    bench.run(20.0)
    bench.subjects[bench.one].refuses_from = bench.now
    bench.follow(bench.monitor.on_refused(bench.one, bench.now))
    assert bench.until_verdict(bench.one) == pytest.approx(0.3, abs=0.05)


def test_a_subject_counts_as_stable_after_its_fourth_answer_when_the_view_changes() -> None:
    bench = Bench()
    bench.until(lambda: bench.edge(bench.one).streak == STABLE_AFTER)
    bench.changing = True
    due = bench.edge(bench.one).at
    bench.run(due - bench.now + SLACK)
    assert bench.sent(bench.one, due - SLACK) == []
    assert bench.edge(bench.one).at == pytest.approx(due + LAN.probe_interval)


@pytest.mark.parametrize(
    ("lag", "after_failure", "is_deferred"), [(0.5, True, True), (0.0, True, False), (0.5, False, False)]
)
def test_a_busy_member_lets_the_removal_of_a_failed_one_spread_before_it_probes_again(
    lag: float, after_failure: bool, is_deferred: bool
) -> None:
    bench = Bench(size=30)
    bench.run(20.0)
    bench.delays.on_timer(bench.now - lag, bench.now)
    stay = [member(number) for number in range(30) if at(number) != bench.one]
    before, since = set(bench.subjects), bench.now
    smaller = Configuration.of(bench.configuration.cluster_id, 2, stay, LAN.k)
    bench.monitor.configure(smaller, at(0), since, after_failure=after_failure)
    assert set(bench.monitor.edges) - before
    bench.subjects = {endpoint: Subject() for endpoint in bench.monitor.edges}
    bench.run(4.0 + SLACK)
    waited = [bench.sent(endpoint, since)[0] - since for endpoint in bench.subjects]
    assert min(waited) >= 3.0 if is_deferred else max(waited) <= 2.0


def test_without_a_view_change_no_probe_is_deferred() -> None:
    bench = Bench()
    bench.run(20.0)
    due = bench.monitor.due
    assert {step.edge.subject.endpoint for step in bench.monitor.wake(due)} == set(bench.subjects)


@with_every_detector
def test_a_subject_that_falls_silent_is_faulty_after_about_four_intervals(
    failure_detector: FailureDetectorFactory,
) -> None:
    bench = Bench(make_failure_detector=failure_detector)
    bench.run(20.0)
    bench.subjects[bench.one].silent_from = bench.now
    assert 3.2 - SLACK <= bench.until_verdict(bench.one) <= 5.2 + SLACK
    assert list(bench.verdicts) == [bench.one]


def test_extra_probes_do_not_shorten_the_silence_that_phi_allows() -> None:
    """A subject that was asked often because others refused is not late when it is asked as ever."""
    bench = Bench(size=30, make_failure_detector=PhiAccrualDetector())
    bench.run(2.0)
    for _ in range(20):
        bench.monitor.probe_soon(bench.one, bench.now)
        bench.run(0.1)
    bench.subjects[bench.one].silent_from = bench.now
    assert bench.until_verdict(bench.one) >= 3.2 - SLACK


@with_every_detector
def test_one_lost_message_does_not_count_as_a_failure(failure_detector: FailureDetectorFactory) -> None:
    bench = Bench(make_failure_detector=failure_detector)
    bench.run(5.0)
    sent = len(bench.sent(bench.one))
    bench.subjects[bench.one].silent_from = bench.now
    while len(bench.sent(bench.one)) == sent:
        bench.run(0.01)
    bench.subjects[bench.one].silent_from = inf
    bench.run(30.0)
    times = bench.sent(bench.one)[sent:]
    assert times[1] - times[0] == pytest.approx(LAN.probe_timeout / 2)
    assert times[2] - times[0] == pytest.approx(2 * LAN.probe_interval)
    assert bench.verdicts == {}


def test_an_answer_of_another_process_at_the_address_is_a_verdict_at_once() -> None:
    bench = Bench()
    bench.run(5.0)
    bench.monitor.probe_soon(bench.one, bench.now)
    bench.run(0.1)
    while bench.edge(bench.one).phase == IDLE:
        bench.subjects[bench.one].rtt = 0.01
        bench.run(0.005)
    sequence = bench.edge(bench.one).sequence
    bench.follow(bench.monitor.on_answered(bench.one, id_of("z"), sequence - 1, bench.now))
    assert bench.verdicts == {}  # that ack is for some earlier probe, of an earlier process maybe
    bench.follow(bench.monitor.on_answered(bench.one, id_of("z"), sequence, bench.now))
    assert bench.verdicts == {bench.one: bench.now}


def test_every_probe_has_a_sequence_number_of_its_own() -> None:
    bench = Bench(checks=True)
    bench.run(10.0)
    numbers = [sequence for _, _, sequence in bench.checks]
    assert numbers == list(range(1, len(numbers) + 1))
    assert len(numbers) > 10


def test_an_edge_keeps_its_history_across_configurations_and_a_new_process_has_none() -> None:
    bench = Bench(size=6)
    bench.subjects[bench.one].silent_from = 0.0
    bench.until_verdict(bench.one)
    kept = bench.edge(bench.one)
    bench.verdicts.clear()
    bench.monitor.configure(bench.configuration, at(0), bench.now)
    bench.follow(bench.monitor.faulty(bench.now))
    assert bench.edge(bench.one) is kept
    assert list(bench.verdicts) == [bench.one]
    restarted = Member(bench.one, id_of("r"))
    members = [m if m.endpoint != bench.one else restarted for m in bench.configuration.members]
    renewed = Configuration.of(bench.configuration.cluster_id, 2, members, bench.settings.k)
    bench.monitor.configure(renewed, at(0), bench.now)
    assert not bench.edge(bench.one).faulty


def test_an_edge_has_its_subject_as_it_was_updated() -> None:
    bench = Bench(size=6)
    before = bench.edge(bench.one)
    updated = Member(bench.one, before.subject.node_id, {"health": "8081"})
    members = [m if m.endpoint != bench.one else updated for m in bench.configuration.members]
    configuration = Configuration.of(bench.configuration.cluster_id, 2, members, bench.settings.k)
    bench.monitor.configure(configuration, at(0), bench.now)
    assert bench.edge(bench.one) is before
    assert before.subject == updated


@pytest.mark.parametrize(
    ("crowd", "intervals"), [(0, 0.0), (30, 0.0), (100, 1.0), (200, 2.0), (10_000, 20.0)], ids=str
)
def test_new_subjects_are_probed_later_after_a_bulk_join(crowd: int, intervals: float) -> None:
    bench = Bench(size=6)
    bench.run(5.0)
    restarted = Member(bench.one, id_of("r"))
    members = [m if m.endpoint != bench.one else restarted for m in bench.configuration.members]
    renewed = Configuration.of(bench.configuration.cluster_id, 2, members, bench.settings.k)
    other = bench.edge(bench.other).at
    bench.monitor.on_joined(bench.settings.probe_interval / 0.75, 100)
    bench.monitor.configure(renewed, at(0), bench.now, crowd)
    interval = bench.settings.probe_interval
    waits = bench.edge(bench.one).at - bench.now
    assert intervals * interval < waits <= (intervals + 1) * interval
    assert bench.edge(bench.other).at == other, "one that is known already is probed as before"


@pytest.mark.parametrize(
    ("before", "options", "skipped"),
    [(0.101, {}, 0), (0.099, {}, 1), (0.005, {"after_failure": True}, 0), (0.101, {"leaves": True}, 1)],
)
def test_new_subjects_are_probed_with_the_others_once_the_view_has_spread(before, options, skipped) -> None:
    bench = Bench(size=6)
    bench.run(5.0)
    tick = bench.edge(bench.other).at
    restarted = Member(bench.one, id_of("r"))
    members = [m if m.endpoint != bench.one else restarted for m in bench.configuration.members]
    renewed = Configuration.of(bench.configuration.cluster_id, 2, members, bench.settings.k)
    bench.monitor.configure(renewed, at(0), tick - before, **options)
    assert bench.edge(bench.one).at == pytest.approx(tick + skipped * bench.settings.probe_interval)


def test_a_slow_join_into_a_small_cluster_does_not_count_for_each_later_joiner() -> None:
    bench = Bench(size=6, settings=Settings.lan())
    bench.monitor.stop()
    bench.monitor.on_joined(1.0, 2)
    bench.monitor.configure(bench.configuration, at(0), 0.0, 60)
    assert 1.5 < bench.monitor.due <= 2.5


def test_a_failure_detector_is_given_each_outcome_with_its_time() -> None:
    told: list[tuple[bool, float]] = []

    class Listener:
        faulty = False

        def record(self, answered: bool, now: float) -> None:
            told.append((answered, now))

    bench = Bench(size=2, make_failure_detector=Listener)
    bench.run(3.0)
    count = len(told)
    bench.subjects[bench.one].silent_from = bench.now
    bench.run(2.0)
    assert all(answered is True for answered, _ in told[:count])
    assert [answered for answered, _ in told[count:]] == [False] * (len(told) - count)
    assert all(answered is False for answered, _ in told[count:])
    assert len(told) > count
    assert [now for _, now in told[:count]] == pytest.approx([number + RTT for number in range(count)])
    assert [now for _, now in told[count:]] == pytest.approx(
        [number + LAN.probe_timeout for number in range(count, len(told))]
    )


@pytest.mark.parametrize("preset", [Settings.lan, Settings.wan, Settings.local])
@with_every_detector
def test_every_failure_detector_works_with_every_preset(
    failure_detector: FailureDetectorFactory, preset: Callable[[], Settings]
) -> None:
    settings = preset()
    bench = Bench(make_failure_detector=failure_detector, settings=settings)
    interval = settings.probe_interval
    bench.run(20 * interval)
    bench.subjects[bench.one].silent_from = bench.now
    took = bench.until_verdict(bench.one)
    timeout = settings.probe_timeout
    assert 2 * interval + 2 * timeout - SLACK <= took <= 4 * interval + 2 * timeout + SLACK
    bench.subjects[bench.other].refuses_from = bench.now
    assert bench.until_verdict(bench.other) <= interval + 5 * (settings.probe_retry + RTT)


def test_a_starved_subject_is_reported_after_four_probes_although_it_answers() -> None:
    bench = Bench()
    bench.run(20.0)
    bench.subjects[bench.one].silent_from, edge, reports = bench.now, bench.edge(bench.one), []
    for _ in range(4):
        bench.until(lambda before=edge.sequence: edge.sequence != before)
        assert not bench.monitor.on_starved(bench.one, edge.sequence - 1, bench.now)
        reports.append(len(bench.monitor.on_starved(bench.one, edge.sequence, bench.now)))
    assert reports == [0, 0, 0, 1]
    assert edge.reason is AlertReason.STARVED
