"""Reports of updates in the cut detector, beside those of joins and removals."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.detection.proposal import build_cut
from rapid.detection.routine_changes import FEW_MEMBERS
from rapid.detection.subject_reports import SubjectReports
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import ClusterId, Endpoint, Member
from tests.support.node_ids import id_of

K, H, L = 10, 9, 3
ALL = (1 << K) - 1


def member(number: int, *, votes: bool = True, role: str = "") -> Member:
    node_id = id_of(number)
    return Member(Endpoint("10.0.0.1", 7000 + number), node_id, {"role": role} if role else {}, votes)


def configuration(voters: int, others: int = 0) -> Configuration:
    members = [member(number, votes=number < voters) for number in range(voters + others)]
    return Configuration.of(ClusterId(bytes(16)), 1, members, K)


def proposed(view: Configuration, alerts: list[Alert]) -> Cut | None:
    detector = CutDetector(view, H, L)
    for alert in alerts:
        assert detector.problem(alert) is None
        detector.add(alert)
    return detector.propose()


def bare(one: Member) -> Member:
    """As reports of failures name it."""
    return Member(one.endpoint, one.node_id)


VIEW = configuration(8)
REPORTS = st.lists(
    st.tuples(
        st.integers(0, 7),
        st.sampled_from([Status.DOWN, Status.LEAVING, Status.UPDATED, Status.UPDATED]),
        st.integers(1, ALL) | st.just(ALL),
        st.sampled_from("ab"),
    ),
    max_size=8,
)


@given(REPORTS, st.randoms(use_true_random=False))
def test_an_update_removes_nobody_and_holds_for_members_that_stay(
    reports: list[tuple[int, Status, int, str]], random: object
) -> None:
    alerts = [
        Alert(None, member(number, role=role) if status is Status.UPDATED else member(number), status, rings)
        for number, status, rings, role in reports
    ]
    cut = proposed(VIEW, alerts)
    removals = [alert for alert in alerts if alert.status is not Status.UPDATED]
    updates = [alert for alert in alerts if alert.status is Status.UPDATED]
    counted: dict[Member, int] = {}
    for alert in updates:
        counted[alert.subject] = counted.get(alert.subject, 0) | alert.rings
    unstable = any(L <= rings.bit_count() < H for rings in counted.values())
    expected = proposed(VIEW, removals)
    if cut is None:
        assert unstable or expected is None
        return
    gone = {removal.endpoint for removal in cut.removed}
    if not unstable:
        assert cut.removed == (expected.removed if expected is not None else ())
    assert gone <= {alert.subject.endpoint for alert in removals}
    assert not gone & {one.endpoint for one in cut.updated}
    asked = {one for one, rings in counted.items() if rings.bit_count() >= L}
    assert all(one in asked for one in cut.updated)
    assert VIEW.problem(cut) is None


@given(st.permutations([(role, 1 << ring) for role in "abc" for ring in range(K)]))
def test_all_members_choose_the_same_of_several_updates(order: list[tuple[str, int]]) -> None:
    alerts = [Alert(None, member(3, role=role), Status.UPDATED, rings) for role, rings in order]
    cut = proposed(VIEW, alerts)
    again = proposed(VIEW, sorted(alerts, key=repr))
    assert cut is not None
    assert again is not None
    assert cut.digest == again.digest
    assert len(cut.updated) == 1


def test_a_member_that_has_failed_is_removed_and_not_updated() -> None:
    updated = Alert(None, member(3, role="new"), Status.UPDATED, ALL)
    down = Alert(None, member(3), Status.DOWN, ALL)
    for alerts in ([updated, down], [down, updated]):
        cut = proposed(VIEW, alerts)
        assert cut is not None
        assert [removal.endpoint for removal in cut.removed] == [member(3).endpoint]
        assert not cut.updated


def test_a_few_reports_of_a_failure_do_not_delay_an_update() -> None:
    down = Alert(None, member(3), Status.DOWN, 0b11)
    cut = proposed(VIEW, [down, Alert(None, member(3, role="new"), Status.UPDATED, ALL)])
    assert cut is not None
    assert cut.updated == (member(3, role="new"),)
    assert not cut.removed


def test_the_next_process_at_an_address_joins_though_the_former_one_was_to_be_updated() -> None:
    joiner = replace(member(3), node_id=id_of("n"))
    cut = proposed(
        VIEW,
        [
            Alert(None, member(3, role="new"), Status.UPDATED, ALL),
            Alert(None, joiner, Status.UP, ALL),
            Alert(None, member(3), Status.DOWN, ALL),
        ],
    )
    assert cut is not None
    assert (cut.joined, cut.updated) == ((joiner,), ())


def test_one_of_a_few_voters_reports_a_leave_or_an_update_on_all_rings() -> None:
    view = configuration(3, 6)
    subject = view.member(member(7).endpoint)
    assert subject is not None
    voter = member(0).endpoint
    cut = proposed(view, [Alert(voter, replace(subject, votes=True), Status.UPDATED, ALL)])
    assert cut is not None
    assert cut.updated == (replace(subject, votes=True),)
    cut = proposed(view, [Alert(voter, bare(subject), Status.LEAVING, ALL)])
    assert cut is not None
    assert cut.removed[0].left


@pytest.mark.parametrize("status", [Status.LEAVING, Status.UPDATED, Status.DOWN])
def test_a_member_without_a_vote_reports_only_on_the_rings_that_it_observes(status: Status) -> None:
    view = configuration(3, 6)
    subject = member(7, votes=status is Status.UPDATED)
    detector = CutDetector(view, H, L)
    assert detector.problem(Alert(member(5).endpoint, subject, status, ALL)) == "not_an_observer"


def test_a_voter_reports_a_failure_only_on_the_rings_that_it_observes() -> None:
    detector = CutDetector(configuration(3, 6), H, L)
    assert detector.problem(Alert(member(0).endpoint, member(7), Status.DOWN, ALL)) == "not_an_observer"


def unreachable(view: Configuration, subject: Member, *voters: int) -> list[Alert]:
    """The reports of these voters that the subject does not answer them."""
    indices = [view.voter_index(member(number).endpoint) for number in voters]
    return [
        Alert(member(number).endpoint, subject, Status.UNREACHABLE, 1 << index)
        for number, index in zip(voters, indices, strict=True)
        if index is not None
    ]


def test_a_majority_of_the_voters_removes_a_member_whose_observers_are_gone() -> None:
    view = configuration(3, 20)
    detector = CutDetector(view, H, L)
    subject = member(9)
    gone = [view.member(endpoint) for endpoint in dict.fromkeys(view.observers(subject.endpoint))]
    for one in (subject, *gone):
        assert one is not None
        for alert in unreachable(view, bare(one), 0):
            detector.add(alert)
    assert detector.propose() is None
    for one in (subject, *gone):
        assert one is not None
        for alert in unreachable(view, bare(one), 1):
            detector.add(alert)
    cut = detector.propose()
    assert cut is None or subject.endpoint in {removal.endpoint for removal in cut.removed}
    assert detector.rings_reported((subject.endpoint, subject.node_id)) == ALL


def test_voters_remove_nobody_whose_observers_reach_it() -> None:
    view = configuration(5, 20)
    detector = CutDetector(view, H, L)
    for alert in unreachable(view, member(9), 0, 1, 2, 3, 4):
        detector.add(alert)
    assert detector.propose() is None
    assert not detector.unstable


def test_a_voter_says_only_for_itself_that_it_reaches_nobody() -> None:
    view = configuration(3, 20)
    [alert] = unreachable(view, member(9), 1)
    for reporter in (0, 5):
        other = alert._replace(observer=member(reporter).endpoint)
        assert CutDetector(view, H, L).problem(other) == "not_an_observer"


def test_where_many_vote_the_observers_report_updates() -> None:
    view = configuration(30, 3)
    detector = CutDetector(view, H, L)
    alert = Alert(member(0).endpoint, member(4, role="new"), Status.UPDATED, ALL)
    assert detector.problem(alert) == "not_an_observer"


def test_an_update_that_changes_nothing_is_valid_but_not_that_of_another_process() -> None:
    detector = CutDetector(VIEW, H, L)
    assert detector.problem(Alert(None, member(3), Status.UPDATED, ALL)) is None
    other = replace(member(3, role="new"), node_id=id_of("n"))
    assert detector.problem(Alert(None, other, Status.UPDATED, ALL)) == "about_non_member"


def test_failures_of_the_fleet_are_no_reason_for_an_epoch_reset() -> None:
    view = configuration(3, 6)
    detector = CutDetector(view, H, L, max_failures=1)
    for number in range(3, 9):
        detector.add(Alert(None, member(number), Status.DOWN, ALL))
    cut = detector.propose()
    assert cut is not None
    assert len(cut.removed) == 6
    for number in range(2):
        detector.add(Alert(None, member(number), Status.DOWN, ALL))
    cut = detector.propose()
    assert cut is not None
    assert cut.size == 0, "two of three voters have failed: the reports are out of date"


@pytest.mark.parametrize(
    ("size", "status", "passes"),
    [(FEW_MEMBERS, Status.LEAVING, True), (FEW_MEMBERS + 1, Status.LEAVING, False), (5, Status.DOWN, False)],
)
def test_in_a_hurry_one_report_suffices_for_a_leave_from_a_small_cluster(
    size: int, status: Status, passes: bool
) -> None:
    view = configuration(size)
    subject, detector = view.members[0], CutDetector(view, H, L)
    detector.add(Alert(view.observers(subject.endpoint)[0], subject, status, 1))
    assert (detector.propose(), bool(detector.routine)) == (None, passes)
    detector.hurry()
    assert (detector.propose() is not None) is passes


def test_updates_alone_do_not_concern_the_members() -> None:
    detector = CutDetector(VIEW, H, L)
    for number in range(2):
        detector.add(Alert(None, member(number, role="a"), Status.UPDATED, ALL))
    assert not detector.concerns_members
    detector.add(Alert(None, member(2), Status.DOWN, 1))
    assert detector.concerns_members


def test_the_work_of_building_a_cut_grows_in_proportion_to_its_subjects() -> None:
    def measure(count: int) -> float:
        updates = [member(number, role="a") for number in range(count)]
        subjects = [SubjectReports(one, Status.UPDATED, VIEW.observers(one.endpoint)) for one in updates]
        return sum(build_cut(VIEW, subjects, (), (), 0))

    assert measure(8) == 2 * measure(4) > 0


@pytest.mark.parametrize("status", [Status.LEAVING, Status.UPDATED])
def test_a_member_may_report_its_own_request_on_all_rings_but_not_that_of_another(status: Status) -> None:
    detector, me, other = CutDetector(configuration(60), H, L), member(1), member(2)
    assert detector.problem(Alert(me.endpoint, me, status, ALL)) is None
    assert detector.problem(Alert(me.endpoint, me, status, 1 << K)) is not None
    assert detector.problem(Alert(me.endpoint, other, status, ALL)) == "not_an_observer"
