"""What becomes of a subject that stays unstable, which in the paper would block all proposals.

``Reinforcement`` gives it a verdict: it *expires*, is *dismissed*, or its reports are *suppressed*.
``SubjectReports`` explains these three.

After one ``reinforcement_timeout``, reports are suppressed and not echoed if they all come from one observer,
or from observers that are themselves reported on as many rings. After two, the subject is dismissed if
observers on L rings have objected, and otherwise expires.
"""

from rapid.detection.credibility import Credibility
from rapid.detection.subject_reports import Process, SubjectReports
from rapid.detection.watermarks import IGNORED, STABLE, UNSTABLE, Stability


class Verdicts:
    """Adjusts a subject's stability if it is expired, dismissed or suppressed, also in later epochs."""

    def __init__(self, credibility: Credibility) -> None:
        self._credibility = credibility
        self._inherited: dict[Process, SubjectReports] = {}
        """The members' reports in earlier epochs with the same members, for the verdicts on them."""

    def amend(self, by_count: Stability, reports: SubjectReports) -> Stability:
        """Return a subject's stability: ``by_count``, from its number of reports, corrected by any verdict.

        A subject that too few distinct observers report is not stable by its count alone.
        """
        if by_count is IGNORED or (by_count is STABLE and self._credibility.has_multiple_reporters(reports)):
            return by_count
        if reports.expired:
            return STABLE if reports.removes else IGNORED
        return IGNORED if reports.dismissed or self._is_suppressed(reports) else UNSTABLE

    def inherit(self, previous: Verdicts, subjects: dict[Process, SubjectReports]) -> None:
        """Keep the verdicts of the previous epoch: those on its ``subjects``, and those that it inherited."""
        members = {process: reports for process, reports in subjects.items() if reports.removes}
        self._inherited = {
            process: reports
            for process, reports in (previous._inherited | members).items()
            if reports.suppressed or reports.dismissed or reports.expired
        }

    def restore(self, process: Process, reports: SubjectReports) -> None:
        """Give a newly reported subject the verdicts that it had in earlier epochs."""
        if (earlier := self._inherited.pop(process, None)) is not None:
            reports.suppressed, reports.dismissed = earlier.suppressed, earlier.dismissed
            reports.expired = earlier.expired

    def forget(self, process: Process) -> None:
        """Drop the verdicts that a subject had in earlier epochs."""
        self._inherited.pop(process, None)

    def _is_suppressed(self, reports: SubjectReports) -> bool:
        return reports.suppressed and not self._credibility.is_actionable(reports)
