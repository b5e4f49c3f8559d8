"""What happens to subjects that stay between the watermarks (paper section 4.2)."""

from collections import Counter
from math import inf

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.detection.cut_detector import CutDetector
from rapid.detection.subject_reports import ring_bits
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.epoch.reinforcement import REFUSAL_WAIT, UNOPPOSED, UNOPPOSED_IN_NOISE, Reinforcement
from rapid.settings import Settings
from tests.protocol.builders import configuration
from tests.protocol.fakes import named
from tests.protocol.harness import at

LAN = Settings.lan()
TIMEOUT = 3.0
ALL = (1 << LAN.k) - 1


class Watched:
    """Ten members, and what one of them does about those that are unstable."""

    def __init__(self, is_noisy=lambda *_: 0.0, size: int = 10) -> None:
        self.view = configuration(size)
        self.detector = CutDetector(self.view, LAN.h, LAN.l)
        self.stats = Counter[str]()
        self.reinforcement = Reinforcement(self.detector, TIMEOUT, self.stats, is_noisy)

    def report(self, subject: int, rings: int, status: Status = Status.DOWN) -> None:
        member = self.view.member(at(subject)) if status is not Status.UP else named(subject)
        assert member is not None
        self.detector.add(Alert(None, member, status, rings, revision=int(status is Status.WITHDRAWN)))

    def reports_of(self, subject: int) -> int:
        """The rings on which one observer alone reports this member, on three or more."""
        observers = self.view.observers(at(subject))
        return next(bits for one in observers if (bits := ring_bits(observers, one)).bit_count() >= LAN.l)

    def wake(self, now: float) -> list[Member]:
        return [reports.subject for reports in self.reinforcement.wake(now)]


def test_a_stable_or_hardly_reported_subject_is_not_watched() -> None:
    watched = Watched()
    watched.report(1, ALL)
    watched.report(2, 0b11)
    watched.reinforcement.watch(0.0)
    assert watched.reinforcement.due == inf


def test_an_unstable_subject_is_reinforced_after_the_timeout_and_expires_after_another() -> None:
    watched = Watched()
    watched.report(1, ALL >> 5, Status.UP)
    watched.reinforcement.watch(1.0)
    watched.report(2, ALL >> 5, Status.UP)
    watched.reinforcement.watch(2.0)
    assert watched.reinforcement.due == 1.0 + TIMEOUT
    assert watched.wake(0.99 + TIMEOUT) == []
    assert watched.wake(1.0 + TIMEOUT) == [named(1)]
    assert watched.reinforcement.due == 2.0 + TIMEOUT
    assert watched.wake(2.0 + TIMEOUT) == [named(2)]
    assert watched.reinforcement.due == 1.0 + 2 * TIMEOUT
    assert not watched.stats
    assert watched.wake(2.0 + 2 * TIMEOUT) == []
    assert watched.stats["unstable_subjects_expired"] == 2
    assert watched.detector.unstable == []
    assert watched.wake(2.0 + 3 * TIMEOUT) == []
    assert watched.stats["unstable_subjects_expired"] == 2


def test_a_subject_that_has_become_stable_is_left_alone() -> None:
    watched = Watched()
    watched.report(1, ALL >> 5, Status.UP)
    watched.reinforcement.watch(0.0)
    watched.report(1, ALL, Status.UP)
    assert watched.wake(TIMEOUT) == []
    assert watched.reinforcement.due == inf
    assert not watched.stats


def test_the_reports_of_a_single_observer_are_suppressed_until_another_confirms_them() -> None:
    watched = Watched()
    subject = next(number for number in range(10) if has_heavy_observer(watched, number))
    watched.report(subject, watched.reports_of(subject))
    watched.reinforcement.watch(0.0)
    assert len(watched.detector.unstable) == 1
    assert watched.wake(TIMEOUT) == []
    assert watched.stats["reports_suppressed"] == 1
    assert watched.detector.unstable == []
    watched.report(subject, ALL >> 3)
    watched.reinforcement.watch(10.0)
    (reports,) = watched.detector.unstable
    assert watched.wake(10.0 + TIMEOUT) == [reports.subject]


