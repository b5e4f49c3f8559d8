"""The recent views of a member, and the reports that led to each removal."""

import time
from collections import defaultdict, deque
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from typing import Any

from rapid._member.parsing import normalize_address
from rapid._member.process.clock import clock
from rapid._tools.agent.metadata import without_marks
from rapid._tools.agent.reports import Report, as_alert, as_report
from rapid._tools.agent.work_survey import Workers
from rapid.detection.alert import Alert, Status
from rapid.overlay.cut import Removal
from rapid.overlay.member import Endpoint, Member, NodeId
from rapid.overlay.rings import backward_ring, rings_of
from rapid.protocol.lease.offers import is_idle
from rapid.views.removals import Removed
from rapid.views.status import MemberState
from rapid.views.view import Change, View, ViewChange, ViewGap
lazy from rapid._member.runtime.member_report import RECENT

VIEWS = 512
"""The number of changes to keep."""
REMOVALS = 4096
"""The number of removals to keep, with the alerts that led to them."""
ALERTS = 50_000
"""The number of alerts to keep for one view."""
EPOCHS = 4
"""The number of views whose alerts are kept. Alerts about the next view may arrive before that view."""

type Origin = tuple[str, int]
"""The cluster id and version of the view that an alert is about."""


class ViewHistory:
    """A bounded record of changes and alerts. One thread adds them in order, and any thread may read.

    Results are JSON values. Readers work on copies, which are atomic.

    Args:
        k: The number of rings.
        failure_detector: Describes the failure detector of this member.
        planned_stops: The node id and view version of each removal that followed an announced stop.
    """

    def __init__(
        self, k: int, failure_detector: str, planned_stops: Container[tuple[NodeId, int]] = ()
    ) -> None:
        self._planned_stops = planned_stops
        self.k = k
        self.failure_detector = failure_detector
        self.view: View | None = None
        self.state = MemberState.JOINING
        """The state of the member after the changes so far."""
        self.changes: deque[Report] = deque(maxlen=VIEWS)
        """The latest changes, in order."""
        self.hears_alerts = True
        """False for a client or a non-voter, which cannot tell a restart from a move to a new cluster."""
        self.workers = Workers()
        self._removals: deque[dict[str, Any]] = deque(maxlen=REMOVALS)
        self._alerts: dict[Origin, list[tuple[float, Alert]]] = {}
        self._since: dict[Endpoint, int] = {}
        """The version of the view in which each member joined, if this history has seen the join."""
        self._complete_since = 0
        """The version since which this history is complete: its first view, or the one after a gap."""
        self._behind: dict[Endpoint, dict[str, Any]] = {}
        """The removals of the last cluster's members that have not followed into this one yet."""
        self._suspects: tuple[View | None, Mapping[str, str | None]] = None, {}
        """A view, and the members that a voter last found unreachable in it."""
        self._cached_rings: tuple[View, list[list[int]]] | None = None

    def alerted(self, origin: Origin, alert: Alert) -> Report:
        """Record a new and valid alert, and return its report. A withdrawal removes the alerts it revokes."""
        t = time.time()
        if origin not in self._alerts:
            self._alerts[origin] = []
            while len(self._alerts) > EPOCHS:
                del self._alerts[next(iter(self._alerts))]
        kept = self._alerts[origin]
        if alert.withdraws:
            kept[:] = _apply_withdrawal(kept, alert)
        elif len(kept) < ALERTS:
            kept.append((t, alert))
        return as_alert(t, alert)

    def suspect(self, view: View, suspects: Mapping[str, str | None]) -> None:
        """Record whom a voter finds unreachable, and why. Any thread may call this."""
        self._suspects = view, suspects

    def changed(self, change: Change, t: float | None = None) -> Report:
        """Record the member's next change, such as a new view, and return its report.

        ``t`` is the Unix time of a change from before this record began.
        """
        report = as_report(change, self.view)
        if t is not None:
            report["t"] = t
        self._make_room()
        if isinstance(change, ViewChange) and self.view is not None:
            report |= _describe_details(change, self.view)
        self.changes.append(report)
        self.state = self.state.after(change)
        match change:
            case ViewChange(view, joined, removed):
                if self.view is None:
                    self._complete_since = view.version
                # the first change lists all members as joined, however long they have been there
                if self.view is not None or view.version == 1:
                    self._since |= {member.endpoint: view.version for member in joined}
                self._record_removals(report["t"], view, removed, skipped=None)
            case ViewGap(view, skipped):
                self._complete_since = view.version
                self._record_removals(report["t"], view, self._find_removed(view), skipped=skipped)
        return report

    def adopt(self, removals: Iterable[Removed]) -> None:
        """Add the removals that the member remembers from before this record began."""
        ahead = time.time() - clock()
        for at, removal, cluster_id, version, skipped, reports in removals:
            alerts = [(heard.at + ahead, heard.alert) for heard in reports]
            self._add_removal(at + ahead, removal, (cluster_id, version), skipped, alerts)

    def leaving(self) -> None:
        """Record that the member has begun to leave."""
        self.state = MemberState.LEAVING

    @property
    def alerts(self) -> list[Report]:
        """The alerts about the present view, which are not agreed on yet."""
        view = self.view
        kept = self._alerts.get((view.cluster_id, view.version), []) if view is not None else []
        return [as_alert(t, alert) for t, alert in list(kept)]

    @property
    def rings(self) -> list[list[int]]:
        """Each ring as the indices of its members in the view; each member is observed by the next."""
        view = self.view
        if view is None:
            return []
        if self._cached_rings is None or self._cached_rings[0] is not view:
            place = {endpoint: at for at, endpoint in enumerate(view.endpoints)}
            rings = rings_of(view.endpoints, self.k)
            orders = [[place[endpoint] for endpoint in ring.endpoints] for ring in rings]
            if (turned := backward_ring(rings)) is not None:
                orders[turned].reverse()
            self._cached_rings = view, orders
        return self._cached_rings[1]

    def list_removals(self) -> list[dict[str, Any]]:
        """Return the removals in order, without their reports. Recent failures have their ``metadata``."""
        now, rows = time.time(), []
        for removal in self._removals.copy():
            row = {
                key: removal[key] for key in ("t", "endpoint", "cluster_id", "version", "outcome", "reason")
            }
            row["age"] = round(now - removal["t"])
            if row["outcome"] == "failed" and row["age"] < RECENT:
                row["metadata"] = removal["metadata"]
            rows.append(row)
        return rows

    def why(self, endpoint: Endpoint) -> dict[str, Any]:
        """Return the member at an address, the alerts about it, and its removals, the latest first.

        ``failure_detector`` is that of this member; observers may use others.
        """
        endpoint = self._known_spelling(endpoint)
        view, present = self.view, None
        if view is not None and (member := view.member(endpoint)) is not None:
            since = self._since.get(endpoint)
            present = {"node_id": str(member.node_id), "since": since}
            present |= {"seen": self._complete_since} if since is None else {}
        return {
            "endpoint": str(endpoint),
            "member": present,
            "alerts": [alert for alert in self.alerts if alert["subject"] == str(endpoint)],
            "removals": [
                removal for removal in reversed(self._removals.copy()) if removal["endpoint"] == str(endpoint)
            ],
            "failure_detector": self.failure_detector,
        }

    def _make_room(self) -> None:
        """Drop the oldest view that changed no member, if the history is full and mostly has such views.

        Otherwise the views caused by a schedule's ticks would displace the membership changes.
        """
        if len(self.changes) == VIEWS:
            routine = [at for at, change in enumerate(self.changes) if _is_routine(change)]
            if len(routine) > VIEWS // 2:
                del self.changes[routine[0]]

    def _known_spelling(self, endpoint: Endpoint) -> Endpoint:
        """Return the address as its member spells it, which may differ in letter case."""
        known = [member.endpoint for member in self.view.members] if self.view is not None else []
        known += [Endpoint.parse(each["subject"]) for each in self.alerts]
        known += [Endpoint.parse(each["endpoint"]) for each in reversed(self._removals.copy())]
        if endpoint in known:
            return endpoint
        wanted = normalize_address(endpoint)
        return next((each for each in known if normalize_address(each) == wanted), endpoint)

    def _record_removals(
        self, t: float, view: View, removed: Iterable[Removal], *, skipped: int | None
    ) -> None:
        """Store each removal with its alerts, and drop the other alerts about the previous view."""
        before, self.view = self.view, view
        self.workers.follow(view)
        alerts: dict[tuple[Endpoint, bytes], list[tuple[float, Alert]]] = {}
        if before is not None:
            for t_alert, alert in self._alerts.pop((before.cluster_id, before.version), []):
                subject = alert.subject
                if alert.status not in (Status.UP, Status.UPDATED):
                    alerts.setdefault((subject.endpoint, subject.node_id), []).append((t_alert, alert))
        has_moved = before is not None and before.cluster_id != view.cluster_id
        if has_moved:
            self._behind = {}
        suspected_in, suspects = self._suspects
        for removal in removed:
            about = alerts.get((removal.endpoint, removal.node_id), [])
            record = self._add_removal(t, removal, (view.cluster_id, view.version), skipped, about)
            if has_moved:
                told = suspects.get(str(removal.endpoint)) if suspected_in is before else None
                reasons = {told, *(alert.reason.name.lower() for _, alert in about)}
                record["outcome"] = _explain_move(reasons, removal.endpoint in view)
                if record["outcome"] == "failed":
                    record["reason"] = "refused" if "refused" in reasons else "silent"
            if record["outcome"] == "behind":
                self._behind[removal.endpoint] = record
            if removal.endpoint not in view:
                self._since.pop(removal.endpoint, None)
        for endpoint in [endpoint for endpoint in self._behind if endpoint in view]:
            self._behind.pop(endpoint)["outcome"] = "moved" if self.hears_alerts else "replaced"

    def _add_removal(
        self,
        t: float,
        removal: Removal,
        origin: Origin,
        skipped: int | None,
        alerts: list[tuple[float, Alert]],
    ) -> dict[str, Any]:
        """Store and return a removal. ``skipped`` is None unless it was found after a gap."""
        reports = [as_alert(at, alert) for at, alert in alerts]
        is_planned = (removal.node_id, origin[1]) in self._planned_stops
        outcome = "missed" if skipped is not None else "stopped" if is_planned else "failed"
        record = {
            "t": t,
            "endpoint": str(removal.endpoint),
            "node_id": str(removal.node_id),
            "left": removal.left,
            "outcome": "left" if removal.left else outcome,
            "reason": removal.reason,
            "cluster_id": origin[0],
            "version": origin[1],
            "skipped": skipped or 0,
            "k": self.k,
            "rings": sorted({ring for report in reports for ring in report["rings"]}),
            "reports": reports,
            "metadata": dict(removal.metadata),
        }
        self._removals.append(record)
        return record

    def _find_removed(self, view: View) -> Sequence[Removal]:
        """Return the members of the last known view that are not in this one."""
        if self.view is None:
            return ()
        change = view.since(self.view)
        for member in change.joined:
            # the view in which it joined is unknown
            self._since.pop(member.endpoint, None)
        return change.removed


