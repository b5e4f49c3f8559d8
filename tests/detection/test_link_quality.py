"""Which subjects are worse than the others, and when the network is noisy or degraded."""

import pytest

from rapid.detection.link_quality import (
    LONGEST_EXCUSE,
    MEMORY,
    MISSES,
    PROOF,
    RECOVERED_AFTER,
    REFUSALS,
    WINDOW,
    LinkQuality,
)
from rapid.overlay.member import Endpoint

ONE, *OTHERS = [Endpoint("10.0.0.1", 7000 + number) for number in range(9)]


def watched(others=8, interval=1.0):
    links = LinkQuality(interval)
    links.watch((), [ONE, *OTHERS[:others]])
    links.minority = others + 1
    return links


def is_worse(links, subject, now):
    return not (links.has_recovered(subject) or links.excuses(subject, now))


def is_noisy(links, now, besides=None, reported_at=None):
    return links.measure_noise(now, besides, reported_at) > 0


def miss(links, subjects, times, *, at=0.0, answer_at=None):
    for subject in subjects:
        for _ in range(times):
            links.record(subject, at, answered=False)
        if answer_at is not None:
            links.on_heard(subject, answer_at, resent=False)


def answer(links, subjects, times=1, *, at=1.0, late=False):
    for subject in subjects:
        for _ in range(times):
            links.on_heard(subject, at, resent=late)
            links.record(subject, at, answered=True, late=late)


@pytest.mark.parametrize(("misses", "worse"), [(7, False), (8, True)])
def test_a_subject_must_miss_four_times_as_many_probes_as_the_others(misses, worse):
    links = watched()
    miss(links, OTHERS, 2, answer_at=1.0)
    miss(links, [ONE], misses)
    assert is_worse(links, ONE, 2.0) is worse


@pytest.mark.parametrize("silent", [1, 4, 8])
def test_subjects_that_stay_silent_are_no_noise(silent):
    links = watched()
    miss(links, [ONE, *OTHERS[:silent]], 4)
    assert is_worse(links, ONE, 2.0)
    assert not is_noisy(links, 2.0)
    assert not links.excuses(OTHERS[-1], 2.0, 2.0)


@pytest.mark.parametrize(("slow", "worse"), [(1, True), (6, True), (7, False)])
def test_a_group_that_is_clearly_worse_than_two_others_is_no_noise(slow, worse):
    links = watched()
    miss(links, [ONE, *OTHERS[:slow]], 4, answer_at=1.0)
    assert is_worse(links, ONE, 2.0) is worse
    assert is_noisy(links, 2.0, ONE) is not worse


@pytest.mark.parametrize(("misses", "is_apart"), [(3, False), (4, True)])
def test_a_group_stands_apart_with_four_times_the_trouble(misses, is_apart):
    links = watched()
    answer(links, OTHERS[:1], 2, late=True)
    miss(links, OTHERS[1:4], 1, answer_at=1.0)
    miss(links, OTHERS[4:], misses, answer_at=1.0)
    miss(links, [ONE], 4)
    assert is_worse(links, ONE, 2.0) is is_apart


@pytest.mark.parametrize(
    ("answers", "began", "worse"), [(PROOF, 1.1, True), (PROOF, 0.9, False), (9, 5, False)]
)
def test_a_silence_that_began_after_the_last_late_answer_is_no_noise(answers, began, worse):
    links = watched()
    miss(links, OTHERS, 3, answer_at=1.0)
    answer(links, OTHERS[:1], answers)
    miss(links, [ONE], 1, at=began)
    miss(links, [ONE], MISSES, at=6.0)
    assert is_worse(links, ONE, 7.0) is worse


@pytest.mark.parametrize(("later_misses", "worse"), [(MISSES - 1, False), (MISSES, True)])
def test_the_trouble_of_a_subject_that_answers_in_between_began_four_misses_ago(later_misses, worse):
    links = watched()
    miss(links, [ONE, *OTHERS], 3, answer_at=1.0)
    answer(links, OTHERS[:1], PROOF)
    miss(links, [ONE], later_misses, at=5.0)
    assert is_worse(links, ONE, 7.0) is worse


@pytest.mark.parametrize("interval", [1.0, 2.0])
def test_noise_explains_nothing_for_longer_than_the_window(interval):
    links, end = watched(interval=interval), WINDOW * interval
    miss(links, [ONE, *OTHERS], 2, answer_at=1.0)
    assert [is_worse(links, ONE, now) for now in (end + 0.9, end + 1)] == [False, True]
    assert [is_noisy(links, now) for now in (end + 0.9, end + 1)] == [True, False]


