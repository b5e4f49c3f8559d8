"""Which subjects are worse than the others, and when the network is noisy or degraded."""

import pytest

from rapid.detection.link_quality import MEMORY, RECOVERED_AFTER, WINDOW, LinkQuality
from rapid.overlay.member import Endpoint

ONE, *OTHERS = [Endpoint("10.0.0.1", 7000 + number) for number in range(9)]


def watched():
    links = LinkQuality(1.0)
    links.watch((), [ONE, *OTHERS])
    return links


def miss(links, subjects, times, *, answer_at=None):
    for subject in subjects:
        for _ in range(times):
            links.record(subject, 0.0, answered=False)
        if answer_at is not None:
            links.heard(subject, answer_at, resent=False)


@pytest.mark.parametrize(("misses", "worse"), [(7, False), (8, True)])
def test_a_subject_must_miss_four_times_as_many_probes_as_the_others(misses, worse) -> None:
    links = watched()
    miss(links, OTHERS, 2, answer_at=1.0)
    miss(links, [ONE], misses)
    assert links.is_worse(ONE, 2.0) is worse


def test_subjects_that_stay_silent_are_no_noise_and_neither_is_one_bad_subject() -> None:
    links = watched()
    miss(links, OTHERS[1:], 10)
    miss(links, OTHERS[:1], 10, answer_at=1.0)
    miss(links, [ONE], 1)
    assert links.is_worse(ONE, 2.0)
    assert not links.is_worse(ONE, 2.0, least=2)
    assert not links.is_noisy(2.0)


def test_a_long_silence_and_a_failed_health_check_count_in_any_noise() -> None:
    links = watched()
    miss(links, OTHERS, 10, answer_at=1.0)
    miss(links, [ONE], 5)
    assert [links.is_worse(ONE, now) for now in (WINDOW - 0.1, WINDOW)] == [False, True]
    links.record(ONE, 2.0, answered=True, healthy=False)
    assert links.is_worse(ONE, 3.0)


def test_a_few_answers_in_a_row_clear_a_subject_and_count_anew_after_a_report() -> None:
    links = watched()
    miss(links, [ONE], 10)
    for _ in range(RECOVERED_AFTER):
        assert links.is_worse(ONE, 1.0)
        links.record(ONE, 1.0, answered=True)
    assert not links.is_worse(ONE, 1.0)
    links.distrust(ONE)
    assert links.is_worse(ONE, 1.0)


def test_late_answers_of_a_quarter_are_noise_for_a_while() -> None:
    links = watched()
    for subject in OTHERS[:2]:
        links.heard(subject, 1.0, resent=True)
    assert [links.is_noisy(now) for now in (MEMORY + 0.9, MEMORY + 1.0)] == [True, False]
    assert not links.is_noisy(2.0, besides=OTHERS[0])


def test_the_network_is_degraded_when_most_answer_late_repeatedly_and_until_the_noise_ends() -> None:
    links = watched()
    for now, degraded in ((1.0, False), (1.5, False), (3.0, True)):
        for subject in OTHERS[:5]:
            links.heard(subject, now, resent=True)
        assert links.is_degraded(now) is degraded
    assert [links.is_degraded(now) for now in (MEMORY + 2.9, MEMORY + 3.0)] == [True, False]


def test_a_member_without_subjects_sees_a_sound_network() -> None:
    links = LinkQuality(1.0)
    assert (links.is_noisy(0.0), links.is_degraded(0.0), links.is_worse(ONE, 0.0)) == (False, False, False)


def test_the_window_and_the_memory_are_counted_in_probe_intervals() -> None:
    links = LinkQuality(2.0)
    links.watch((), [ONE, *OTHERS])
    miss(links, OTHERS, 10, answer_at=0.0)
    miss(links, [ONE], 1)
    assert [links.is_worse(ONE, now) for now in (2 * WINDOW - 0.1, 2 * WINDOW)] == [False, True]
    assert [links.is_noisy(now) for now in (2 * MEMORY - 0.1, 2 * MEMORY)] == [True, False]