def _explain_move(reasons: set[str | None], has_followed: bool) -> str:
    """Return the outcome for a member of the previous cluster, from the reasons for which it was reported."""
    if "refused" in reasons or ("silent" in reasons and not has_followed):
        return "failed"
    # observers cannot tell a process that has moved first from a new one
    return "replaced" if reasons & {"silent", "replaced"} else "behind"


def _describe_details(change: ViewChange, before: View) -> Report:
    """Return the extra fields of a view's report, and omit those that are empty.

    ``written`` names the agreed values that changed. The other fields list updated members: ``offered``
    those that have only entered or left a context, and ``handing_off`` those that have begun to give up their
    exclusive work.
    """
    view, written = change.view, set[str]()
    if view.agreed_values is not before.agreed_values:
        for one, other in (
            (view.agreed_values, before.agreed_values),
            (before.agreed_values, view.agreed_values),
        ):
            written.update(value.name for value in one if other.get(value.name) != value)
    details = defaultdict(list, written=sorted(written))
    for member in change.updated:
        if (old := before.member(member.endpoint)) is not None:
            for kind in _classify_update(old, member):
                details[kind].append(str(member.endpoint))
    return {key: names for key, names in details.items() if names}


def _classify_update(old: Member, new: Member) -> Iterator[str]:
    if bool(old.sick) is not bool(new.sick):
        yield "fell_sick" if new.sick else "recovered"
        return
    if (old.votes, without_marks(old.metadata)) == (new.votes, without_marks(new.metadata)):
        yield "offered"
    if is_idle(new) and not is_idle(old):
        yield "handing_off"


def _is_routine(change: Report) -> bool:
    is_next_view = "view" in change and "skipped" not in change
    return is_next_view and not (change["joined"] or change["removed"] or change["updated"])


def _apply_withdrawal(kept: Iterable[tuple[float, Alert]], withdrawal: Alert) -> list[tuple[float, Alert]]:
    """Remove the rings that an observer has withdrawn from its alerts, and return the alerts that remain."""
    left = []
    withdrawn = Status.DOWN if withdrawal.status is Status.WITHDRAWN else withdrawal.status
    for t, alert in kept:
        same = alert.status is withdrawn and alert.observer == withdrawal.observer
        if same and alert.subject == withdrawal.subject:
            alert = alert._replace(rings=alert.rings & ~withdrawal.rings)
        if alert.rings:
            left.append((t, alert))
    return left
