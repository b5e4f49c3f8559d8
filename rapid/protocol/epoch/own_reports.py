"""The reports that this member has made in one epoch, and when it withdraws them."""

from collections.abc import Container
from math import inf

from rapid.detection.alert import REVISION_LIMIT, Alert, AlertReason, Status
from rapid.detection.subject_reports import process_of
from rapid.overlay.member import Endpoint, Member, NodeId


class Report:
    """A DOWN report: its rings, the time and reason of its last repetition, and its revision."""

    __slots__ = ("at", "objected", "reason", "revision", "rings", "subject")

    def __init__(self, subject: Member) -> None:
        self.subject = subject
        self.at = -inf
        self.reason = AlertReason.UNSTATED
        self.revision = 0
        self.rings = 0
        self.objected = 0
        """The rings on which this member objects to the reports of others instead."""


class OwnReports:
    """Makes this member's alerts, each once. A DOWN report can be withdrawn and made again."""

    def __init__(self, me: Endpoint) -> None:
        self._me = me
        self._irrevocable: dict[tuple[Endpoint, NodeId, Status], int] = {}
        self._down: dict[Endpoint, Report] = {}
        self._earlier: Container[tuple[Endpoint, NodeId, Status]] = ()

    def inherit(self, previous: OwnReports) -> list[Report]:
        """Continue from an epoch with the same members, and return its failure reports, to be repeated."""
        self._earlier = previous._irrevocable
        return list(previous._down.values())

    def backdate(self, earlier: Report) -> None:
        """Keep the original time of a failure report that this member repeats in a new epoch.

        Otherwise frequent views would keep postponing the report's withdrawal.
        """
        self._down[earlier.subject.endpoint].at = earlier.at

    def is_repeated(self, alert: Alert) -> bool:
        """Return whether this member already reported this join or leave in the previous epoch."""
        return alert.status is not Status.UPDATED and (*process_of(alert), alert.status) in self._earlier

    def __len__(self) -> int:
        return len(self._irrevocable) + len(self._down)

    @property
    def rings_down(self) -> int:
        """The number of rings on which this member reports another as down or leaving."""
        reported = self._irrevocable.items()
        left = sum(
            rings.bit_count()
            for (subject, _, status), rings in reported
            if status is Status.LEAVING and subject != self._me
        )
        return left + sum(report.rings.bit_count() for report in self._down.values())

    def knows(self, subject: Member, status: Status) -> bool:
        """Return whether this joiner or update was reported before, on any ring."""
        return (*process_of(Alert(self._me, subject, status, 0)), status) in self._irrevocable

    def make(
        self, subject: Member, status: Status, rings: int, reason: AlertReason, now: float
    ) -> Alert | None:
        """Record a report, and return an alert for the rings not reported before, or None."""
        if status not in (Status.UP, Status.UPDATED) and (subject.metadata or not subject.votes):
            subject = Member(subject.endpoint, subject.node_id)
        if status is Status.DOWN:
            report = self._down.setdefault(subject.endpoint, Report(subject))
            new = rings & ~report.rings
            report.rings |= rings
            report.at, report.reason, report.objected = now, reason, 0
            revision = report.revision
        else:
            name = (*process_of(Alert(self._me, subject, status, rings)), status)
            known = self._irrevocable.get(name, 0)
            new, revision = rings & ~known, 0
            self._irrevocable[name] = known | rings
        return Alert(self._me, subject, status, new, reason, revision) if new else None

    def standing(self, subject: Endpoint) -> Report | None:
        """Return this member's report that the subject has failed, unless it is withdrawn."""
        report = self._down.get(subject)
        return report if report is not None and report.rings else None

    def list_reported(self) -> list[Endpoint]:
        """Return the subjects that this member reports as failed."""
        return [subject for subject, report in self._down.items() if report.rings]

    def objects(self, subject: Endpoint) -> bool:
        """Return whether this member has objected to the reports of the subject, and not made one since."""
        report = self._down.get(subject)
        return report is not None and report.objected != 0

    def withdraw(self, subject: Member, objected: int = 0) -> Alert:
        """Return an alert that withdraws this member's report, and objects on the rings in ``objected``."""
        report = self._down.setdefault(subject.endpoint, Report(subject))
        rings, report.rings, report.objected = report.rings | objected, 0, objected
        withdrawn = report.revision + 1
        report.revision += 2
        return Alert(self._me, subject, Status.WITHDRAWN, rings, AlertReason.UNSTATED, withdrawn)

    def adopt(self, alert: Alert, rings: int) -> None:
        """Record a report that this member made before its restart, and that gossip has now brought back."""
        report = self._down.setdefault(alert.subject.endpoint, Report(alert.subject))
        if report.revision <= alert.revision < REVISION_LIMIT // 2:
            report.revision = alert.revision + alert.withdraws
            report.rings = 0 if alert.withdraws else rings
