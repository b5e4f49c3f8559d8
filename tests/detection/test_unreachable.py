"""Which reports the cut detector takes, and what those of voters that probe a member themselves add."""

from dataclasses import replace

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.detection.alert_rules import MAX_SWEEPERS, REVISIONS_LIMIT
from rapid.detection.cut_detector import CutDetector
from rapid.detection.subject_reports import SubjectReports, ring_bits
from rapid.overlay import memory_size
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member
from tests.support.node_ids import id_of

K = 10


def member(number: int, *, votes: bool = True, **metadata: str) -> Member:
    return Member(Endpoint("10.0.0.1", 7000 + number), id_of(number), metadata, votes)


def configuration(voters: int, others: int = 3) -> Configuration:
    """The last members do not vote."""
    members = [member(number, votes=number < voters) for number in range(voters + others)]
    return Configuration.of(ClusterId(bytes(16)), 1, members, K)


class Reported:
    """A member without a vote that one of its observers reports, and voters that probe it."""

    def __init__(self, voters: int, others: int = 3) -> None:
        self.view = configuration(voters, others)
        self.detector = CutDetector(self.view, h=9, l=1)
        self.subject = member(voters + others - 1)
        observers = self.view.observers(self.subject.endpoint)
        self.observer = next(one for one in observers if one != self.view.voters[0])
        self.report(self.observer, ring_bits(observers, self.observer))

    def report(self, observer: Endpoint, rings: int) -> None:
        self.detector.add(Alert(observer, self.subject, Status.DOWN, rings))

    def unreached(self, *indices: int, revision: int = 0) -> Alert:
        """The report of the voters with these indices, passed on as one."""
        rings = sum(1 << index for index in indices)
        return Alert(None, self.subject, Status.UNREACHABLE, rings, revision=revision)

    @property
    def reports(self) -> SubjectReports:
        [reports] = self.detector.unstable
        return reports


@pytest.mark.parametrize(("voters", "enough"), [(2, 2), (3, 2), (4, 3), (5, 3), (40, 17)])
def test_a_majority_of_the_voters_confirms_the_report_of_one_observer(voters: int, enough: int) -> None:
    """Of more than 32 voters, the first 32 probe."""
    reported = Reported(voters)
    reported.detector.add(reported.unreached(*range(enough - 1)))
    assert not reported.detector.credibility.has_multiple_reporters(reported.reports)
    reported.detector.add(reported.unreached(enough - 1))
    assert reported.detector.credibility.has_multiple_reporters(reported.reports)
    assert reported.detector.credibility.is_actionable(reported.reports)
    reported.detector.add(reported.unreached(0, revision=1))
    assert not reported.detector.credibility.has_multiple_reporters(reported.reports), (
        "one has reached it again"
    )


def test_the_only_voter_needs_another_observer_that_reports_the_member() -> None:
    reported = Reported(1)
    reported.detector.add(reported.unreached(0))
    assert reported.detector.credibility.has_multiple_reporters(reported.reports)
    alone = CutDetector(reported.view, h=9, l=1)
    alone.add(reported.unreached(0))
    observers = reported.view.observers(reported.subject.endpoint)
    voter = reported.view.voters[0]
    if rings := ring_bits(observers, voter):
        alone.add(Alert(voter, reported.subject, Status.DOWN, rings))
        assert not alone.credibility.has_multiple_reporters(alone.unstable[0])


def test_the_only_voter_that_reaches_nobody_needs_no_other_observer() -> None:
    view = configuration(1)
    detector, voter = CutDetector(view, h=9, l=1), view.voters[0]
    others = [one for one in view.members if one.endpoint != voter]
    for one in others:
        detector.add(Alert(voter, one, Status.DOWN, ring_bits(view.observers(one.endpoint), voter)))
        detector.add(Alert(None, one, Status.UNREACHABLE, 1))
    assert all(detector.credibility.has_multiple_reporters(reports) for reports in detector.unstable)
    assert detector.reported == [one.endpoint for one in others]


