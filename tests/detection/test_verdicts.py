"""Unstable subjects expire, are dismissed or acquitted, or routine changes pass them."""

from dataclasses import replace

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.detection.cut_detector import CutDetector
from rapid.detection.subject_reports import ring_bits
from rapid.overlay import steps
from rapid.overlay.agreed_values import Value
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from tests.protocol.fakes import CLUSTER, named

K, H, L = 10, 9, 3
ALL, HALF, LOW = (1 << K) - 1, 0b11111, 0b111
VIEW = Configuration.of(CLUSTER, 1, map(named, range(200)), K)
SUBJECT = named(1)
PROCESS = SUBJECT.endpoint, SUBJECT.node_id
REMOVAL = Cut.of([Removal(*PROCESS)])
UPDATE = replace(named(2), metadata={"role": "cache"})
WRITE = Value("a", 1, b"1")


def detector_after(previous=None):
    detector = CutDetector(VIEW, H, L)
    if previous is not None:
        detector.inherit(previous)
    return detector


def report(detector, rings=HALF, subject=SUBJECT, revision=0):
    status = Status.WITHDRAWN if revision % 2 else Status.DOWN
    detector.add(Alert(None, subject, status, rings, revision=revision))
    return detector.undecided((subject.endpoint, subject.node_id))


def test_a_subject_is_undecided_between_the_watermarks_and_after_it_has_expired():
    detector = detector_after()
    assert detector.undecided(PROCESS) is None
    assert report(detector, LOW >> 1) is None
    reports = report(detector, LOW)
    assert reports.subject == SUBJECT
    detector.expire(reports)
    assert (detector.propose(), detector.undecided(PROCESS)) == (REMOVAL, reports)
    assert report(detector_after(), ALL) is None


def test_a_dismissed_member_stays_blocks_nothing_and_is_still_removed_at_the_high_watermark():
    detector = detector_after()
    reports = report(detector)
    detector.add_write(WRITE)
    assert detector.propose() is None
    detector.dismiss(reports)
    assert detector.propose() == Cut.of(writes=[WRITE])
    report(detector, ALL)
    assert detector.propose().removed == REMOVAL.removed


@pytest.mark.parametrize("verdict", [CutDetector.expire, CutDetector.dismiss])
def test_an_acquitted_member_is_unstable_again(verdict):
    detector = detector_after()
    detector.acquit(PROCESS)
    detector.add_write(WRITE)
    verdict(detector, report(detector))
    assert detector.propose() is not None
    detector.acquit(PROCESS)
    assert (len(detector.unstable), detector.propose()) == (1, None)


def test_an_expired_joiner_is_not_acquitted_and_starts_anew_in_the_next_epoch():
    detector, joiner = detector_after(), named(999)
    alert = Alert(None, joiner, Status.UP, HALF)
    detector.add(alert)
    detector.expire(*detector.unstable)
    detector.acquit((joiner.endpoint, joiner.node_id))
    assert not detector.unstable
    following = detector_after(detector)
    following.add(alert)
    assert following.unstable


@pytest.mark.parametrize("epochs", [1, 2])
@pytest.mark.parametrize(
    ("verdict", "proposal"),
    [(CutDetector.expire, REMOVAL), (CutDetector.dismiss, None)],
)
def test_a_verdict_outlasts_routine_views_and_applies_to_the_repeated_reports(verdict, proposal, epochs):
    detector = detector_after()
    verdict(detector, report(detector))
    for _ in range(epochs):
        detector = detector_after(detector)
    assert detector.empty
    report(detector)
    assert (detector.unstable, detector.propose()) == ([], proposal)


def test_suppressed_reports_stay_suppressed_in_the_next_epoch():
    detector = CutDetector(VIEW, H, 1)
    detector.suppress(report(detector, 1))
    following = CutDetector(VIEW, H, 1)
    following.inherit(detector)
    report(following, 1)
    assert not following.unstable


def test_an_acquittal_ends_an_inherited_verdict():
    detector = detector_after()
    detector.expire(report(detector))
    following = detector_after(detector)
    following.acquit(PROCESS)
    report(following)
    assert following.unstable


@pytest.mark.parametrize(("objections", "is_opposed"), [(0, False), (LOW >> 1, False), (LOW, True)])
def test_objections_count_from_the_low_watermark_on(objections, is_opposed):
    detector = detector_after()
    reports = report(detector)
    report(detector, objections << 5, revision=1)
    assert detector.credibility.is_opposed(reports) is is_opposed


