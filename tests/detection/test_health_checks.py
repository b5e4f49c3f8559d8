"""Health checks of the application: a probe succeeds when both the ack and the check do."""

from math import inf

import pytest

from rapid.detection.failure_detector import ConsecutiveDetector
from rapid.detection.pacing import STABLE_AFTER
from tests.support.node_ids import id_of

from .monitor_harness import SLACK, Bench


def test_each_probe_has_one_health_check() -> None:
    bench = Bench(checks=True)
    bench.run(5.0)
    bench.subjects[bench.one].silent_from = bench.now
    bench.run(5.0)
    checks = [sequence for _, endpoint, sequence in bench.checks if endpoint == bench.one]
    assert len(set(checks)) == len(checks) == 10
    # those that are not acknowledged are sent twice
    assert len(bench.sent(bench.one)) > 10


def test_without_the_option_no_health_check_is_requested() -> None:
    bench = Bench()
    bench.run(5.0)
    assert bench.checks == []


def test_a_subject_that_answers_and_fails_its_health_checks_is_faulty() -> None:
    bench = Bench(checks=True)
    bench.run(20.0)
    bench.subjects[bench.one].passes = False
    # the check says at once what silence says only in the end
    assert 3.0 - SLACK <= bench.until_verdict(bench.one) <= 5.0 + SLACK
    assert list(bench.verdicts) == [bench.one]


def test_a_failed_health_check_brings_no_probe_forward() -> None:
    bench = Bench(checks=True)
    bench.run(STABLE_AFTER - 1.0)
    began = bench.now
    bench.subjects[bench.one].passes = False
    bench.run(10.0)
    assert len(bench.sent(bench.one, since=began)) == 10


@pytest.mark.parametrize("takes", [0.61, 5.0, inf])
def test_a_health_check_that_times_out_counts_as_failed(takes: float) -> None:
    bench = Bench(checks=True)
    bench.run(20.0)
    bench.subjects[bench.one].takes = takes
    assert 3.6 - SLACK <= bench.until_verdict(bench.one) <= 5.6 + SLACK
    assert list(bench.verdicts) == [bench.one]


def test_a_slow_health_check_within_its_timeout_counts_as_passed() -> None:
    bench = Bench(checks=True, make_failure_detector=ConsecutiveDetector(1))
    for subject in bench.subjects.values():
        subject.takes = 0.59
    bench.run(30.0)
    assert bench.verdicts == {}
    # who has acknowledged and is being checked is sent no second message
    assert len(bench.sent(bench.one)) == STABLE_AFTER + (30 - STABLE_AFTER) // 2


def test_a_subject_that_passes_its_health_checks_and_never_answers_is_faulty() -> None:
    bench = Bench(checks=True)
    bench.run(20.0)
    bench.subjects[bench.one].silent_from = bench.now
    assert 3.2 - SLACK <= bench.until_verdict(bench.one) <= 5.2 + SLACK


def test_a_refusal_counts_before_the_health_check_has_ended() -> None:
    bench = Bench(checks=True)
    bench.run(20.0)
    bench.subjects[bench.one].refuses_from = bench.now
    bench.subjects[bench.one].takes = 0.5
    bench.follow(bench.monitor.on_refused(bench.one, bench.now))
    assert bench.until_verdict(bench.one) < 0.5


def test_a_health_check_of_an_earlier_probe_or_process_is_ignored() -> None:
    bench = Bench(checks=True, make_failure_detector=ConsecutiveDetector(1))
    for subject in bench.subjects.values():
        subject.rtt = subject.takes = 0.2
    while not bench.checks:
        bench.run(0.01)
    _, endpoint, sequence = bench.checks[0]
    node_id = bench.edge(endpoint).subject.node_id
    bench.follow(bench.monitor.on_health_checked(endpoint, node_id, sequence - 1, False, bench.now))
    bench.follow(bench.monitor.on_health_checked(endpoint, id_of("z"), sequence, False, bench.now))
    bench.run(10.0)
    bench.follow(bench.monitor.on_health_checked(endpoint, node_id, sequence, False, bench.now))
    bench.run(10.0)
    assert bench.verdicts == {}


@pytest.mark.parametrize("order", [("ack", "check"), ("check", "ack")])
def test_a_probe_has_an_outcome_once_both_ack_and_health_check_are_in(order: tuple[str, str]) -> None:
    bench = Bench(checks=True)
    bench.subjects[bench.one].silent_from = 0.0
    bench.subjects[bench.one].takes = inf
    while bench.edge(bench.one).sequence == 0:
        bench.run(0.01)
    edge = bench.edge(bench.one)
    outcomes = []
    for said in order:
        if said == "ack":
            bench.follow(bench.monitor.on_answered(bench.one, edge.subject.node_id, edge.sequence, bench.now))
        else:
            bench.follow(
                bench.monitor.on_health_checked(
                    bench.one, edge.subject.node_id, edge.sequence, True, bench.now
                )
            )
        outcomes.append(edge.outcomes)
    assert outcomes == [0, 1]
    assert not edge.faulty