def test_a_voter_reports_for_itself_only() -> None:
    reported = Reported(4)
    problem, voters = reported.detector.problem, reported.view.voters
    for index, voter in enumerate(voters):
        own = Alert(voter, reported.subject, Status.UNREACHABLE, 1 << index)
        assert problem(own) is None
        assert problem(own._replace(rings=own.rings << 1)) == "not_an_observer"
        assert problem(own._replace(rings=own.rings | 1 << (index + 1) % 4)) == "not_an_observer"
    outsider = Alert(reported.subject.endpoint, reported.subject, Status.UNREACHABLE, 1)
    assert problem(outsider) == "not_an_observer"
    assert problem(reported.unreached(0, 1, 2, 3)) is None
    assert problem(reported.unreached(4)) == "not_an_observer"


def test_only_the_first_thirty_two_voters_have_room_in_a_report() -> None:
    reported = Reported(40)
    last, next_one = reported.view.voters[MAX_SWEEPERS - 1 : MAX_SWEEPERS + 1]
    report = reported.unreached(MAX_SWEEPERS - 1)
    assert reported.detector.problem(report._replace(observer=last)) is None
    report = reported.unreached(MAX_SWEEPERS)
    assert reported.detector.problem(report) == "not_an_observer"
    assert reported.detector.problem(report._replace(observer=next_one)) == "not_an_observer"


def test_voters_may_not_change_their_minds_for_ever() -> None:
    reported = Reported(3)
    for revision in range(REVISIONS_LIMIT):
        assert reported.detector.problem(reported.unreached(0, revision=revision)) is None
        reported.detector.add(reported.unreached(0, revision=revision))
    too_many = reported.unreached(0, revision=REVISIONS_LIMIT)
    assert reported.detector.problem(too_many) == "with_too_many_revisions"
    assert reported.detector.problem(reported.unreached(1)) is None, "the others still report it"


# -- what the detector knows


def test_an_alert_is_known_when_it_is_valid_and_adds_nothing() -> None:
    reported = Reported(4)
    observers = reported.view.observers(reported.subject.endpoint)
    rings = ring_bits(observers, reported.observer)
    known = Alert(reported.observer, reported.subject, Status.DOWN, rings)
    other = next(one for one in observers if one != reported.observer)
    assert reported.detector.knows(known)
    assert reported.detector.knows(known._replace(observer=None))
    assert not reported.detector.knows(known._replace(observer=other)), "these are not its rings"
    assert not reported.detector.knows(known._replace(rings=0))
    assert not reported.detector.knows(
        Alert(other, reported.subject, Status.DOWN, ring_bits(observers, other))
    )
    assert not reported.detector.knows(known._replace(subject=member(0)))
    assert not reported.detector.knows(known._replace(status=Status.UP))


def test_what_was_new_is_returned_with_the_subject_as_it_was_first_reported() -> None:
    view = configuration(4, 0)
    detector = CutDetector(view, h=9, l=3)
    subject = replace(view.members[0], metadata={"role": "worker"})
    process = (subject.endpoint, subject.node_id)
    assert (detector.rings_reported(process), detector.implicit) == (0, 0)
    first = detector.add(Alert(None, subject, Status.DOWN, 0b011))
    assert first is not None
    assert (first.subject.metadata, first.rings) == ({}, 0b011), "a removal needs no metadata"
    second = detector.add(Alert(None, subject, Status.DOWN, 0b110))
    assert second is not None
    assert (second.subject, second.rings) == (first.subject, 0b100)
    assert detector.rings_reported(process) == 0b111
    assert not detector.expects(subject.endpoint)