@pytest.mark.parametrize("fault", ["silent", "unhealthy", "refusing"])
def test_a_long_silence_a_failed_health_check_and_refusals_count_in_any_noise(fault):
    links = watched()
    miss(links, OTHERS, 10, answer_at=10.0)
    miss(links, [ONE], 1)
    for _ in range(REFUSALS - 1):
        links.on_refused(ONE)
    now = LONGEST_EXCUSE - 0.1
    assert (is_worse(links, ONE, now), links.excuses(ONE, now, 5.0)) == (False, True)
    if fault == "unhealthy":
        links.record(ONE, 2.0, answered=True, healthy=False)
    elif fault == "refusing":
        links.on_refused(ONE)
    else:
        now = LONGEST_EXCUSE
    assert (is_worse(links, ONE, now), links.excuses(ONE, now, 5.0)) == (True, False)


@pytest.mark.parametrize("answers", ["in time", "late"])
def test_any_answer_ends_a_silence_and_a_series_of_refusals(answers):
    links = watched()
    miss(links, OTHERS, 10, answer_at=10.0)
    miss(links, [ONE], 1)
    for _ in range(REFUSALS):
        links.on_refused(ONE)
    if answers == "late":
        links.on_heard(ONE, 1.0, resent=False)
    else:
        links.record(ONE, 1.0, answered=True)
    links.on_refused(ONE)
    assert not is_worse(links, ONE, WINDOW + 1.0)


def test_on_a_sound_network_the_failure_detector_decides_until_the_subject_has_recovered():
    """A detector of the application may condemn a subject that has missed nothing."""
    links = watched()
    for _ in range(2):
        for _ in range(RECOVERED_AFTER):
            assert is_worse(links, ONE, 1.0)
            answer(links, [ONE])
        assert not is_worse(links, ONE, 1.0)
        links.distrust(ONE)


def test_misses_leave_the_window():
    links = watched()
    miss(links, OTHERS, 5, answer_at=1.0)
    miss(links, [ONE], 2 * WINDOW, answer_at=1.0)
    assert not is_worse(links, ONE, 2.0)


def test_noise_explains_only_reports_whose_misses_it_has_lasted_into():
    links = watched()
    miss(links, OTHERS, 1, answer_at=1.0)
    answer(links, OTHERS[:1], PROOF)
    assert [links.excuses(ONE, 9.0, at) for at in (MISSES + 1.9, MISSES + 2)] == [True, False]


@pytest.mark.parametrize("reported_at", [None, 2.0], ids=["report", "objection"])
@pytest.mark.parametrize(("late", "excuses"), [(3, True), (4, False)])
def test_reports_and_objections_pass_the_same_test(reported_at, late, excuses):
    links = watched(4)
    miss(links, OTHERS[:2], 2, answer_at=1.0)
    answer(links, [ONE], late, late=True)
    miss(links, [ONE], 2)
    assert links.excuses(ONE, 2.0, reported_at) is excuses


def test_the_network_is_degraded_when_most_answer_late_repeatedly_and_until_the_noise_ends():
    links = watched()
    for now, degraded in ((1.0, False), (1.5, False), (3.0, True)):
        for subject in OTHERS[:5]:
            links.on_heard(subject, now, resent=True)
        assert links.is_degraded(now) is degraded
    assert [links.is_degraded(now) for now in (MEMORY + 2.9, MEMORY + 3.0)] == [True, False]


def test_a_member_without_subjects_sees_a_sound_network():
    links = LinkQuality(1.0)
    assert not any((is_noisy(links, 0.0), links.is_degraded(0.0), is_worse(links, ONE, 0.0)))
    assert not links.excuses(ONE, 0.0, 0.0)


@pytest.mark.parametrize(
    ("late", "times", "now"),
    [(4, (1.0, 3.0), 3.0), (8, (1.0, 2.0), 2.0), (8, (1.0, 3.0), 1.0 + MEMORY)],
    ids=["half of the subjects", "one stall", "long ago"],
)
def test_what_is_no_degraded_network(late, times, now):
    links = LinkQuality(1.0)
    links.watch((), OTHERS)
    for at in times:
        for subject in OTHERS[:late]:
            links.on_heard(subject, at, resent=True)
    assert not links.is_degraded(now)