def test_misses_leave_the_window() -> None:
    links = watched()
    miss(links, [ONE], WINDOW + 1)
    assert [links.is_worse(ONE, 1.0, least) for least in (WINDOW, WINDOW + 1)] == [True, False]


@pytest.mark.parametrize("answers", ["in time", "late"])
def test_any_answer_ends_a_silence(answers) -> None:
    links = watched()
    miss(links, OTHERS, 10, answer_at=1.0)
    miss(links, [ONE], 1, answer_at=1.0 if answers == "late" else None)
    if answers == "in time":
        links.record(ONE, 1.0, answered=True)
    assert not links.is_worse(ONE, WINDOW + 1.0)
    links.record(ONE, 5.0, answered=False)
    links.record(ONE, 6.0, answered=False)
    assert [links.is_worse(ONE, now) for now in (WINDOW + 4.9, WINDOW + 5.0)] == [False, True]


def test_on_a_sound_network_the_failure_detector_decides_until_the_subject_has_recovered() -> None:
    """A detector of the application may condemn a subject that has missed nothing."""
    links = watched()
    for _ in range(2):
        for _ in range(RECOVERED_AFTER):
            assert links.is_worse(ONE, 1.0)
            links.record(ONE, 1.0, answered=True)
        assert not links.is_worse(ONE, 1.0)
        links.distrust(ONE)


def test_a_subject_without_misses_is_no_worse_than_a_noisy_network() -> None:
    links = watched()
    miss(links, OTHERS, 1, answer_at=1.0)
    assert not links.is_worse(ONE, 2.0)
    links.distrust(ONE)
    assert not links.is_worse(ONE, 2.0)


@pytest.mark.parametrize(("late", "worse"), [(3, True), (4, True), (5, False)])
def test_silent_subjects_are_noise_only_when_most_others_answer_late(late, worse) -> None:
    links = watched()
    for subject in (ONE, *OTHERS[:late]):
        links.heard(subject, 1.0, resent=True)
    miss(links, OTHERS, 2)
    miss(links, [ONE], 7)
    assert links.is_worse(ONE, 2.0) is worse


def test_the_misses_before_a_silence_remain_noise() -> None:
    links = watched()
    for subject in OTHERS:
        for answered in (False, True, False, False):
            links.record(subject, 0.0, answered=answered)
    miss(links, [ONE], 3)
    assert not links.is_worse(ONE, 1.0)
    miss(links, [ONE], 1)
    assert links.is_worse(ONE, 1.0)


@pytest.mark.parametrize(("others", "needed"), [(1, 8), (2, 4), (3, 1)])
def test_the_worst_other_subject_is_left_out_only_if_two_remain(others, needed) -> None:
    links = LinkQuality(1.0)
    links.watch((), [ONE, *OTHERS[:others]])
    miss(links, OTHERS[:1], 2, answer_at=1.0)
    assert links.is_noisy(2.0), "among few subjects one is a quarter"
    miss(links, [ONE], needed - 1)
    assert not links.is_worse(ONE, 2.0, least=1)
    miss(links, [ONE], 1)
    assert links.is_worse(ONE, 2.0, least=1)


@pytest.mark.parametrize(
    ("late", "times", "now"),
    [(4, (1.0, 3.0), 3.0), (8, (1.0, 2.0), 2.0), (8, (1.0, 3.0), 1.0 + MEMORY)],
    ids=["half of the subjects", "one stall", "long ago"],
)
def test_what_is_no_degraded_network(late, times, now) -> None:
    links = LinkQuality(1.0)
    links.watch((), OTHERS)
    for at in times:
        for subject in OTHERS[:late]:
            links.heard(subject, at, resent=True)
    assert not links.is_degraded(now)
