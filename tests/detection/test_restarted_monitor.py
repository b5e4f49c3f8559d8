"""Whom a member reports that was restarted itself: others may be starting as well."""

from itertools import pairwise
from math import inf

import pytest

from rapid.detection.edge import IDLE
from rapid.overlay.member import Endpoint
from rapid.settings import Settings

from .monitor_harness import LAN, Bench


def test_a_restarted_member_reports_nobody_who_may_be_starting_as_well() -> None:
    bench = Bench()
    bench.monitor.await_restarts(0.0)
    for endpoint in (bench.one, bench.other):
        bench.subjects[endpoint].silent_from = 0.0
    bench.run(LAN.quorum_timeout)
    assert bench.verdicts == {}
    times = bench.sent(bench.one)[::2]  # each is sent twice
    assert [after - before for before, after in pairwise(times)] == pytest.approx(
        [LAN.probe_interval] * (len(times) - 1)
    )
    bench.subjects[bench.other].silent_from = inf
    assert bench.until_verdict(bench.one) < 10.0
    bench.run(10.0)
    assert list(bench.verdicts) == [bench.one]


def test_a_restarted_member_reports_a_subject_that_has_answered() -> None:
    bench = Bench()
    bench.monitor.await_restarts(0.0)
    bench.until(lambda: bench.edge(bench.one).streak == 1)
    bench.subjects[bench.one].silent_from = bench.now
    bench.until_verdict(bench.one)
    assert bench.now < LAN.quorum_timeout


def test_refusals_count_from_the_end_of_that_time_on() -> None:
    bench = Bench()
    bench.subjects[bench.one].silent_from = 0.0
    bench.until(lambda: bench.edge(bench.one).phase != IDLE)
    bench = Bench(settings=Settings.lan(quorum_timeout=bench.now))
    bench.subjects[bench.one].silent_from = 0.0
    bench.monitor.await_restarts(0.0)
    bench.run(bench.settings.quorum_timeout)
    bench.monitor.on_refused(bench.one, bench.now)
    assert bench.edge(bench.one).outcomes == 1


def test_a_subject_that_has_resumed_is_not_judged_by_the_misses_of_its_predecessor() -> None:
    bench = Bench()
    bench.run(10.0)
    bench.subjects[bench.one].silent_from = 0.0
    bench.until_verdict(bench.one)
    rings = bench.edge(bench.one).rings
    assert bench.monitor.resumed(bench.one, bench.now)
    assert (bench.monitor.faulty(bench.now), bench.edge(bench.one).rings) == ([], rings)
    bench.verdicts.clear()
    assert 1.0 < bench.until_verdict(bench.one) < 10.0, "it is probed again, and may fail again"


def test_only_a_subject_that_has_not_ended_can_resume() -> None:
    bench = Bench()
    bench.monitor.on_ended({bench.edge(bench.one).subject.node_id})
    assert not bench.monitor.resumed(bench.one, bench.now)
    assert not bench.monitor.resumed(Endpoint("10.9.9.9", 1), bench.now)