@pytest.mark.parametrize(
    ("subjects", "late", "stays"), [(3, 1, True), (8, 1, False), (8, 2, True), (9, 2, True)]
)
def test_the_network_stays_degraded_while_a_quarter_answer_late(subjects, late, stays):
    links, everyone = watched(subjects - 1, interval=0.5), [ONE, *OTHERS[: subjects - 1]]
    for now in (1.0, 2.0):
        answer(links, everyone, at=now, late=True)
    assert links.is_degraded(2.0)
    answer(links, everyone[:late], at=10.0, late=True)
    assert links.is_degraded(2.0 + MEMORY * 0.5) is stays


@pytest.mark.parametrize(("late", "noisy"), [([1, 1], False), ([3], False), ([2, 1], True)])
def test_noise_is_a_trouble_of_three_among_a_quarter_of_the_subjects(late, noisy):
    links = watched()
    for subject, times in zip(OTHERS, late, strict=False):
        answer(links, [subject], times, late=True)
    assert is_noisy(links, 2.0) is links.excuses(ONE, 2.0, 2.0) is noisy
    assert not is_noisy(links, 2.0, besides=OTHERS[0])


@pytest.mark.parametrize("recovers", OTHERS[:2], ids=["after a miss", "after a late answer"])
def test_trouble_counts_for_one_window_of_probes(recovers):
    links = watched()
    miss(links, OTHERS[:1], 1)
    answer(links, OTHERS[1:2], late=True)
    for _ in range(WINDOW):
        assert is_noisy(links, 2.0)
        links.record(recovers, 1.0, answered=True)
    assert not is_noisy(links, 2.0)


@pytest.mark.parametrize(("reported_at", "noisy"), [(3.4, True), (3.5, False)])
def test_the_misses_before_a_report_are_counted_in_probe_intervals(reported_at, noisy):
    links = watched(interval=0.5)
    answer(links, OTHERS, late=True)
    answer(links, OTHERS, 2)
    assert is_noisy(links, 4.0, reported_at=reported_at) is noisy


def test_the_trouble_of_a_subject_is_no_noise_that_excuses_it():
    links = watched(1)
    miss(links, [ONE], 2, answer_at=1.0)
    assert is_worse(links, ONE, 2.0)
    assert not links.excuses(ONE, 2.0, 2.0)


@pytest.mark.parametrize("is_heard", [False, True])
def test_an_answer_begins_the_count_of_refusals_at_zero(is_heard):
    links = watched()
    miss(links, OTHERS, 2, answer_at=1.0)
    links.on_heard(ONE, 1.0, resent=False) if is_heard else links.record(ONE, 1.0, answered=True)
    for _ in range(REFUSALS):
        assert not is_worse(links, ONE, 2.0)
        links.on_refused(ONE)
    assert is_worse(links, ONE, 2.0)


@pytest.mark.parametrize("is_refused", [False, True])
def test_a_subject_recovers_only_by_the_answers_after_its_failure(is_refused):
    links = watched()
    links.on_refused(ONE) if is_refused else miss(links, [ONE], 1)
    for _ in range(RECOVERED_AFTER):
        assert is_worse(links, ONE, 2.0)
        answer(links, [ONE])
    assert not is_worse(links, ONE, 2.0)


@pytest.mark.parametrize(("rest", "misses"), [(1, 8), (2, 4), (3, 3), (4, 2), (6, 2)])
@pytest.mark.parametrize("fewer", [0, 1])
def test_the_fewer_subjects_are_spared_the_more_trouble_sets_a_group_apart(rest, misses, fewer):
    links = watched()
    miss(links, OTHERS[rest:], misses - fewer, answer_at=1.0)
    assert is_noisy(links, 2.0, ONE) is bool(fewer)


@pytest.mark.parametrize(("steady", "is_apart"), [(2, False), (3, True)])
@pytest.mark.parametrize("interruption", ["stall", "timely answer"])
def test_one_good_subject_sets_apart_those_that_answer_steadily_but_late(interruption, steady, is_apart):
    links, slow = watched(2), OTHERS[:1]
    answer(links, slow, 2, late=True)
    miss(links, slow, 2) if interruption == "stall" else answer(links, slow)
    answer(links, slow, steady, late=True)
    assert is_noisy(links, 2.0, ONE) is not is_apart


@pytest.mark.parametrize("succeeds_once", [False, True])
def test_late_answers_excuse_missed_probes_for_twice_as_long_as_silence(succeeds_once):
    links, end = watched(1, interval=2.0), 4.0 * LONGEST_EXCUSE
    miss(links, [ONE], 1)
    answer(links, [ONE], succeeds_once)
    miss(links, [ONE, OTHERS[0]], 4, at=end - 1, answer_at=end - 0.5)
    assert [links.excuses(ONE, now) for now in (end - 0.1, end)] == [True, succeeds_once]


