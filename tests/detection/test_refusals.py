"""A refused connection shows that the process is gone; silence does not."""

from itertools import pairwise
from math import inf
from random import Random

import pytest

from rapid.detection.alert import AlertReason
from rapid.detection.edge import INITIAL_MISSES_ALLOWED
from rapid.detection.failure_detector import ConsecutiveDetector, FailureDetectorFactory
from rapid.overlay.member import Member, NodeId

from .monitor_harness import LAN, RTT, SLACK, Bench, with_every_detector


@with_every_detector
@pytest.mark.parametrize("warm", [5.0, 60.0])
def test_a_refusing_subject_is_faulty_after_as_many_probes_as_a_silent_one(
    failure_detector: FailureDetectorFactory, warm: float
) -> None:
    bench = Bench(make_failure_detector=failure_detector)
    bench.run(warm)
    bench.subjects[bench.one].refuses_from = bench.now
    began = bench.now
    # as when the connection is reset by the process's end
    bench.follow(bench.monitor.on_refused(bench.one, bench.now))
    took = bench.until_verdict(bench.one)
    refusals = bench.sent(bench.one, since=began)
    assert len(refusals) in (4, 5)
    assert took <= len(refusals) * 0.1 + RTT + SLACK
    assert all(after - before == pytest.approx(0.1) for before, after in pairwise(refusals))
    assert list(bench.verdicts) == [bench.one]


@with_every_detector
def test_a_subject_that_refuses_from_the_first_probe_on_is_faulty(
    failure_detector: FailureDetectorFactory,
) -> None:
    bench = Bench(make_failure_detector=failure_detector)
    bench.subjects[bench.one].refuses_from = 0.0
    assert bench.until_verdict(bench.one) < 1.0 + 6 * 0.1


@with_every_detector
def test_a_subject_that_answers_between_refusals_is_not_faulty(
    failure_detector: FailureDetectorFactory,
) -> None:
    bench = Bench(make_failure_detector=failure_detector)
    bench.run(20.0)
    subject = bench.subjects[bench.one]
    for _ in range(20):
        began = bench.now
        subject.refuses_from = began
        bench.follow(bench.monitor.on_refused(bench.one, bench.now))
        while len(bench.sent(bench.one, since=began)) < 2:
            bench.run(0.01)
        subject.refuses_from = inf
        bench.run(12.0)
        # after two refusals an answer, and no hurry any more
        times = bench.sent(bench.one, since=began)
        assert 0.5 <= times[3] - times[2] <= 1.5 + SLACK
        apart = [round(after - before, 6) for before, after in pairwise(times[3:])]
        assert apart[:2] == [1.0, 1.0]
        assert apart[-2:] == [2.0, 2.0]
        assert apart == sorted(apart)
    assert bench.verdicts == {}


@with_every_detector
def test_a_refusal_of_a_repeated_probe_counts_like_any_other(
    failure_detector: FailureDetectorFactory,
) -> None:
    bench = Bench(make_failure_detector=failure_detector)
    bench.run(20.0)
    began = bench.now
    bench.subjects[bench.one].silent_from = began
    while len(bench.sent(bench.one, since=began)) < 2:
        bench.run(0.01)
    bench.subjects[bench.one].refuses_from = bench.now
    recorded = bench.edge(bench.one).outcomes
    bench.follow(bench.monitor.on_refused(bench.one, bench.now))
    refused_at = bench.now
    assert bench.edge(bench.one).outcomes == recorded + 1
    # its retry interval is over, so the next probe leaves at once; its timeout means nothing any more
    assert bench.until_verdict(bench.one) < 0.4 + RTT + SLACK
    retries = bench.sent(bench.one, since=refused_at)
    assert retries[0] == refused_at
    assert all(after - before == pytest.approx(0.1) for before, after in pairwise(retries))
    assert bench.edge(bench.one).outcomes - recorded in (4, 5)


@with_every_detector
def test_unanswered_and_refused_probes_add_up(failure_detector: FailureDetectorFactory) -> None:
    bench = Bench(make_failure_detector=failure_detector)
    bench.run(20.0)
    began, recorded = bench.now, bench.edge(bench.one).outcomes
    bench.subjects[bench.one].silent_from = began
    while len(bench.sent(bench.one, since=began)) < 5:
        bench.run(0.01)
    # the host was gone and is back, without the process
    bench.subjects[bench.one].refuses_from = bench.now
    assert bench.until_verdict(bench.one) < 1.0 + 2 * 0.1
    assert bench.edge(bench.one).outcomes - recorded in (4, 5)


def test_a_faulty_subject_is_probed_at_the_ordinary_interval() -> None:
    """One that is faulty and cannot be removed, for want of a quorum, is not probed at the retry's pace."""
    bench = Bench()
    bench.run(5.0)
    bench.subjects[bench.one].refuses_from = bench.now
    bench.until_verdict(bench.one)
    decided = bench.now
    for _ in range(100):
        bench.run(0.1)
        # other messages to it are refused, too
        bench.follow(bench.monitor.on_refused(bench.one, bench.now))
    assert len(bench.sent(bench.one, since=decided + 0.2)) <= 11
    for other in bench.subjects:
        assert len(bench.sent(other, since=decided + 0.2)) <= 11