def has_heavy_observer(watched: Watched, subject: int) -> bool:
    observers = watched.view.observers(at(subject))
    return max(map(observers.count, observers)) >= LAN.l


@pytest.mark.parametrize("number", [1, 3])
def test_all_that_are_due_are_returned_at_once(number: int) -> None:
    watched = Watched()
    for subject in range(number):
        watched.report(subject, ALL >> 4, Status.UP)
    watched.reinforcement.watch(0.0)
    assert len(watched.wake(TIMEOUT)) == number


def unstable_member(noisy: bool = False, status: Status = Status.DOWN) -> Watched:
    """Member 1 is reported on half of its rings from 0 s on."""

    def is_noisy(now: float, besides: Endpoint, since) -> bool:
        return noisy and now > 0 and besides == at(1)

    watched = Watched(is_noisy)
    watched.report(1, ALL >> 5, status)
    watched.reinforcement.watch(0.0)
    return watched


def reviews_until_stable(watched: Watched) -> int | None:
    for review in range(1, 20):
        watched.wake(watched.reinforcement.due)
        if watched.detector.is_stable(watched.view.member(at(1))):
            return review
    return None


@pytest.mark.parametrize(
    ("noisy", "status", "reviews"),
    [
        (False, Status.DOWN, UNOPPOSED),
        (True, Status.DOWN, UNOPPOSED_IN_NOISE),
        (True, Status.LEAVING, UNOPPOSED),
    ],
)
def test_an_unopposed_member_is_removed_and_noise_only_delays_that(noisy, status, reviews) -> None:
    assert reviews_until_stable(unstable_member(noisy, status)) == reviews


def test_a_member_that_other_observers_reach_stays_and_blocks_no_proposal() -> None:
    watched = unstable_member()
    watched.report(1, ALL & ~(ALL >> 5), Status.WITHDRAWN)
    watched.report(2, ALL, Status.UP)
    watched.wake(TIMEOUT)
    assert watched.detector.propose() is None
    watched.wake(2 * TIMEOUT)
    assert watched.detector.propose() == Cut.of((), [named(2)])
    assert reviews_until_stable(watched) is None
    assert watched.stats == {"unstable_subjects_dismissed": 1}


def test_a_dismissed_member_that_recovers_is_judged_anew_when_it_fails_again() -> None:
    watched = unstable_member(noisy=True)
    watched.wake(TIMEOUT)
    watched.wake(2 * TIMEOUT)
    assert not watched.detector.unstable
    watched.report(1, ALL >> 5, Status.WITHDRAWN)
    watched.wake(3 * TIMEOUT)
    watched.detector.add(Alert(None, watched.view.member(at(1)), Status.DOWN, ALL >> 5, revision=2))
    assert watched.detector.unstable


def test_the_timeout_continues_in_the_next_epoch_and_waits_for_the_repeated_reports() -> None:
    before, watched = unstable_member(), Watched()
    member = watched.view.member(at(1))
    assert not watched.reinforcement.watches((at(1), member.node_id))
    watched.reinforcement.inherit(before.reinforcement, TIMEOUT + 0.1)
    assert watched.reinforcement.watches((at(1), member.node_id))
    watched.report(1, ALL >> 5)
    watched.reinforcement.watch(TIMEOUT - 0.1)
    assert watched.reinforcement.due == TIMEOUT + 0.1
    assert watched.wake(TIMEOUT + 0.1) == [member]


