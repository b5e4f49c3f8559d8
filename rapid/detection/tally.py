"""Stores the alerts of one configuration by subject, and answers who has reported whom."""

from collections import Counter
from collections.abc import Iterable

from rapid.detection.alert import Alert
from rapid.detection.alert_rules import allowed_rings, find_problem, observers_by_ring
from rapid.detection.credibility import Credibility
from rapid.detection.subject_reports import UP, UPDATED, WITHDRAWN, Process, SubjectReports, process_of
from rapid.overlay import memory_size
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Removal
from rapid.overlay.member import Endpoint, Member

JOINERS_LIMIT = 32 * 1024 * 1024
"""The memory budget for joiners' reports, in bytes: 16,000 joiners, or 10,000 with 1 kB of metadata each."""


class Tally:
    """The reports of all subjects. :class:`CutDetector` adds the rule that turns them into a cut.

    ``room`` is how much memory the reports of joiners may take, in bytes. Peers may report joiners that do
    not exist.
    """

    def __init__(self, configuration: Configuration, h: int, l: int, room: int) -> None:  # noqa: E741
        self._configuration = configuration
        self._h, self._l = h, l
        self._room, self._low_room = room, room // 2
        self._subjects: dict[Process, SubjectReports] = {}
        self._updates = 0
        """How many of the subjects are updates."""
        self._joiners: dict[Endpoint, None] = {}
        """The addresses of the joiners that were reported."""
        self.credibility: Credibility = Credibility(configuration, l)

    # -- alerts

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

    def takes_back(self, alert: Alert) -> bool:
        """Return whether an alert withdraws a standing report. An objection has no report to withdraw."""
        reports = self._subjects.get(process_of(alert)) if alert.status is WITHDRAWN else None
        return reports is not None and bool(reports.down & reports.new_rings(alert))

    def problem(self, alert: Alert) -> str | None:
        """Validate an alert. Return the counter name of the reason to reject it, or None."""
        return find_problem(self._configuration, alert, self._subjects.get(process_of(alert)), self._room)

    def _add_subject(self, process: Process, alert: Alert) -> SubjectReports:
        """Begin the reports of a new subject. The first report of a joiner determines its metadata."""
        subject, status = alert.subject, alert.status
        if status is UP or status is UPDATED:
            self._room -= memory_size.of_joiner(subject)
        elif subject.metadata or not subject.votes:
            subject = Member(*process)
        if status is UP:
            self._joiners[subject.endpoint] = None
        self._updates += status is UPDATED
        observers = observers_by_ring(self._configuration, subject.endpoint, status is UP)
        reports = self._subjects[process] = SubjectReports(subject, status, observers)
        return reports

    # -- joiners

    def expect(self, joiners: Iterable[Endpoint]) -> None:
        """Record the addresses of a proposed cut's joiners, for which this member has received no alerts."""
        self._joiners.update(dict.fromkeys(joiners))

    def expects(self, endpoint: Endpoint) -> bool:
        """Return whether a joiner at this address was reported or proposed."""
        return endpoint in self._joiners

    @property
    def is_low_on_room(self) -> bool:
        """Whether joiners have used up half of the memory budget."""
        return self._room < self._low_room

    # -- queries

    @property
    def concerns_members(self) -> bool:
        """Whether any report is about a join or a removal."""
        return bool(self._joiners) or len(self._subjects) > self._updates

    @property
    def has_joins_or_leaves(self) -> bool:
        """Whether any report is about a joiner or a request to leave."""
        return any(reports.change is UP or reports.leaving for reports in self._subjects.values())

    @property
    def reported(self) -> list[Endpoint]:
        """The members that any observer or voter reports as failed or unreachable."""
        return self.credibility.reported

    @property
    def leaving(self) -> list[Endpoint]:
        """The members whose request to leave any observer reports."""
        return [reports.subject.endpoint for reports in self._subjects.values() if reports.leaving]

    def rings_reported(self, process: Process) -> int:
        """Return the bitmap of the rings on which this process is reported, implicit reports included."""
        reports = self._subjects.get(process)
        return reports.covered if reports else 0

    def list_reporters(self, members: Iterable[Endpoint], rings: int = -1) -> list[Endpoint]:
        """Return the observers that report one of these members as failed, on these rings or on any."""
        found = (self._configuration.participant(endpoint) for endpoint in members)
        subjects = (self._subjects[one.endpoint, one.node_id] for one in found if one is not None)
        return [who for one in subjects for who, held in one.observers.items() if held & one.down & rings]

    def has_refused(self, process: Process) -> bool:
        """Return whether observers on ``l`` rings have reported that a member's host refuses them."""
        reports = self._subjects.get(process)  # a crowd's proposal can precede the reports behind it
        return reports is not None and reports.refused.bit_count() >= self._l

    def list_silent(self, removals: Iterable[Removal]) -> list[Endpoint]:
        """Return the removed members that have neither left nor refused connections."""
        failed = (one for one in removals if not one.left)
        return [one.endpoint for one in failed if not self.has_refused((one.endpoint, one.node_id))]

    def reveals_others(self, subject: Endpoint) -> bool:
        """Return whether to report a failed subject without waiting to see if another member has failed too.

        The wait is needless if no other member is reported, and the observers whose reports the subject needs
        to become stable also observe each other member on ``l`` rings. They would report a second failure
        too.
        """
        view = self._configuration
        held = Counter(view.observers(subject))
        needed = {observer for observer, rings in held.items() if rings > view.k - self._h}
        others = (other for other in view.endpoints if other != subject and other not in needed)
        return {*self.reported} <= {subject} and all(
            sum(observer in needed for observer in view.observers(other)) >= self._l for other in others
        )
