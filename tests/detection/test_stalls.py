"""A member does not count its own stalls as failures of its subjects."""

from math import inf

import pytest

from rapid.detection.edge import PROBED
from rapid.detection.failure_detector import (
    ConsecutiveDetector,
    FailureDetectorFactory,
    PhiAccrualDetector,
    WindowedDetector,
)
from rapid.settings import Settings

from .monitor_harness import SLACK, Bench, with_every_detector


@pytest.mark.parametrize("sleep", [1.0, 10.0])
@pytest.mark.parametrize(
    "failure_detector", [WindowedDetector(1, 1), ConsecutiveDetector(1), PhiAccrualDetector()]
)
def test_a_stall_fails_no_probe_that_was_on_its_way(
    failure_detector: FailureDetectorFactory, sleep: float
) -> None:
    bench = Bench(make_failure_detector=failure_detector)
    bench.run(20.0)
    for subject in bench.subjects.values():
        subject.rtt = 0.2
    while not all(bench.edge(endpoint).phase == PROBED for endpoint in bench.subjects):
        bench.run(0.01)
    bench.sleep(sleep)
    bench.follow(bench.monitor.wake(bench.now))  # timers come before the answers that have waited
    bench.run(5.0)
    assert bench.verdicts == {}
    assert bench.stats["stalls"] == 1


@with_every_detector
def test_a_members_own_stall_does_not_count_as_silence_of_its_subjects(
    failure_detector: FailureDetectorFactory,
) -> None:
    bench = Bench(make_failure_detector=failure_detector)
    bench.run(20.0)
    bench.sleep(30.0)
    bench.subjects[bench.one].silent_from = bench.now
    assert bench.until_verdict(bench.one) >= 3.2 - SLACK


def test_a_subject_has_its_full_timeout_when_the_member_wakes_late() -> None:
    bench = Bench(
        size=2, make_failure_detector=ConsecutiveDetector(1), settings=Settings.lan(probe_timeout=1.0)
    )
    bench.subjects[bench.one].silent_from = 0.0
    while not bench.sent(bench.one):
        bench.run(0.01)
    # the second message is due half a second after the first; this process is late by less than a timeout
    bench.sleep(1.4)
    bench.subjects[bench.one].silent_from = inf
    bench.run(5.0)
    assert bench.stats["stalls"] == 0
    assert bench.verdicts == {}


@pytest.mark.parametrize("sleep", [0.5, 0.9, 3.0, 10.0])
def test_a_member_that_keeps_stalling_finds_only_the_silent_subject_faulty(sleep: float) -> None:
    bench = Bench()
    bench.run(20.0)
    bench.subjects[bench.one].silent_from = bench.now
    while bench.now < 20.0 + 20.0 + 6 * sleep:
        bench.sleep(sleep)
        bench.delays.on_timer(bench.monitor.due, bench.now)
        bench.follow(bench.monitor.wake(bench.now))
        bench.run(0.1)
    assert list(bench.verdicts) == [bench.one]