@pytest.mark.parametrize(("rings", "is_opposed"), [(LOW >> 1, True), (LOW, False)])
def test_the_objection_of_an_observer_that_has_failed_since_does_not_count(rings, is_opposed):
    detector, observers = detector_after(), VIEW.observers(SUBJECT.endpoint)
    assert ring_bits(observers, observers[5]) == 1 << 5
    reports = report(detector)
    report(detector, LOW << 5, revision=1)
    report(detector, rings, VIEW.member(observers[5]))
    report(detector, LOW, VIEW.member(observers[0]))
    assert detector.credibility.is_opposed(reports) is is_opposed


def test_a_majority_of_the_voters_overrules_objections():
    detector = detector_after()
    reports = report(detector)
    report(detector, LOW << 5, revision=1)
    detector.add(Alert(None, SUBJECT, Status.UNREACHABLE, (1 << 17) - 1))
    assert not detector.credibility.is_opposed(reports)


def test_hurried_updates_and_writes_pass_an_unstable_member_and_removals_do_not():
    detector = detector_after()
    report(detector)
    report(detector, ALL, named(3))
    detector.add(Alert(None, UPDATE, Status.UPDATED, 1))
    detector.add_write(WRITE)
    assert detector.propose() is None
    detector.hurry()
    assert detector.propose() == Cut.of(updated=[UPDATE], writes=[WRITE])
    report(detector, ALL)
    assert len(detector.propose().removed) == 2


def test_hurry_proposes_nothing_without_a_routine_change():
    detector = detector_after()
    report(detector)
    detector.hurry()
    assert detector.propose() is None


def test_a_hurried_update_needs_one_report_and_a_removal_still_needs_all():
    detector = detector_after()
    detector.add(Alert(None, UPDATE, Status.UPDATED, 1))
    assert detector.propose() is None
    detector.hurry()
    report(detector, 1)
    assert detector.propose() == Cut.of(updated=[UPDATE])


def test_an_expired_update_blocks_no_proposal_and_a_later_write_joins_it():
    detector = detector_after()
    detector.add(Alert(None, UPDATE, Status.UPDATED, HALF))
    detector.expire(*detector.unstable)
    assert detector.propose() is None
    detector.add_write(WRITE)
    assert detector.propose() == Cut.of(writes=[WRITE])


def test_a_member_whose_reports_are_withdrawn_is_not_failing_any_more():
    detector = detector_after()
    report(detector, ALL)
    assert detector.failing == [SUBJECT.endpoint]
    report(detector, ALL, revision=1)
    assert (detector.failing, detector.propose()) == ([], None)


def test_a_large_cut_is_built_in_steps_from_the_subjects_of_the_first(monkeypatch):
    monkeypatch.setattr(steps, "STEP", 4)
    detector, joiners = detector_after(), [named(number) for number in range(1000, 1020)]
    for joiner in joiners[1:]:
        detector.add(Alert(None, joiner, Status.UP, ALL))
    assert (detector.propose_step(), detector.is_building) == (None, True)
    detector.add(Alert(None, joiners[0], Status.UP, ALL))
    assert detector.propose() == Cut.of((), joiners[1:])
    assert detector.propose() == Cut.of((), joiners)


@pytest.mark.parametrize(("rings", "has_refused"), [(LOW >> 1, False), (LOW, True)])
def test_a_host_has_refused_once_it_has_done_so_on_the_low_watermark(rings, has_refused):
    detector = detector_after()
    detector.add(Alert(None, SUBJECT, Status.DOWN, rings, AlertReason.REFUSED))
    report(detector, ALL)
    assert detector.has_refused(PROCESS) is has_refused


def test_the_reporters_are_the_observers_with_a_standing_report():
    detector, observers = detector_after(), VIEW.observers(SUBJECT.endpoint)
    report(detector, LOW)
    report(detector, 0b10, revision=1)
    assert set(detector.list_reporters([SUBJECT.endpoint, named(999).endpoint])) == {*observers[0:3:2]}
    assert detector.list_reporters([SUBJECT.endpoint], 0b110) == [observers[2]]


@pytest.mark.parametrize("size", [3, 5, 6, 7, 8, 12])
def test_a_kill_reveals_others_if_the_observers_that_it_needs_would_report_any_second_one(size):
    view = Configuration.of(CLUSTER, 1, map(named, range(size)), K)
    for subject in view.endpoints:
        observers, detector = view.observers(subject), CutDetector(view, H, L)
        needed = {one for one in observers if K - observers.count(one) < H}
        others = set(view.endpoints) - needed - {subject}
        is_hidden = any(sum(map(view.observers(other).count, needed)) < L for other in others)
        report(detector, 1, view.member(subject))
        assert detector.reveals_others(subject) is not is_hidden
        report(detector, 1, view.member(observers[0]))
        assert not detector.reveals_others(subject)
