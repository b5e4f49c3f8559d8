"""Records a member's recent alerts, removals, evictions and outages, to explain them to operators."""

from collections import deque
from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

from rapid._member.process.clock import clock
from rapid._member.runtime.suspects import find_suspects
from rapid.detection.alert import Alert, Status
from rapid.detection.alert_rules import split_by_observer
from rapid.overlay.bounded import BoundedDict
from rapid.overlay.member import Endpoint, NodeId
from rapid.protocol.reasons import Reason
from rapid.views.removals import Heard, Removed, main_reason
from rapid.views.view import Change, View, ViewChange, ViewGap
lazy from rapid.overlay.configuration import Configuration

REMOVALS = 128
"""The number of removals that are kept, each with its reports."""
SUBJECTS = 1024
"""The most members whose pending reports are kept."""
EVICTIONS = 16
"""The number of this member's own evictions that are kept."""
OUTAGES = 64
"""The number of views whose lost majority is kept."""

type Origin = tuple[str, int]
"""The cluster id and version of a view."""


class LostMajority(NamedTuple):
    """The members that were unreachable while at least half of a view's voters were."""

    at: float
    """When the majority was first missing in this view."""
    suspects: dict[Endpoint, str | None]
    """The suspects at the worst moment, each with the reason of its reports."""


class Journal:
    """One member's recent alerts, removals, evictions and outages.

    Only the library's thread writes it. Other threads may copy ``removals`` and ``outages``, and add a
    listener.
    """

    def __init__(self) -> None:
        self.removals: deque[Removed] = deque(maxlen=REMOVALS)
        self.evictions: deque[tuple[float, Reason]] = deque(maxlen=EVICTIONS)
        """When this member was evicted, and the likely cause."""
        self.planned_stops: BoundedDict[tuple[NodeId, int], None] = BoundedDict(REMOVALS)
        """The node id and view version of each removal that followed an announced stop. The version is needed
        because a durable voter keeps its node id."""
        self.outages: BoundedDict[Origin, LostMajority] = BoundedDict(OUTAGES)
        self.listeners: list[Callable[[Configuration, Alert], None]] = []
        """Functions that are called with every new alert, on the library's thread."""
        self._times: dict[type[Change], float] = {}
        self._reports = BoundedDict[NodeId, dict[tuple[Endpoint | None, Status], Heard]](SUBJECTS)
        self._has_new_reports = False

    def note_time(self, change: Change) -> None:
        """Remember the time of the last change of this kind. All new views are of one kind."""
        self._times[ViewChange if isinstance(change, ViewGap) else type(change)] = clock()

    def find_time(self, change: Change) -> float:
        """Return when the last change of this kind was published."""
        return self._times[type(change)]

    def alerted(self, about: Configuration, alert: Alert) -> None:
        """Record an alert and pass it to the listeners. In a mass join, one alert may cover all observers."""
        for listener in tuple(self.listeners):
            for report in split_by_observer(about, alert):
                listener(about, report)
        if alert.status in (Status.UP, Status.UPDATED):
            return
        self._has_new_reports = True
        key = alert.observer, Status.DOWN if alert.status is Status.WITHDRAWN else alert.status
        reports = self._reports[alert.subject.node_id] = self._reports.get(alert.subject.node_id, {})
        before = reports.pop(key, None)
        if not alert.withdraws:
            if before is not None and before.version == about.version:
                alert = alert._replace(rings=alert.rings | before.alert.rings)
            reports[key] = Heard(clock(), about.version, alert)

    def reports_about(self, node_id: NodeId) -> tuple[Heard, ...]:
        """Return the reports about a process that this member has received, except withdrawn ones."""
        return tuple(self._reports.get(node_id, {}).values())

    def list_reports(self) -> list[Heard]:
        """Return the reports about all processes, except withdrawn ones. Thread-safe: each copy is atomic."""
        return [heard for reports in self._reports.copy().values() for heard in reports.copy().values()]

    def check_majority(self, view: Configuration, me: Endpoint) -> None:
        """Record the suspects if no majority is left. No view removes them then, so none would name them."""
        if not self._has_new_reports:
            return
        self._has_new_reports = False
        found = find_suspects(view, me, self.list_reports())
        if 2 * (view.count_voters(found) + len(view.seats)) < view.voter_count:
            return
        # a survivor that has moved to the next cluster first is reported as replaced too
        suspects = {endpoint: reason for endpoint, reason in found.items() if reason != "replaced"}
        origin = str(view.cluster_id), view.version
        known = self.outages.get(origin, LostMajority(clock(), {}))
        if suspects and len(suspects) >= len(known.suspects):
            self.outages[origin] = known._replace(suspects=suspects)

    def record(self, change: ViewChange | ViewGap, before: View | None) -> ViewChange | ViewGap:
        """Record the removals that lead to a view, and return the change with their reasons."""
        view, explained = change.view, []
        is_gap = isinstance(change, ViewGap)
        skipped = change.skipped if isinstance(change, ViewGap) else None
        is_same_cluster = before is not None and before.cluster_id == view.cluster_id
        if isinstance(change, ViewChange):
            removed = change.removed
        else:
            removed = view.since(before).removed if before is not None and is_same_cluster else ()
        for removal in removed:
            # the reports from before a gap are mostly this member's own, about everybody it could not reach
            reports = () if is_gap else self.reports_about(removal.node_id)
            explained.append(replace(removal, reason="left" if removal.left else main_reason(reports)))
            self.removals.append(
                Removed(clock(), explained[-1], view.cluster_id, view.version, skipped, reports)
            )
        # alerts about the new view may have come before it
        for node_id, reported in tuple(self._reports.items()):
            if not is_same_cluster or all(one.version < view.version for one in reported.values()):
                del self._reports[node_id]
        if isinstance(change, ViewChange) and explained:
            return replace(change, removed=tuple(explained))
        return change
