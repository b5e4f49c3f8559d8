"""Alerts: the reports of observers about their subjects."""

from enum import IntEnum
from typing import NamedTuple

from rapid.overlay.member import Endpoint, Member


class Status(IntEnum):
    """The change that an alert reports about its subject."""

    UP = 1
    """A process outside the view is reachable and wants to join."""
    DOWN = 2
    """A member does not answer, or another process answers at its address."""
    LEAVING = 3
    """A member leaves on purpose. Counts towards the watermarks together with DOWN."""
    WITHDRAWN = 4
    """The observer withdraws its DOWN report: the member answers it again."""
    UPDATED = 5
    """A member requests new metadata or a new voting status. The alert's subject carries the new values."""
    UNREACHABLE = 6
    """Voters probed the member directly and got no answer. In ``rings``, bit i stands for voter i, not for a
    ring."""


class AlertReason(IntEnum):
    """The reason for a DOWN report or a rejected joiner. Only the timing of a removal depends on it."""

    UNSTATED = 0
    """Not given, as for joins and leaves, or a reason that only another version knows."""
    SILENT = 1
    """Probes went unanswered."""
    REFUSED = 2
    """The host refused or reset the connection: no process listens at the address."""
    UNHEALTHY = 3
    """The health check of the observer's application failed or timed out."""
    REPLACED = 4
    """Another process answers at the address, or this process answers as a member of another cluster."""
    REINFORCED = 5
    """The observer repeats the reports of enough others, without a verdict of its own (paper section 4.2)."""
    STARVED = 6
    """The subject answers, but gets no lease while the observer does."""
    EXHAUSTED = 7
    """The observer lacks descriptors, ports or buffers for a connection to a joiner."""


REVISION_LIMIT = 1 << 31
"""The exclusive upper bound of a report's revision."""


class Alert(NamedTuple):
    """A report about a subject, on one or more rings.

    An observer can supersede its DOWN report: of the reports on one ring the one with the highest
    ``revision`` holds. Even revisions mean DOWN and odd ones WITHDRAWN, so a report can be withdrawn and made
    again any number of times. An odd revision of UNREACHABLE says that its voter has reached the subject
    again. All others are irrevocable within their epoch.

    ``observer`` is None when the reports of several observers are combined: then the rings identify them, and
    all have the same ``reason``. A report that differs only in its reason is not new. ``subject`` has
    metadata only in UP and UPDATED alerts. ``rings`` is a bitmap: bit k stands for the observer on ring k.
    """

    observer: Endpoint | None
    subject: Member
    status: Status
    rings: int
    reason: AlertReason = AlertReason.UNSTATED
    revision: int = 0

    @property
    def withdraws(self) -> bool:
        """Whether this alert withdraws an earlier report."""
        return self.revision % 2 == 1