def test_a_subject_that_is_silent_after_a_refusal_is_probed_at_the_ordinary_interval() -> None:
    bench = Bench(make_failure_detector=ConsecutiveDetector(20))
    bench.run(5.0)
    bench.subjects[bench.one].refuses_from = bench.now
    bench.follow(bench.monitor.on_refused(bench.one, bench.now))
    bench.run(0.25)
    bench.subjects[bench.one].refuses_from = inf
    bench.subjects[bench.one].silent_from = bench.now
    began = bench.now
    bench.run(10.0)
    assert len(bench.sent(bench.one, since=began)) <= 2 * 11


def test_a_refusal_does_not_use_up_the_misses_that_a_new_subject_may_have() -> None:
    """Its host was there before its process, and then the way to it has to be opened all the same."""
    bench = Bench()
    subject = bench.subjects[bench.one]
    subject.refuses_from = 0.0
    bench.until(lambda: bench.edge(bench.one).outcomes == 1)
    subject.refuses_from, subject.silent_from = inf, 0.0
    began = bench.now
    bench.until_verdict(bench.one)
    unanswered = len(bench.sent(bench.one, since=began)) / 2
    assert unanswered == INITIAL_MISSES_ALLOWED + LAN.detector_failures - 1


def test_a_refusal_brings_no_probe_of_other_subjects_forward() -> None:
    bench = Bench()
    bench.run(20.0)
    others = [endpoint for endpoint in bench.subjects if endpoint != bench.one]
    due = {other: bench.edge(other).at for other in others}
    bench.subjects[bench.one].refuses_from = bench.now
    bench.follow(bench.monitor.on_refused(bench.one, bench.now))
    assert {other: bench.edge(other).at for other in others} == due


@pytest.mark.parametrize(("phase", "most"), [({}, 0), ({"changing": True}, 1), ({"collecting": True}, 3)])
def test_probes_of_stable_subjects_wait_for_a_bounded_time_during_a_change(phase, most):
    bench = Bench()
    bench.run(20.5)
    edge = bench.edge(bench.one)
    due = edge.at
    while edge.sent_at < due:
        bench.monitor.wake(bench.monitor.due, **phase)
    assert edge.sent_at == pytest.approx(due + most)


@pytest.mark.parametrize(("before", "delay"), [(0.9, 1), (1.1, 0)])
def test_a_refusal_by_a_healthy_subject_defers_the_other_probes_of_the_next_interval(before, delay):
    bench = Bench()
    bench.run(20.0)
    edge = bench.edge(bench.other)
    bench.run(edge.at + 0.1 - bench.now)
    due = edge.at
    bench.run(due - before - bench.now)
    bench.monitor.on_refused(bench.one, bench.now)
    bench.run(before + 1.5)
    assert edge.sent_at == pytest.approx(due + delay)


@pytest.mark.parametrize(("rtt", "probes"), [(0.19, 4), (0.21, 3), (0.29, 3)])
def test_a_late_refusal_also_counts_for_the_retries_that_were_due_meanwhile(rtt, probes) -> None:
    bench = Bench()
    bench.run(20.0)
    bench.subjects[bench.one].refuses_from, bench.subjects[bench.one].rtt = bench.now, rtt
    bench.until_verdict(bench.one)
    assert len(bench.sent(bench.one, since=20.0)) == probes


@pytest.mark.parametrize(("lag", "pause"), [(0.0, 1), (0.07, 3), (0.5, 7)])
def test_a_busy_observer_seldom_probes_a_subject_that_it_has_reported_for_refusals(lag, pause) -> None:
    bench = Bench()
    bench.subjects[bench.one].refuses_from = 0.0
    bench.until_verdict(bench.one)
    bench.delays._recent_lag = lambda now: lag
    bench.run(30.0)
    *_, before, last = bench.sent(bench.one)
    assert last - before == pytest.approx(pause)


def test_a_subject_that_has_provably_ended_is_faulty_once_and_without_a_probe() -> None:
    bench = Bench()
    bench.run(5.0)
    edge = bench.edge(bench.one)
    [step] = bench.monitor.on_ended({edge.subject.node_id})
    assert (step.edge, edge.faulty, edge.reason) == (edge, True, AlertReason.REFUSED)
    assert not bench.monitor.on_ended({edge.subject.node_id})


@pytest.mark.parametrize(
    ("fault", "failed", "durable", "is_alone"),
    [
        ("refuses_from", 1, False, True),
        ("refuses_from", 1, True, False),
        ("refuses_from", 2, False, False),
        ("silent_from", 1, False, False),
    ],
)
def test_only_a_single_killed_subject_without_a_file_is_reported_as_alone(fault, failed, durable, is_alone):
    bench = Bench()
    bench.run(20.0)
    bench.edge(bench.one).subject = Member(bench.one, NodeId.draw(Random(1), durable=durable))
    for endpoint in (bench.one, bench.other)[:failed]:
        setattr(bench.subjects[endpoint], fault, bench.now)
    bench.until_verdict(bench.one)
    assert bench.is_alone[bench.one] is is_alone
