"""What a monitor learns about the network, and how it spares subjects that are slow or silent."""

from itertools import pairwise
from math import inf

import pytest

from rapid.detection.link_quality import WINDOW
from rapid.detection.pacing import BACKOFF_AFTER, LONGEST_PAUSE
from rapid.overlay.configuration import Configuration
from tests.detection.monitor_harness import LAN, Bench, at, member
from tests.support.node_ids import id_of

RESEND = LAN.probe_timeout / 2


def settled(size=6, **options):
    bench = Bench(size, **options)
    bench.run(10.0)
    return bench


def with_silent_subject(bench):
    bench.subjects[bench.one].silent_from = bench.now
    bench.until_verdict(bench.one)
    return bench


def pauses(bench, seconds):
    """Return the pauses between the next messages to the first subject."""
    began = bench.now
    bench.run(seconds)
    return [round(after - before, 3) for before, after in pairwise(bench.sent(bench.one, began))]


def test_the_probes_of_a_faulty_silent_subject_back_off_and_are_not_resent():
    bench = with_silent_subject(settled())
    usual = [RESEND, LAN.probe_interval - RESEND]
    assert pauses(bench, 14.0)[: 2 * BACKOFF_AFTER + 2] == [
        *usual,
        RESEND,
        2 - RESEND,
        LONGEST_PAUSE,
        LONGEST_PAUSE,
    ]
    bench.subjects[bench.one].silent_from = inf
    bench.run(LONGEST_PAUSE + 0.1)
    assert pauses(bench, 2.1)[0] == LAN.probe_interval


def test_forgotten_outcomes_clear_the_verdict_and_keep_the_backoff():
    bench = with_silent_subject(settled())
    bench.run(10.0)
    rings = bench.edge(bench.one).rings
    bench.monitor.forget_outcomes()
    assert not bench.monitor.faulty(bench.now)
    assert bench.edge(bench.one).rings == rings
    began = bench.now
    bench.verdicts.clear()
    bench.until_verdict(bench.one)
    times = bench.sent(bench.one, began)
    assert [after - before for before, after in pairwise(times)] == pytest.approx(
        [LONGEST_PAUSE] * (LAN.detector_failures - 1)
    )
    assert list(bench.verdicts) == [bench.one]


@pytest.mark.parametrize(("rtt", "noisy"), [(RESEND - 0.01, False), (RESEND + 0.01, True), (0.9, True)])
def test_an_answer_after_the_resend_is_noise(rtt, noisy):
    bench = settled()
    for subject in bench.subjects.values():
        subject.rtt = rtt
    bench.run(4.0)
    assert bool(bench.links.measure_noise(bench.now)) is noisy


def test_slow_first_answers_and_slow_health_checks_are_no_noise():
    bench = Bench(checks=True)
    for subject in bench.subjects.values():
        subject.rtt = RESEND + 0.01
    bench.until(lambda: bench.probes)
    for subject in bench.subjects.values():
        subject.rtt, subject.takes = 0.001, RESEND + 0.1
    bench.run(0.5)
    assert not bench.links.measure_noise(bench.now)
    bench.run(5.0)
    assert not bench.links.measure_noise(bench.now)


def test_the_answer_of_another_process_is_no_noise():
    bench = with_silent_subject(settled())
    bench.monitor.on_answered(bench.one, id_of("another"), 0, bench.now)
    bench.monitor.on_answered(at(99), id_of("another"), 0, bench.now)
    assert not bench.links.measure_noise(bench.now)


@pytest.mark.parametrize("fault", ["silent", "unhealthy"])
def test_noise_delays_the_report_of_a_silent_subject_and_not_of_an_unhealthy_one(fault):
    bench = settled(checks=True)
    for endpoint in bench.subjects.keys() - {bench.one}:
        for _ in range(WINDOW):
            bench.links.record(endpoint, bench.now, answered=False)
        bench.links.on_heard(endpoint, bench.now, resent=True)
        bench.subjects[endpoint].rtt = RESEND + 0.01 * (fault == "silent")
    bench.monitor.configure(bench.configuration, at(0), bench.now)  # another view keeps what was measured
    if fault == "silent":
        bench.subjects[bench.one].silent_from = bench.now
    else:
        bench.subjects[bench.one].passes = False
    assert (bench.until_verdict(bench.one) > WINDOW / 2) is (fault == "silent")


def test_a_failed_health_check_is_no_missed_probe():
    bench = settled(checks=True)
    bench.subjects[bench.one].passes = False
    bench.until_verdict(bench.one)
    bench.links.distrust(bench.one)
    for endpoint in bench.subjects.keys() - {bench.one}:
        bench.links.record(endpoint, bench.now, answered=False)
        bench.links.on_heard(endpoint, bench.now + 1, resent=True)
    assert bench.links.excuses(bench.one, bench.now + 1)


@pytest.mark.parametrize("lags", [False, True])
@pytest.mark.parametrize("size", [5, 6, 8])
def test_late_answers_of_most_subjects_count_as_lag(size, lags):
    bench = settled(size)
    slow = max(len(bench.subjects), size - 1) // 2 + lags  # a minority of the cluster may be slow itself
    for subject in list(bench.subjects.values())[:slow]:
        subject.rtt = RESEND + 0.1
    began = bench.now
    bench.until(lambda: bench.sent(bench.one, began))
    bench.run(RESEND + 0.1)
    assert bench.delays.lag(bench.now) == pytest.approx(0.1 * lags, abs=0.005)


def test_a_voter_that_returns_from_its_seat_is_judged_anew():
    bench = with_silent_subject(settled())
    view, seat = bench.configuration, bench.configuration.member(bench.one)
    others = [one for one in view.members if one != seat]
    seated = Configuration.of(view.cluster_id, 2, others, LAN.k, seats=(seat,))
    for _ in range(2):
        bench.monitor.configure(seated, at(0), bench.now, others=[bench.one])
        assert bench.edge(bench.one).faulty
    bench.monitor.configure(view, at(0), bench.now)
    assert not bench.edge(bench.one).faulty


def test_a_voter_on_its_seat_observes_nobody():
    bench = settled()
    view = bench.configuration
    seated = Configuration.of(view.cluster_id, 2, map(member, range(1, 6)), LAN.k, seats=(member(0),))
    bench.monitor.configure(seated, at(0), bench.now)
    assert not bench.monitor.edges


@pytest.mark.parametrize(("size", "minority"), [(2, 0), (3, 1), (4, 1), (5, 2), (20, 9)])
def test_an_outage_takes_more_silent_subjects_than_a_minority_of_the_view(size, minority):
    assert Bench(size).links.minority == minority


def test_a_silent_subject_is_reported_although_all_others_keep_answering_late():
    bench = settled()
    for subject in bench.subjects.values():
        subject.rtt = RESEND + 0.01
    bench.run(10.0)
    bench.subjects[bench.one].silent_from = bench.now
    bench.run(WINDOW + 5.0)
    assert list(bench.verdicts) == [bench.one]


def test_in_a_large_cluster_late_subjects_count_as_lag_although_they_are_a_minority():
    bench = settled(30)
    for subject in bench.subjects.values():
        subject.rtt = RESEND + 0.1
    bench.run(3.0)
    assert bench.delays.lag(bench.now) > 0
