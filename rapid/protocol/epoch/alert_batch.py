"""Batches this member's alerts, so that changes at about the same time become one cut."""

from __future__ import annotations

from math import inf

from rapid.detection.alert import Alert, Status
from rapid.settings import Settings


class AlertBatch:
    """Collects alerts until none was added for ``batch_idle_window``, and for ``batch_max_delay`` at most.

    A single join, update or departure waits only for ``join_idle_window``, unless the view has just changed,
    so that a series of changes can share a view. ``began`` is the time of that change.
    """

    def __init__(self, settings: Settings, *, began: float = -inf) -> None:
        self._settings = settings
        self._single_from = began + settings.batch_max_delay
        self._alerts: list[Alert] = []
        self._first = inf
        self.due: float = inf

    def __len__(self) -> int:
        return len(self._alerts)

    def add(self, alert: Alert, now: float, *, repeated: bool = False) -> None:
        """Add an alert, and restart the idle window that suits the batch.

        A ``repeated`` alert has waited in the previous epoch, and must not lose to an update again.
        """
        self._alerts.append(alert)
        if len(self._alerts) == 1:
            self._first = now
        quiet = self._settings.batch_idle_window
        planned = alert.status in (Status.UP, Status.UPDATED, Status.LEAVING)
        if repeated or (len(self._alerts) == 1 and planned and now >= self._single_from):
            quiet = self._settings.join_idle_window
        self._extend(quiet, now)

    def expect_more(self, now: float) -> None:
        """Extend the wait, because another join is on its way."""
        if self._alerts:
            self._extend(self._settings.batch_idle_window, now)

    def take(self) -> list[Alert]:
        """Return the alerts and empty the batch."""
        alerts, self._alerts = self._alerts, []
        self._first = self.due = inf
        return alerts

    def _extend(self, quiet: float, now: float) -> None:
        """Make the batch due after ``quiet`` seconds, but no later than its maximum delay."""
        self.due = min(self._first + self._settings.batch_max_delay, now + quiet)