def test_trouble_that_rises_by_degrees_sets_no_group_apart():
    links = watched()
    answer(links, OTHERS[:1], late=True)
    miss(links, OTHERS[1:2], 1, answer_at=1.0)
    miss(links, OTHERS[2:], 2, answer_at=1.0)
    miss(links, [ONE], 4)
    assert not is_worse(links, ONE, 2.0)


def after_outage(seconds, interval=1.0):
    links = watched(1, interval)
    miss(links, [ONE, OTHERS[0]], 1, at=100.0 - seconds)
    links.on_heard(OTHERS[0], 100.0, resent=False)
    return links


@pytest.mark.parametrize(("seconds", "recovery"), [(0.6, 2.6), (3.0, 5.0), (60.0, WINDOW / 2)])
@pytest.mark.parametrize("member", [ONE, OTHERS[-1]], ids=["subject", "other member"])
def test_an_outage_excuses_everybody_for_as_long_again_and_four_intervals(seconds, recovery, member):
    links = after_outage(seconds, interval=0.5)
    assert links.excuses(member, 99.9 + recovery)
    assert not links.may_be_stalled(member, 100.0 + recovery)


def test_a_silence_of_one_interval_is_no_outage():
    assert not after_outage(1.0).may_be_stalled(ONE, 100.0)


@pytest.mark.parametrize(
    ("others", "silent", "sender", "ends"),
    [(3, 3, ONE, True), (3, 2, ONE, False), (3, 3, OTHERS[2], False), (0, 1, ONE, False)],
)
def test_an_outage_takes_a_majority_and_ends_when_one_of_it_answers(others, silent, sender, ends):
    links = watched(others)
    links.minority = 2
    miss(links, [ONE, *OTHERS][:silent], 1)
    links.on_heard(sender, 5.0, resent=False)
    assert links.may_be_stalled(ONE, 5.0) is ends


@pytest.mark.parametrize(("failed_at", "excused"), [(7.9, False), (8.0, True)])
def test_an_outage_does_not_excuse_a_subject_that_failed_before_it(failed_at, excused):
    links = watched(1, interval=0.5)
    miss(links, [ONE], 1, at=failed_at)
    miss(links, OTHERS[:1], 1, at=10.0, answer_at=20.0)
    assert links.excuses(ONE, 20.0) is excused


def test_an_outage_does_not_excuse_a_process_that_has_ended():
    links = after_outage(5.0)
    links.on_ended(ONE)
    assert not links.excuses(ONE, 100.0)


def test_a_new_subject_is_not_slow_after_two_missed_probes():
    links = watched(2)
    for at in (0.0, 1.0):
        miss(links, OTHERS[:1], 1, at=at, answer_at=at + 0.9)
    assert is_noisy(links, 2.0, ONE)


@pytest.mark.parametrize(("slow", "is_apart"), [(2, False), (3, True)])
def test_a_group_is_slow_when_most_of_it_is(slow, is_apart):
    links = watched(5)
    answer(links, OTHERS[:slow], 4, late=True)
    miss(links, OTHERS[slow:4], 2, answer_at=1.0)
    assert is_noisy(links, 2.0, ONE) is not is_apart


def test_a_subject_was_heard_if_it_has_answered_since_and_is_not_silent():
    links = watched(3)
    answer(links, [ONE, OTHERS[0]], at=2.0)
    answer(links, OTHERS[1:2], at=1.0)
    miss(links, OTHERS[:1], 1, at=3.0)
    assert links.list_heard(2.0) == [ONE]
    assert [links.is_silent(subject) for subject in (ONE, OTHERS[0])] == [False, True]


def test_an_outage_does_not_excuse_a_subject_that_has_answered_since_and_then_fallen_silent():
    links = watched(1)
    links.end_outage(0.0, 5.0)
    answer(links, [ONE], at=5.0)
    assert links.may_be_stalled(ONE, 6.0)
    miss(links, [ONE, OTHERS[0]], 1, at=5.0)
    assert [links.may_be_stalled(subject, 6.0) for subject in (ONE, OTHERS[0])] == [False, True]


def test_an_outage_ends_only_once():
    links = watched()
    for now in (2.0, 5.0):
        links.end_outage(0.0, now)
    assert [links.may_be_stalled(ONE, now + MISSES) for now in (3.9, 4.0)] == [True, False]


def test_an_outage_also_excuses_a_subject_that_was_just_reported():
    links = watched()
    links.distrust(ONE)
    links.end_outage(0.0, 2.0)
    assert links.excuses(ONE, 3.0)


def test_a_network_is_not_degraded_at_first():
    assert watched().is_degraded(0.0) is False
