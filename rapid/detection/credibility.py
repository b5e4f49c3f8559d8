"""Which reports of a failure to believe. The paper counts rings alone, and needs none of these rules.

- A failure needs two reporting observers, because in a small cluster one observer can hold H rings. An
  inferred report counts as a ring, but never as a reporter. So a single faulty observer removes no member,
  unless it is the only observer or the only voter.
- An observer that is reported on as many rings as its subject is probably at fault itself.
- A majority of the voters can stand in for observers that have failed with their subject (``Sweep``).
"""

from rapid.detection.alert import Status
from rapid.detection.alert_rules import MAX_SWEEPERS
from rapid.detection.subject_reports import UNREACHABLE, SubjectReports
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint


class Credibility:
    """Judges the reports of one subject by who has sent them, and by what is reported of those senders."""

    def __init__(self, configuration: Configuration, l: int) -> None:  # noqa: E741 - the paper's name
        self._configuration = configuration
        self._l = l
        self._reported: dict[Endpoint, int] = {}
        """The number of rings on which each member is reported as failed, without inferred reports."""
        self._unreached: dict[Endpoint, SubjectReports] = {}
        """The members that some voter has reported as UNREACHABLE in this epoch."""

    def on_reported(self, reports: SubjectReports, status: Status) -> None:
        """Update the number of rings on which a member is reported, after a new alert about it."""
        member = reports.subject.endpoint
        self._reported[member] = (reports.down & ~reports.leaving).bit_count()
        if status is UNREACHABLE:
            self._unreached[member] = reports

    @property
    def reported(self) -> list[Endpoint]:
        """The members that any observer or voter reports as failed or unreachable."""
        reported = (endpoint for endpoint, rings in self._reported.items() if rings)
        return list(dict.fromkeys((*reported, *self._unreachable)))

    def has_multiple_reporters(self, reports: SubjectReports) -> bool:
        """Return whether more than one observer reports the subject, or all of its observers do.

        In a small cluster a single observer may hold ``l`` rings of a subject, or even ``h``. A member has
        only one observer in a cluster of two, or with one ring. A joiner needs only one, and so does an
        update.
        """
        if not reports.removes or self.is_unreachable(reports):
            return True
        rings, reporters = reports.down | reports.leaving, 0
        for held in reports.observers.values():
            if rings & held:
                reporters += 1
                if reporters > 1:
                    return True
        return reporters == len(reports.observers)

    def is_actionable(self, reports: SubjectReports) -> bool:
        """Return whether the reports are credible enough to reinforce or to infer from.

        More than one observer must report the member, and ``l`` rings must belong to observers that are
        themselves reported on fewer rings.
        """
        return self.is_unreachable(reports) or (
            self.has_multiple_reporters(reports) and self._has_trusted_quota(reports)
        )

    def is_opposed(self, reports: SubjectReports) -> bool:
        """Return whether observers on ``l`` rings contradict a member's failure, saying that it answers them.

        An observer does not count once it is itself reported on ``l`` rings, because it may have failed
        since.
        """
        withdrawn = reports.reported & ~reports.down
        for observer, held in reports.observers.items():
            if self._reported.get(observer, 0) >= self._l:
                withdrawn &= ~held
        return withdrawn.bit_count() >= self._l and not self.is_unreachable(reports)

    def is_unreachable(self, reports: SubjectReports) -> bool:
        """Return whether a majority of the voters has probed the subject without an answer.

        The subject then needs fewer than ``l`` live observers. A sole voter must be confirmed by another
        observer, unless it reaches no member at all.
        """
        if not reports.unreached:  # the common case
            return False
        voters = self._configuration.voters
        if 2 * reports.unreached_by.bit_count() <= min(len(voters), MAX_SWEEPERS):
            return False
        return len(voters) > 1 or self.is_voter_alone or bool(reports.reporters - {voters[0]})

    @property
    def is_voter_alone(self) -> bool:
        """Whether the sole voter reaches no other member, so that nobody can confirm its reports."""
        return self._configuration.voter_count == 1 and len(self._unreachable) >= self._configuration.size - 1

    @property
    def _unreachable(self) -> list[Endpoint]:
        """The members that some voter currently cannot reach."""
        return [member for member, reports in self._unreached.items() if reports.unreached_by]

    def _has_trusted_quota(self, reports: SubjectReports) -> bool:
        """Return whether observers that seem healthier than the subject report it on at least ``l`` rings.

        An observer seems healthier if it is itself reported on fewer rings than the subject. Joins and leaves
        do not depend on the observers' own links, so their reports always count.
        """
        if not reports.removes:
            return True
        trusted, rings, reported = reports.leaving, reports.down | reports.leaving, self._reported
        count = rings.bit_count()
        for ring_observer, held in reports.observers.items():
            if rings & held and reported.get(ring_observer, 0) < count:
                trusted |= rings & held
        return trusted.bit_count() >= self._l
