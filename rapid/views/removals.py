"""Removals together with the reports that led to them."""

from collections import Counter
from typing import NamedTuple

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.overlay.cut import Removal

_NO_VERDICT = (AlertReason.UNSTATED, AlertReason.REINFORCED)


class Heard(NamedTuple):
    """A received alert, with its arrival time and the version of the view that it is about."""

    at: float
    version: int
    alert: Alert


class Removed(NamedTuple):
    """A removal, the first view without the member, and the reports that led to it."""

    at: float
    removal: Removal
    cluster_id: str
    version: int
    skipped: int | None
    """The number of skipped views, any of which may have removed the member. None without a gap."""
    reports: tuple[Heard, ...]


def main_reason(reports: tuple[Heard, ...]) -> str | None:
    """Return the reason that most of these reports give for a failure, or None if none gives one."""
    reasons = Counter(
        AlertReason.SILENT if alert.status is Status.UNREACHABLE else alert.reason for _, _, alert in reports
    )
    verdicts = [reason for reason in reasons if reason not in _NO_VERDICT]
    # in a tie, any other reason says more than silence
    return max(verdicts, key=lambda one: (reasons[one], one)).name.lower() if verdicts else None
