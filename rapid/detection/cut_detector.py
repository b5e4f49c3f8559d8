"""The multi-node cut detector: from alerts about edges to one proposed cut.

The paper's rule (section 4.2): count the rings on which each subject is reported. A subject with H or more is
*stable*, one with at least L is *unstable*, and the rest are ignored (``classify``). Propose all stable
subjects together, as soon as none is unstable (``CutDetector.propose_step``). Because of that wait, members
that receive the alerts in different orders still propose the same cut, nearly always.

The paper has two ways to end the wait. An observer that is itself reported counts as reporting its unstable
subjects (``CutDetector._infer``), and after a timeout the other observers echo a report (``Reinforcement``).

Our additions, most of which are in ``CutDetector._amend``:

- A failure needs two reporting observers, because in a small cluster one observer can hold H rings.
- An observer can withdraw its report, so that past faults do not add up.
- A subject that stays unstable gets a verdict: it *expires*, is *dismissed*, or its reports are *suppressed*.
  ``SubjectReports`` explains these three.
- A majority of the voters can stand in for observers that have failed with their subject (``Sweep``).
- A change that a member has requested itself need not wait for unstable subjects (``CutDetector.hurry``).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from math import inf

from rapid.detection.alert import Alert
from rapid.detection.alert_rules import MAX_SWEEPERS, allowed_rings, find_problem, observers_by_ring
from rapid.detection.proposal import build_cut
from rapid.detection.subject_reports import (
    LEAVING,
    UNREACHABLE,
    UP,
    UPDATED,
    Process,
    SubjectReports,
    process_of,
    rings_by_observer,
    update_of,
)
from rapid.detection.watermarks import IGNORED, STABLE, UNSTABLE, Stability, classify
from rapid.overlay import memory_size
from rapid.overlay.agreed_values import Value
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import (
    Endpoint,
    Member,
)
from rapid.overlay.steps import Computation

JOINERS_LIMIT = 32 * 1024 * 1024
"""The memory budget for joiners' reports, in bytes: 16,000 joiners, or 10,000 with 1 kB of metadata each."""
FEW_MEMBERS = 7
"""The largest cluster in which a leave does not wait for silent observers; see :meth:`CutDetector.hurry`."""


