"""The reason that an alert gives for a faulty edge."""

from math import inf

import pytest

from rapid.detection.alert import AlertReason
from rapid.detection.edge import IDLE
from rapid.detection.failure_detector import FailureDetectorFactory
from tests.support.node_ids import id_of

from .monitor_harness import Bench, with_every_detector


@with_every_detector
@pytest.mark.parametrize("warm", [0.0, 20.0])
def test_a_subject_that_stops_answering_is_reported_as_silent(
    failure_detector: FailureDetectorFactory, warm: float
) -> None:
    bench = Bench(make_failure_detector=failure_detector)
    bench.run(warm)
    bench.subjects[bench.one].silent_from = bench.now
    bench.until_verdict(bench.one)
    assert bench.edge(bench.one).reason is AlertReason.SILENT


@with_every_detector
@pytest.mark.parametrize("warm", [0.0, 20.0])
def test_a_subject_that_refuses_connections_is_reported_as_refused(
    failure_detector: FailureDetectorFactory, warm: float
) -> None:
    bench = Bench(make_failure_detector=failure_detector)
    bench.run(warm)
    bench.subjects[bench.one].refuses_from = bench.now
    bench.until_verdict(bench.one)
    assert bench.edge(bench.one).reason is AlertReason.REFUSED


def test_refusals_after_unanswered_probes_are_reported_as_refused() -> None:
    bench = Bench()
    bench.run(20.0)
    bench.subjects[bench.one].silent_from = bench.now
    bench.run(2.5)
    bench.subjects[bench.one].refuses_from = bench.now
    bench.until_verdict(bench.one)
    assert bench.edge(bench.one).reason is AlertReason.REFUSED


def test_unanswered_probes_after_refusals_are_reported_as_silent() -> None:
    bench = Bench()
    bench.run(20.0)
    bench.subjects[bench.one].refuses_from = bench.now
    bench.follow(bench.monitor.on_refused(bench.one, bench.now))
    bench.run(0.15)
    bench.subjects[bench.one].refuses_from = inf
    bench.subjects[bench.one].silent_from = bench.now
    bench.until_verdict(bench.one)
    assert bench.edge(bench.one).reason is AlertReason.SILENT


@pytest.mark.parametrize("takes", [0.001, 0.5, 0.61, inf])
def test_a_subject_whose_health_check_fails_or_times_out_is_reported_as_unhealthy(takes: float) -> None:
    bench = Bench(checks=True)
    bench.run(20.0)
    bench.subjects[bench.one].passes = False
    bench.subjects[bench.one].takes = takes
    bench.until_verdict(bench.one)
    assert bench.edge(bench.one).reason is AlertReason.UNHEALTHY


@pytest.mark.parametrize(
    ("takes", "reason"),
    [
        (0.001, AlertReason.UNHEALTHY),  # nobody knows yet that there will be no ack
        (0.5, AlertReason.SILENT),
        (0.61, AlertReason.SILENT),
        (inf, AlertReason.SILENT),
    ],
)
def test_the_reason_for_a_silent_and_unhealthy_subject_is_what_fails_first(
    takes: float, reason: AlertReason
) -> None:
    bench = Bench(checks=True)
    bench.run(20.0)
    subject = bench.subjects[bench.one]
    subject.passes, subject.takes, subject.silent_from = False, takes, bench.now
    bench.until_verdict(bench.one)
    assert bench.edge(bench.one).reason is reason


def test_a_subject_replaced_by_another_process_is_reported_as_replaced() -> None:
    bench = Bench()
    bench.run(20.0)
    bench.subjects[bench.one].silent_from = bench.now
    bench.run(2.5)
    edge = bench.edge(bench.one)
    while edge.phase == IDLE:
        bench.run(0.1)
    bench.follow(bench.monitor.on_answered(bench.one, id_of("z"), edge.sequence, bench.now))
    assert bench.one in bench.verdicts
    assert edge.reason is AlertReason.REPLACED, "whatever failed before"


def test_an_answer_after_the_verdict_changes_neither_verdict_nor_reason() -> None:
    bench = Bench()
    bench.run(20.0)
    bench.subjects[bench.one].silent_from = bench.now
    bench.until_verdict(bench.one)
    bench.subjects[bench.one].silent_from = inf
    bench.run(1.5)
    edge = bench.edge(bench.one)
    assert edge.acked
    assert edge.faulty, "the window still holds four failures"
    assert edge.reason is AlertReason.SILENT
