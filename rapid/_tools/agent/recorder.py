"""Keeps the history and the stream of events that the admin endpoint serves."""

import asyncio
import time
import weakref
from functools import partial

from rapid._member.process.clock import clock
from rapid._tools.agent.events import Events
from rapid._tools.agent.reports import Report, now
from rapid._tools.agent.view_history import ViewHistory
from rapid.detection.failure_detector import WindowedDetector
lazy from rapid._tools.agent.outages import OutageQuery
lazy from rapid.cluster import Cluster
lazy from rapid.detection.alert import Alert
lazy from rapid.overlay.configuration import Configuration
lazy from rapid.views.view import Change

ALERT_DELAY = 0.05
"""Seconds that alerts are delayed, so that several can be reported together."""


class Recorder:
    """Records one member's changes and alerts on one event loop. Any other loop may read the results.

    Without ``asks_voters``, a client or a non-voter does not ask who was down in an outage.
    """

    def __init__(self, cluster: Cluster, *, asks_voters: bool = True) -> None:
        settings, detector = cluster.settings, cluster._options.failure_detector
        default = WindowedDetector(settings.detector_window, settings.detector_failures)
        name = getattr(detector, "__name__", None) or repr(detector or default)
        self.history = ViewHistory(settings.k, name, cluster._feed.journal)
        self._outages = OutageQuery(self.history, cluster._feed.ended) if asks_voters else None
        self._cluster = weakref.ref(cluster)  # a recorder must not keep its member alive
        self.events = Events()
        self._alerts: list[Report] = []
        self._uses_library_loop = False

    def changed(self, change: Change, t: float | None = None) -> Report:
        """Record a change, and return its report. ``t`` is the Unix time of an earlier one."""
        self._flush_alerts()
        cluster, view = self._cluster(), self.history.view
        if cluster is not None and view is not None:
            me = view.member(cluster.endpoint)
            self.history.hears_alerts = me is not None and me.votes
            if self._outages is not None and not self.history.hears_alerts:
                self._outages.follow(cluster, change, view)
        self.events.append(report := self.history.changed(change, t))
        return report

    def refresh(self) -> None:
        """Have a client or a non-voter ask who was down, because somebody reads the history."""
        cluster, view = self._cluster(), self.history.view
        if cluster is None or view is None or self._outages is None:
            return
        if (me := view.member(cluster.endpoint)) is None or not me.votes:
            ask = partial(self._outages.refresh, cluster, view)
            if self._uses_library_loop:
                cluster._services.call(ask)
            else:
                ask()

    def alerted(self, about: Configuration, alert: Alert) -> None:
        """Add an alert to the history, and queue it for the next batch of the admin endpoint's events."""
        origin = (str(about.cluster_id), about.version)
        self._alerts.append({**self.history.alerted(origin, alert), "version": about.version})
        if len(self._alerts) == 1:
            asyncio.get_running_loop().call_later(ALERT_DELAY, self._flush_alerts)

    def follow(self, cluster: Cluster) -> None:
        """Load the member's past removals and alerts, then record new events on the library's thread."""
        feed, self._uses_library_loop = cluster._feed, True
        with feed.lock:
            if (view := feed.view) is not None:
                # the journal learns of a view a moment before the feed does
                removals = list(feed.journal.removals)
                self.history.adopt(
                    one
                    for one in removals
                    if one.cluster_id != view.cluster_id or one.version <= view.version
                )
                for heard in feed.journal.list_reports():
                    self.history.alerted((view.cluster_id, heard.version), heard.alert)
            for change in feed.current():
                self.changed(change, time.time() - clock() + feed.journal.find_time(change))
            feed.listeners.append(self.changed)
            feed.journal.listeners.append(self.alerted)

    def _flush_alerts(self) -> None:
        if self._alerts:
            self.events.append(now("alerts", alerts=self._alerts))
            self._alerts = []