def test_the_first_report_of_a_joiner_decides_on_its_metadata() -> None:
    detector = CutDetector(configuration(4, 0), h=9, l=3)
    joiner = member(9, role="worker")
    assert not detector.expects(joiner.endpoint)
    detector.add(Alert(None, joiner, Status.UP, 0b001))
    later = detector.add(Alert(None, replace(joiner, metadata={}), Status.UP, 0b010))
    assert later is not None
    assert later.subject.metadata == {"role": "worker"}
    assert detector.expects(joiner.endpoint)


def test_joiners_and_updates_are_reported_while_there_is_room() -> None:
    view = configuration(4, 0)
    joiner, other = member(9), member(8)
    size = memory_size.of_joiner(joiner)
    detector = CutDetector(view, h=9, l=3, room=2 * size)
    up, update = Alert(None, joiner, Status.UP, 1), replace(view.members[0], metadata={"a": "b"})
    assert detector.problem(up) is None
    detector.add(up)
    assert detector.problem(Alert(None, other, Status.UP, 1)) is None, "there is room for one more"
    detector.add(Alert(None, other, Status.UP, 1))
    assert detector.problem(Alert(None, member(7), Status.UP, 1)) == "too_many_joiners"
    assert detector.problem(Alert(None, update, Status.UPDATED, 1)) == "too_many_joiners"
    assert detector.problem(up._replace(rings=2)) is None, "it has its room already"
    assert detector.problem(Alert(None, view.members[0], Status.DOWN, 1)) is None


def test_an_expired_subject_is_removed_with_the_next_proposal() -> None:
    view = configuration(4, 0)
    detector = CutDetector(view, h=9, l=3)
    subject = view.members[0]
    detector.add(Alert(None, subject, Status.DOWN, 0b11111))
    assert detector.propose() is None
    [reports] = detector.unstable
    assert detector.take_unstable() == [(subject.endpoint, subject.node_id)]
    assert detector.take_unstable() == []
    assert not detector.is_stable(subject)
    detector.expire(reports)
    assert detector.is_stable(subject)
    proposal = detector.propose()
    assert isinstance(proposal, Cut)
    assert [removal.endpoint for removal in proposal.removed] == [subject.endpoint]
    assert detector.propose() is proposal, "nothing has changed"


# -- wishes, and members that become voters


def test_any_voter_reports_a_departure_on_all_rings_where_few_members_vote() -> None:
    view = configuration(4)
    detector, leaver, voter = CutDetector(view, h=9, l=3), member(6), view.voters[0]
    everywhere = Alert(voter, leaver, Status.LEAVING, (1 << K) - 1)
    assert detector.problem(everywhere) is None
    assert detector.problem(everywhere._replace(rings=1 << K)) == "not_an_observer"


def test_who_becomes_the_next_voter_is_not_reported_itself() -> None:
    view = configuration(1)
    leaving = Alert(None, member(0), Status.LEAVING, (1 << K) - 1)

    def next_voter(*unreached: Member) -> Endpoint:
        detector = CutDetector(view, h=9, l=3)
        for one in unreached:
            detector.add(Alert(None, one, Status.DOWN, 0b1))
        detector.add(leaving)
        cut = detector.propose()
        assert cut is not None
        [promoted] = cut.updated
        return promoted.endpoint

    first = view.member(next_voter())
    assert first is not None
    second = view.member(next_voter(first))
    assert second is not None
    assert next_voter(second) == first.endpoint
    assert next_voter(first, second) not in (first.endpoint, second.endpoint)


def test_an_update_or_a_join_waits_for_its_observers_like_a_removal() -> None:
    view = configuration(4, 0)
    detector = CutDetector(view, h=9, l=3)
    update = replace(view.members[0], metadata={"role": "worker"})
    detector.add(Alert(None, update, Status.UPDATED, 0b111))
    detector.add(Alert(None, member(9), Status.UP, 0b111))
    assert [reports.subject for reports in detector.unstable] == [update, member(9)]
    assert all(detector.credibility.is_actionable(reports) for reports in detector.unstable)
    detector.add(Alert(None, update, Status.UPDATED, (1 << K) - 1))
    detector.add(Alert(None, member(9), Status.UP, (1 << K) - 1))
    cut = detector.propose()
    assert cut is not None
    assert (cut.updated, cut.joined, cut.removed) == ((update,), (member(9),), ())