@pytest.mark.parametrize("inherited", [False, True])
def test_a_member_that_becomes_unstable_again_gets_a_new_timeout_behind_the_others(inherited) -> None:
    watched = unstable_member()
    if inherited:
        before, watched = watched, Watched()
        watched.reinforcement.inherit(before.reinforcement, 0.0)
        watched.report(1, ALL >> 5)
    watched.report(2, ALL >> 5, Status.UP)
    watched.reinforcement.watch(1.0)
    watched.report(1, ALL >> 5, Status.WITHDRAWN)
    watched.detector.add(Alert(None, watched.view.member(at(1)), Status.DOWN, ALL >> 5, revision=2))
    watched.reinforcement.watch(2.0)
    assert watched.reinforcement.due == 1.0 + TIMEOUT


def test_a_member_expires_when_the_objections_have_ended_for_two_reviews() -> None:
    watched = unstable_member()
    watched.stats["unstable_subjects_dismissed"] = 5
    watched.report(1, ALL & ~(ALL >> 5), Status.WITHDRAWN)
    watched.wake(TIMEOUT)
    watched.detector.add(Alert(None, watched.view.member(at(1)), Status.DOWN, 0b111 << 5, revision=2))
    assert reviews_until_stable(watched) == UNOPPOSED
    assert watched.stats["unstable_subjects_dismissed"] == 6


def test_an_expired_member_is_not_removed_once_a_single_observer_is_left_to_report_it() -> None:
    watched = Watched()
    watched.stats["reports_suppressed"] = 5
    subject = next(number for number in range(10) if has_heavy_observer(watched, number))
    watched.report(subject, ALL >> 2 | watched.reports_of(subject))
    watched.report(subject, 0b11 & ~watched.reports_of(subject), Status.WITHDRAWN)
    watched.reinforcement.watch(0.0)
    watched.detector.expire(*watched.detector.unstable)
    watched.report(subject, ALL & ~watched.reports_of(subject), Status.WITHDRAWN)
    watched.wake(TIMEOUT)
    assert watched.detector.propose() is None
    assert watched.stats["reports_suppressed"] == 6


@pytest.mark.parametrize("noisy", [False, True])
def test_in_noise_members_that_refuse_connections_expire_soon_after_the_last_refusal(noisy: bool) -> None:
    asked = []
    watched = Watched(lambda *arguments: asked.append(arguments) or noisy, size=60)
    for number, now in ((1, 1.0), (2, 1.25)):
        watched.detector.add(
            Alert(None, watched.view.member(at(number)), Status.DOWN, ALL >> 5, AlertReason.REFUSED)
        )
        watched.reinforcement.watch(now)
        watched.reinforcement.on_refusal(now)
    due = watched.reinforcement.due
    assert due == 1.25 + REFUSAL_WAIT * TIMEOUT
    watched.wake(due - 0.01)
    watched.wake(due)
    assert asked == [(due, at(1), -inf), (due, at(2), -inf)]
    assert (watched.stats["unstable_subjects_expired"], len(watched.detector.unstable)) == (
        (2, 0) if noisy else (0, 2)
    )
    assert watched.reinforcement.due == 1.0 + TIMEOUT


def test_a_review_asks_for_the_noise_since_the_subject_became_unstable() -> None:
    asked = []
    watched = Watched(lambda *arguments: asked.append(arguments))
    watched.report(1, ALL >> 5)
    watched.reinforcement.watch(1.0)
    watched.wake(1.0 + TIMEOUT)
    assert asked == [(1.0 + TIMEOUT, at(1), 1.0)]
    assert watched.reinforcement.unstable_since((at(1), watched.view.member(at(1)).node_id)) == 1.0


def test_a_review_waits_for_the_overload_of_the_moment():
    watched = Watched()
    watched.reinforcement = Reinforcement(
        watched.detector,
        TIMEOUT,
        watched.stats,
        lambda *_: 0.0,
        patience=lambda now: 2 if now < TIMEOUT else 4,
    )
    watched.report(1, ALL >> 5, Status.UP)
    watched.reinforcement.watch(0.0)
    assert watched.reinforcement.due == 2 * TIMEOUT
    assert watched.wake(2 * TIMEOUT) == []
    assert watched.wake(4 * TIMEOUT) == [named(1)]