class CutDetector:
    """Counts the alerts of one configuration, and proposes a cut once no subject is unstable.

    Each configuration has a detector of its own.

    An inferred report counts as a ring, but never as a reporter. So a single faulty observer removes no
    member, unless it is the only observer or the only voter.

    Args:
        max_failures: The most voters that one cut removes as failed; None for any number. When more seem to
            have failed, no quorum is left to agree on it, so the alerts are out of date. The proposal is
            then an epoch reset: an empty cut, which keeps the members and discards the alerts.
        room: How much memory the reports of joiners may take, in bytes. Peers may report joiners that do not
            exist.
    """

    def __init__(
        self,
        configuration: Configuration,
        h: int,
        l: int,  # noqa: E741 - the paper's name
        max_failures: int | None = None,
        room: int = JOINERS_LIMIT,
    ) -> None:
        self._configuration = configuration
        self._max_failures = inf if max_failures is None else max_failures
        self._h, self._l = h, l
        self._room = room
        self._low_room = room // 2
        self._subjects: dict[Process, SubjectReports] = {}
        self._unstable: dict[Process, None] = {}
        self._stable: dict[Process, None] = {}
        self._removable: dict[Process, None] = {}
        """The stable subjects that the next cut removes."""
        self._suspects: dict[Process, None] = {}
        """The members reported on ``l`` rings or more."""
        self._candidates: dict[Process, None] = {}
        """The joiners reported on ``l`` rings or more."""
        self._inferring = False
        """Whether the last call of :meth:`_infer` produced an implicit alert."""
        self._newly_unstable: list[Process] = []
        self._inherited: dict[Process, SubjectReports] = {}
        """The members' reports in earlier epochs with the same members, for the verdicts on them."""
        self._updates: dict[Process, None] = {}
        self._requested: dict[Process, None] = {}
        """The changes that :meth:`hurry` lets pass: updates, and leaves from a small cluster."""
        self.is_hurried: bool = False
        """Whether updates and writes no longer wait for anything; see :meth:`hurry`."""
        self._reported: dict[Endpoint, int] = {}
        """The number of rings on which each member is reported as failed, without inferred reports."""
        self._unreached: dict[Process, None] = {}
        """The members that some voter has reported as UNREACHABLE in this epoch."""
        self._joiners: dict[Endpoint, None] = {}
        """The addresses of the joiners that were reported."""
        self.writes: dict[Value, None] = {}
        """The writes of agreed values that members have offered."""
        self._passed_over: set[Endpoint] = set()
        self._changed = False
        self._proposal: Cut | None = None
        self._building: Computation[Cut | None] | None = None
        self.implicit: int = 0
        """How many ring reports were inferred instead of received."""

    def inherit(self, previous: CutDetector) -> None:
        """Keep the verdicts of the previous epoch, which had the same members. Observers report anew."""
        members = {process: reports for process, reports in previous._subjects.items() if reports.removes}
        self._inherited = {
            process: reports
            for process, reports in (previous._inherited | members).items()
            if reports.suppressed or reports.dismissed or reports.expired
        }

    def expect(self, joiners: Iterable[Endpoint]) -> None:
        """Record the joiners of a proposal that comes without their alerts."""
        self._joiners.update(dict.fromkeys(joiners))

    def expects(self, endpoint: Endpoint) -> bool:
        """Return whether a joiner at this address was reported or proposed."""
        return endpoint in self._joiners

    def knows(self, alert: Alert) -> bool:
        """Return whether the alert is a valid duplicate. This is the fast path, since most alerts are."""
        reports = self._subjects.get(process_of(alert))
        if reports is None or (reports.change is UP) is not (alert.status is UP):
            return False
        rings, observer = alert.rings, alert.observer
        if not rings or reports.new_rings(alert):
            return False
        return observer is None or not rings & ~allowed_rings(
            self._configuration, reports.ring_observers, alert, observer
        )

    def problem(self, alert: Alert) -> str | None:
        """Validate an alert. Return the counter name of the reason to reject it, or None."""
        return find_problem(self._configuration, alert, self._subjects.get(process_of(alert)), self._room)

    def add(self, alert: Alert) -> Alert | None:
        """Record a valid alert, and return the part of it that was new, or None.

        The first report of a joiner determines its metadata.
        """
        status, process = alert.status, process_of(alert)
        reports = self._subjects.get(process)
        if reports is None:
            subject = alert.subject
            if status is UP or status is UPDATED:
                self._room -= memory_size.of_joiner(subject)
            elif subject.metadata or not subject.votes:
                subject = Member(*process)
            if status is UP:
                self._joiners[subject.endpoint] = None
            reports = self._subjects[process] = SubjectReports(
                subject, status, observers_by_ring(self._configuration, subject.endpoint, status is UP)
            )
            if status is UPDATED:
                self._updates[process] = None
            elif (earlier := self._inherited.pop(process, None)) is not None:
                reports.suppressed, reports.dismissed = earlier.suppressed, earlier.dismissed
                reports.expired = earlier.expired
        new = reports.new_rings(alert)
        if not new:
            return None
        reports.record(alert, new)
        if reports.removes:
            self._reported[process[0]] = (reports.down & ~reports.leaving).bit_count()
        if status is UPDATED or (status is LEAVING and self._configuration.size <= FEW_MEMBERS):
            self._requested[process] = None
        if status is UNREACHABLE:
            self._add_unreached(process)
        self._changed = True
        self._classify(process, reports)
        return Alert(alert.observer, reports.subject, status, new, alert.reason, alert.revision)

    def _add_unreached(self, process: Process) -> None:
        self._unreached[process] = None
        if self._is_voter_alone:
            for known, others in self._subjects.items():
                self._classify(known, others)

    def add_write(self, write: Value) -> None:
        """Record an applicable write. It needs no observers, so it is stable at once."""
        self.writes[write] = None
        self._changed = True

    def rings_reported(self, process: Process) -> int:
        """Return the bitmap of the rings on which this process is reported, implicit reports included."""
        reports = self._subjects.get(process)
        return reports.covered if reports else 0

    @property
    def unstable(self) -> list[SubjectReports]:
        """The subjects between the watermarks, in the order in which they became unstable."""
        return [self._subjects[process] for process in self._unstable]

    def undecided(self, process: Process) -> SubjectReports | None:
        """Return the reports of a subject that is reported on ``l`` rings or more, but not on ``h``."""
        reports = self._subjects.get(process)
        if reports is None or (process in self._stable and not reports.expired):
            return None
        return reports if reports.covered.bit_count() >= self._l else None

    def take_unstable(self) -> list[Process]:
        """Return the subjects that became unstable since the last call, and clear that list."""
        newly_unstable, self._newly_unstable = self._newly_unstable, []
        return newly_unstable

    def expire(self, reports: SubjectReports) -> None:
        """End the wait for further reports about an unstable subject, which has blocked proposals for too
        long.

        Observers that have not reported it by now have probably failed as well. A member then counts as
        failed, and a joiner is ignored.
        """
        reports.expired = self._changed = True
        self._classify(self._key_of(reports), reports)

    def dismiss(self, reports: SubjectReports) -> None:
        """Let an unstable member stay and stop blocking proposals. At ``h`` reports it is still removed."""
        reports.dismissed = self._changed = True
        self._classify(self._key_of(reports), reports)

    def acquit(self, process: Process) -> None:
        """Forget that a member has expired or was dismissed, so that later reports start anew."""
        self._inherited.pop(process, None)
        reports = self._subjects.get(process)
        if reports is not None and reports.removes and (reports.expired or reports.dismissed):
            reports.expired = reports.dismissed = False
            self._changed = True
            self._classify(process, reports)

    def is_opposed(self, reports: SubjectReports) -> bool:
        """Return whether observers on ``l`` rings say that the member answers them.

        An observer may have failed since, so it does not count once it is past the low watermark itself.
        """
        withdrawn = reports.reported & ~reports.down
        for observer, held in reports.observers.items():
            if self._reported.get(observer, 0) >= self._l:
                withdrawn &= ~held
        return withdrawn.bit_count() >= self._l and not self._is_unreachable(reports)

    def hurry(self) -> None:
        """Let updates and writes pass the unstable subjects, and take each update on a single report.

        A member asks for its update itself, so further reports only serve to align the proposals. The same
        holds for a leave. Among few members, one that timed out beside a failed observer could take the
        quorum with it.
        """
        self.is_hurried = self._changed = True
        for process in self._requested:
            self._classify(process, self._subjects[process])

    def pass_over(self, members: set[Endpoint]) -> None:
        """Prefer other members than these when a cut needs a new voter."""
        if members != self._passed_over:
            self._passed_over, self._changed = set(members), True

    @property
    def has_routine_changes(self) -> bool:
        """Whether there are changes that :meth:`hurry` would let pass."""
        return bool(self._requested or self.writes)

    @property
    def concerns_members(self) -> bool:
        """Whether any report is about a join or a removal."""
        return bool(self._joiners) or len(self._subjects) > len(self._updates)

    @property
    def refusing(self) -> list[SubjectReports]:
        """The unstable members whose hosts have refused observers on ``l`` rings."""
        return [
            one for one in self.unstable if one.refused.bit_count() >= self._l and self.is_actionable(one)
        ]

    def has_refused(self, process: Process) -> bool:
        """Return whether observers on ``l`` rings have reported that a member's host refuses them."""
        reports = self._subjects.get(process)  # a crowd's proposal can precede the reports behind it
        return reports is not None and reports.refused.bit_count() >= self._l

    def reveals_others(self, subject: Endpoint) -> bool:
        """Return whether no other member is reported, and the subject cannot become stable without a second
        failure showing: the observers that it needs for that also hold ``l`` rings of each other member."""
        mine = self._configuration
        held = Counter(mine.observers(subject))
        needed = {observer for observer, rings in held.items() if rings > mine.k - self._h}
        others = (other for other in mine.endpoints if other != subject and other not in needed)
        return {*self.reported} <= {subject} and all(
            sum(observer in needed for observer in mine.observers(other)) >= self._l for other in others
        )

    def list_reporters(self, members: Iterable[Endpoint], rings: int = -1) -> list[Endpoint]:
        """Return the observers that report one of these members as failed, on these rings or on any."""
        found = (self._configuration.participant(endpoint) for endpoint in members)
        subjects = (self._subjects[one.endpoint, one.node_id] for one in found if one is not None)
        return [who for one in subjects for who, held in one.observers.items() if held & one.down & rings]

    def has_multiple_reporters(self, reports: SubjectReports) -> bool:
        """Return whether more than one observer reports the subject, or all of its observers do.

        In a small cluster a single observer may hold ``l`` rings of a subject, or even ``h``. A member has
        only one observer in a cluster of two, or with one ring. A joiner needs only one, and so does an
        update.
        """
        if not reports.removes or self._is_unreachable(reports):
            return True
        rings, reporters = reports.down | reports.leaving, 0
        for held in reports.observers.values():
            if rings & held:
                reporters += 1
                if reporters > 1:
                    return True
        return reporters == len(reports.observers)

    def is_stable(self, subject: Member) -> bool:
        """Return whether this process is stable, and so belongs to the next cut."""
        return (subject.endpoint, subject.node_id) in self._stable

    def is_actionable(self, reports: SubjectReports) -> bool:
        """Return whether the reports are credible enough to reinforce or to infer from; see :meth:`suppress`.

        More than one observer must report the member, and ``l`` rings must belong to observers that are
        themselves reported on fewer rings.
        """
        return self._is_unreachable(reports) or (
            self.has_multiple_reporters(reports) and self._has_trusted_quota(reports)
        )

    def suppress(self, reports: SubjectReports) -> None:
        """Ignore a subject's unconfirmed reports until other observers confirm them."""
        reports.suppressed = self._changed = True
        self._classify(self._key_of(reports), reports)

    @property
    def failing(self) -> list[Endpoint]:
        """The members at or past the low watermark that are not leaving."""
        groups = (self._removable, self._unstable)
        subjects = [self._subjects[process] for group in groups for process in group]
        return [t.subject.endpoint for t in subjects if t.removes and not t.leaving]

    @property
    def leaving(self) -> list[Endpoint]:
        """The members whose request to leave any observer reports."""
        return [reports.subject.endpoint for reports in self._subjects.values() if reports.leaving]

    @property
    def reported(self) -> list[Endpoint]:
        """The members that any observer or voter reports as failed or unreachable."""
        reported = (endpoint for endpoint, rings in self._reported.items() if rings)
        return list(dict.fromkeys((*reported, *self._unreachable)))

    @property
    def _unreachable(self) -> list[Endpoint]:
        """The members that some voter currently cannot reach."""
        return [process[0] for process in self._unreached if self._subjects[process].unreached_by]

    @property
    def removals_wait(self) -> bool:
        """Whether an unstable subject delays the removal of a stable one."""
        return bool(self._unstable and self._removable)

    @property
    def changing(self) -> bool:
        """Whether any subject is unstable or stable, so that another configuration is likely soon."""
        return bool(self._unstable or self._stable)

    @property
    def is_crowded(self) -> bool:
        """Whether joiners below the low watermark have used up half of the memory budget."""
        return self._room < self._low_room and not self.changing

    @property
    def empty(self) -> bool:
        return not (self._subjects or self.writes or self._joiners)

    @property
    def is_building(self) -> bool:
        """Whether :meth:`propose_step` has more steps to run."""
        return self._building is not None

    def propose(self) -> Cut | None:
        """Return the cut of all stable subjects and writes, or None if there are none or a subject is
        unstable."""
        proposal = self.propose_step()
        while self.is_building:
            proposal = self.propose_step()
        return proposal

    def propose_step(self) -> Cut | None:
        """Run one step of :meth:`propose`; return None while :attr:`is_building`. A small cut takes one step.

        The cut has the subjects that were stable at the first step.
        """
        while self._building is not None or self._changed:
            if self._building is None:
                self._changed = False
                if self._suspects or self._inferring:
                    self._infer()
                ready = self._stable
                if is_blocked := self._is_blocked():
                    ready = self._requested
                if (is_blocked and not self.is_hurried) or not (ready or self.writes):
                    self._proposal = None
                    break
                subjects = list(map(self._subjects.__getitem__, ready))
                doubtful = self._passed_over.union(self.reported)
                self._building = Computation(
                    build_cut(self._configuration, subjects, self.writes, doubtful, self._max_failures)
                )
            if not self._building.advance():
                return None
            self._proposal, self._building = self._building.result, None
            if self._proposal is not None:
                break
        return self._proposal

    def _is_blocked(self) -> bool:
        """Return whether an unstable subject blocks the proposal.

        A subject does not block if its only reporter is about to be removed.
        """
        single: set[Endpoint] = set()
        for process in self._unstable:
            reports = self._subjects[process]
            if self.has_multiple_reporters(reports):
                return True
            single |= reports.reporters
        return bool(single) and not self._are_doomed(single)

    def _are_doomed(self, members: set[Endpoint]) -> bool:
        """Return whether the next cut removes all of these members."""
        return members <= {process[0] for process in self._removable}

    def _is_suppressed(self, reports: SubjectReports) -> bool:
        return reports.suppressed and not self.is_actionable(reports)

    def _is_unreachable(self, reports: SubjectReports) -> bool:
        """Return whether a majority of the voters has probed the subject without an answer.

        The subject then needs fewer than ``l`` live observers. A sole voter must be confirmed by another
        observer, unless it reaches no member at all.
        """
        if not reports.unreached:  # the common case
            return False
        voters = self._configuration.voters
        if 2 * reports.unreached_by.bit_count() <= min(len(voters), MAX_SWEEPERS):
            return False
        return len(voters) > 1 or self._is_voter_alone or bool(reports.reporters - {voters[0]})

    @property
    def _is_voter_alone(self) -> bool:
        """Whether the sole voter reaches no other member, so that nobody can confirm its reports."""
        return self._configuration.voter_count == 1 and len(self._unreachable) >= self._configuration.size - 1

    def _has_trusted_quota(self, reports: SubjectReports) -> bool:
        """Return whether ``l`` rings are reported by observers that are reported on fewer rings themselves.

        Joins and leaves do not depend on the observers' own links, so their reports always count.
        """
        if not reports.removes:
            return True
        trusted, rings, reported = reports.leaving, reports.down | reports.leaving, self._reported
        count = rings.bit_count()
        for ring_observer, held in reports.observers.items():
            if rings & held and reported.get(ring_observer, 0) < count:
                trusted |= rings & held
        return trusted.bit_count() >= self._l

    def _key_of(self, reports: SubjectReports) -> Process:
        subject = reports.subject
        return update_of(subject) if reports.change is UPDATED else (subject.endpoint, subject.node_id)

    def _classify(self, process: Process, reports: SubjectReports) -> None:
        """Classify a subject again, and move it to the matching sets."""
        reported = reports.rings.bit_count()
        past_low = self._suspects if reports.removes else self._candidates
        if reported >= self._l or self._is_unreachable(reports):
            past_low[process] = None
        else:
            past_low.pop(process, None)
            reports.inferred = 0
        stability = self._amend(classify(reports.covered.bit_count(), self._h, self._l), process, reports)
        if stability is STABLE:
            self._unstable.pop(process, None)
            self._stable[process] = None
            if reports.removes:
                self._removable[process] = None
            return
        self._stable.pop(process, None)
        self._removable.pop(process, None)
        if stability is IGNORED:
            self._unstable.pop(process, None)
        elif process not in self._unstable:
            self._unstable[process] = None
            self._newly_unstable.append(process)

    def _amend(self, by_count: Stability, process: Process, reports: SubjectReports) -> Stability:
        """Apply our additions to the result of the paper's rule."""
        if self.is_hurried and process in self._requested:
            return STABLE
        if by_count is IGNORED or (by_count is STABLE and self.has_multiple_reporters(reports)):
            return by_count
        if reports.expired:
            return STABLE if reports.removes else IGNORED
        if reports.dismissed or self._is_suppressed(reports):
            return IGNORED
        return UNSTABLE

    def _infer(self) -> None:
        """Add implicit alerts: an edge counts as reported when both of its ends are past the low watermark.

        Both members must have actionable reports. When a single observer reports a member, or observers that
        are reported on as many rings, their own links are probably at fault. Then nothing is inferred about
        that member, nor from it. The result depends only on the present reports, not on their order.
        """
        subjects = self._subjects
        gone = {process[0] for process in self._suspects if self.is_actionable(subjects[process])}
        self._inferring = False
        for process in [*self._suspects, *self._candidates]:
            reports = subjects[process]
            inferred, rings = 0, reports.down | reports.leaving
            if gone and (not reports.removes or process[0] in gone) and rings.bit_count() < self._h:
                observers = reports.observers or rings_by_observer(reports.ring_observers)
                for observer, held in observers.items():
                    if observer in gone:
                        inferred |= held
                inferred &= ~rings
            self._inferring |= inferred > 0
            self.implicit += (inferred & ~reports.inferred).bit_count()
            if inferred != reports.inferred or reports.suppressed:
                reports.inferred = inferred
                self._classify(process, reports)
