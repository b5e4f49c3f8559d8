"""Which reports count, one rule at a time; test_cut_detector.py compares them with an oracle."""

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.detection.cut_detector import CutDetector
from rapid.detection.subject_reports import SubjectReports
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId

H, L, K = 9, 3, 10


def member(number: int, life: bytes = b"\0") -> Member:
    return Member(Endpoint("10.0.0.1", 7000 + number), NodeId(life * 12 + number.to_bytes(4, "big")))


class Case:
    """A subject that three of its observers report on one ring each."""

    def __init__(self) -> None:
        self.view = Configuration.of(ClusterId(bytes(16)), 1, map(member, range(60)), K)
        self.detector = CutDetector(self.view, H, L)
        self.subject = next(m for m in self.view.members if len(set(self.view.observers(m.endpoint))) == K)
        self.observers = self.view.observers(self.subject.endpoint)
        self.report(self.subject.endpoint, Status.DOWN, range(L))

    def report(self, endpoint: Endpoint, status: Status, rings: range) -> None:
        subject = self.view.member(endpoint)
        assert subject is not None
        for ring in rings:
            alert = Alert(self.view.observers(endpoint)[ring], subject, status, 1 << ring)
            assert self.detector.problem(alert) is None
            self.detector.add(alert)

    @property
    def reports(self) -> SubjectReports:
        return next(reports for reports in self.detector.unstable if reports.subject == self.subject)

    @property
    def counted(self) -> int:
        """The rings that count, as of the last proposal."""
        self.detector.propose()
        return self.detector.rings_reported((self.subject.endpoint, self.subject.node_id))


@pytest.mark.parametrize(("rings", "is_actionable"), [(L - 1, True), (L, False), (L + 1, False)])
def test_reports_by_observers_that_are_reported_on_as_many_rings_are_not_actionable(
    rings: int, is_actionable: bool
) -> None:
    case = Case()
    for observer in case.observers[:L]:
        case.report(observer, Status.DOWN, range(rings))
    assert case.detector.credibility.is_actionable(case.reports) is is_actionable


def test_reports_by_observers_that_leave_are_actionable() -> None:
    case = Case()
    for observer in case.observers[:L]:
        case.report(observer, Status.LEAVING, range(L + 1))
    assert case.detector.credibility.is_actionable(case.reports)


def test_an_implicit_alert_is_dropped_when_its_grounds_are_no_longer_actionable() -> None:
    case = Case()
    reported = (1 << L) - 1
    assert case.counted == reported
    case.report(case.observers[L], Status.DOWN, range(L))
    assert case.counted == reported | 1 << L
    for observer in case.observers[:L]:
        case.report(observer, Status.DOWN, range(L))
    assert case.counted == reported


@pytest.mark.parametrize("lower_first", [True, False])
def test_of_two_joiners_at_one_address_the_one_with_the_lower_id_is_proposed(
    lower_first: bool,
) -> None:
    view = Configuration.of(ClusterId(bytes(16)), 1, map(member, range(20)), K)
    detector = CutDetector(view, H, L)
    lives = [member(99, b"a"), member(99, b"b")]
    for joiner in lives if lower_first else reversed(lives):
        for ring, watcher in enumerate(view.subjects(joiner.endpoint)):
            detector.add(Alert(watcher, joiner, Status.UP, 1 << ring))
    cut = detector.propose()
    assert cut is not None
    assert cut.joined == (lives[0],)


@pytest.mark.parametrize(("leaving", "left"), [(K // 2, False), (K // 2 + 1, True)])
def test_a_removal_is_a_departure_when_more_than_half_of_its_rings_report_one(
    leaving: int, left: bool
) -> None:
    view = Configuration.of(ClusterId(bytes(16)), 1, map(member, range(20)), K)
    detector = CutDetector(view, H, L)
    subject = view.members[0]
    for ring, watcher in enumerate(view.observers(subject.endpoint)):
        status = Status.LEAVING if ring < leaving else Status.DOWN
        detector.add(Alert(watcher, subject, status, 1 << ring))
    cut = detector.propose()
    assert cut is not None
    assert [removal.left for removal in cut.removed] == [left]


def test_a_subject_is_refusing_while_the_last_reports_on_enough_rings_say_so() -> None:
    case = Case()

    def is_refusing_after(rings: range, status: Status, reason: AlertReason, revision: int = 0) -> bool:
        for ring in rings:
            case.detector.add(Alert(case.observers[ring], case.subject, status, 1 << ring, reason, revision))
        return case.reports in case.detector.refusing

    assert not is_refusing_after(range(L, 2 * L - 1), Status.DOWN, AlertReason.REFUSED)
    assert is_refusing_after(range(2 * L - 1, 2 * L), Status.DOWN, AlertReason.REFUSED)
    assert is_refusing_after(range(2 * L, 2 * L + 1), Status.DOWN, AlertReason.UNSTATED)
    assert not is_refusing_after(range(L, L + 1), Status.WITHDRAWN, AlertReason.REFUSED, 1)


@pytest.mark.parametrize(
    ("status", "ring", "revision", "takes_back"),
    [
        (Status.WITHDRAWN, 0, 1, True),
        (Status.WITHDRAWN, 0, 0, False),  # not newer than the report
        (Status.WITHDRAWN, L, 1, False),  # an objection by an observer that has reported nothing
        (Status.DOWN, 0, 2, False),
    ],
)
def test_only_a_newer_withdrawal_on_a_reported_ring_takes_a_report_back(
    status: Status, ring: int, revision: int, takes_back: bool
) -> None:
    case = Case()
    alert = Alert(case.observers[ring], case.subject, status, 1 << ring, revision=revision)
    assert case.detector.takes_back(alert) is takes_back


def test_each_ring_keeps_the_revision_of_its_own_report() -> None:
    case = Case()
    withdrawal = Alert(None, case.subject, Status.WITHDRAWN, 0b010, revision=1)
    assert case.detector.add(withdrawal) is not None
    assert case.detector.add(withdrawal._replace(rings=0b111)).rings == 0b101