def test_members_are_reported_while_a_voter_does_not_reach_them() -> None:
    reported = Reported(3)
    other = CutDetector(reported.view, h=9, l=1)
    assert other.reported == []
    other.add(reported.unreached(1))
    assert other.reported == [reported.subject.endpoint]
    other.add(reported.unreached(1, revision=1))
    assert other.reported == []


def test_nothing_stays_inferred_from_a_report_that_was_withdrawn() -> None:
    view = configuration(8, 0)
    gone, reported = view.members[0], 0b1111100
    others = [member(number) for number in range(20, 256)]
    held = {one: ring_bits(view.subjects(one.endpoint), gone.endpoint) for one in others}
    waits = next(one for one in others if held[one] == 0b1)
    waits_for_others = next(one for one in others if held[one] == 0)
    detector = CutDetector(view, h=9, l=3)
    for joiner in (waits, waits_for_others):
        detector.add(Alert(None, joiner, Status.UP, 0b1110))
    detector.add(Alert(None, gone, Status.DOWN, reported))
    detector.propose()
    assert detector.rings_reported((waits.endpoint, waits.node_id)) == 0b1111
    detector.add(Alert(None, gone, Status.WITHDRAWN, reported, revision=1))
    detector.propose()
    assert detector.rings_reported((waits.endpoint, waits.node_id)) == 0b1110


def test_a_new_report_is_passed_on_as_it_came() -> None:
    view, subject = configuration(5), member(1)
    report = Alert(view.observers(subject.endpoint)[0], subject, Status.DOWN, 1, AlertReason.SILENT, 2)
    assert CutDetector(view, h=9, l=3).add(report) == report


@pytest.mark.parametrize(("spare", "crowded"), [(-2, True), (-1, False)])
def test_joiners_that_are_hardly_reported_crowd_a_detector_beyond_half_of_its_room(
    spare: int, crowded: bool
) -> None:
    joiner = member(99)
    detector = CutDetector(configuration(5), h=9, l=3, room=2 * memory_size.of_joiner(joiner) + spare)
    detector.add(Alert(None, joiner, Status.UP, 1))
    assert detector.is_crowded is crowded


def test_a_removed_member_is_silent_unless_it_has_left_or_refused() -> None:
    detector = CutDetector(configuration(5), h=9, l=1)
    silent, left, refusing = members = [member(number) for number in range(3)]
    detector.add(Alert(None, refusing, Status.DOWN, 1, AlertReason.REFUSED))
    removals = [Removal(one.endpoint, one.node_id, one is left) for one in members]
    assert detector.list_silent(removals) == [silent.endpoint]


def test_one_withdrawn_ring_opposes_a_removal_if_that_is_the_low_watermark() -> None:
    detector = CutDetector(configuration(5), h=9, l=1)
    detector.add(Alert(None, member(0), Status.DOWN, 0b11))
    [reports] = detector.unstable
    assert not detector.credibility.is_opposed(reports)
    detector.add(Alert(None, member(0), Status.WITHDRAWN, 0b01, revision=1))
    assert detector.credibility.is_opposed(reports)


def test_earlier_reports_of_the_only_voter_count_once_it_reaches_nobody() -> None:
    detector = CutDetector(configuration(1), h=9, l=3)
    for number in (1, 2, 3):
        assert not detector.implicit
        detector.add(Alert(None, member(number), Status.UNREACHABLE, 1))
        detector.propose()
    assert all(detector.rings_reported((one.endpoint, one.node_id)) for one in map(member, (1, 2, 3)))
