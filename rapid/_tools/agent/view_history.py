"""The recent views of a member, and the reports that led to each removal."""

import time
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from rapid._member.parsing import normalize_address
from rapid._member.process.clock import clock
from rapid._member.runtime.journal import OUTAGES, Journal, Origin
from rapid._tools.agent.metadata import without_marks
from rapid._tools.agent.reports import Report, as_alert, as_report
from rapid._tools.agent.work_survey import Workers
from rapid.detection.alert import Alert, Status
from rapid.overlay.bounded import BoundedDict
from rapid.overlay.cut import Removal
from rapid.overlay.member import Endpoint, Member
from rapid.overlay.rings import backward_ring, rings_of
from rapid.protocol.lease.offers import is_idle
from rapid.views.removals import Removed
from rapid.views.status import MemberState
from rapid.views.view import Change, View, ViewChange, ViewGap
lazy from rapid._member.runtime.member_report import RECENT, list_outages
lazy from rapid._member.runtime.report_types import Outage

VIEWS = 512
"""The number of changes to keep."""
REMOVALS = 4096
"""The number of removals to keep, with the alerts that led to them."""
ALERTS = 50_000
"""The number of alerts to keep for one view."""
EPOCHS = 4
"""The number of views whose alerts are kept. Alerts about the next view may arrive before that view."""


class _Move(NamedTuple):
    """A member of the previous cluster. Its outcome changes when it follows, or when a voter names it."""

    removal: dict[str, Any]
    reasons: set[str | None]
    """The reasons of this member's alerts about it."""
    is_in_first_view: bool


class ViewHistory:
    """A bounded record of changes and alerts. One thread adds them in order, and any thread may read.

    Results are JSON values. Readers work on copies, which are atomic.

    Args:
        k: The number of rings.
        failure_detector: Describes the failure detector of this member.
        journal: The member's own record of planned stops and outages.
    """

    def __init__(self, k: int, failure_detector: str, journal: Journal | None = None) -> None:
        self._journal = journal or Journal()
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
        self._moved_from: Origin | None = None
        """The last view of the previous cluster."""
        self._moves: dict[Endpoint, _Move] = {}
        self._behind: set[Endpoint] = set()
        """The previous cluster's members that have not followed into this one yet."""
        self._told = BoundedDict[Origin, dict[str, Any]](OUTAGES)
        """The outages that voters have described to this client or non-voter."""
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

    def add_outage(self, outage: Outage, voter: Endpoint) -> None:
        """Record a voter's account of an outage in one of this history's views.

        It replaces this member's own account, which may lack some names. Of several voters, the one that
        reached the most members counts.
        """
        origin = cluster_id, version = outage["cluster_id"], outage["version"]
        views = {
            (change["cluster_id"], change["version"]): change for change in self.changes if "view" in change
        }
        following = views.get((cluster_id, version + 1))
        # if the others went on without this voter, then they had a majority, and it was cut off
        if origin not in views or (following is not None and str(voter) in following["removed"]):
            return
        known = self._told.get(origin)
        if known is None or len(outage["suspects"]) < len(known["suspects"]):
            self._told[origin] = _date_outage(outage, str(voter))
            if origin == self._moved_from:
                self._explain_moves()

    def list_outages(self) -> list[dict[str, Any]]:
        """Return the views without a majority in order, each with the members that were unreachable."""
        own = {
            (one["cluster_id"], one["version"]): _date_outage(one, None)
            for one in list_outages(self._journal)
        }
        return sorted((own | self._told.copy()).values(), key=lambda outage: outage["t"])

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
        moves = {}
        for removal in removed:
            about = alerts.get((removal.endpoint, removal.node_id), [])
            record = self._add_removal(t, removal, (view.cluster_id, view.version), skipped, about)
            reasons: set[str | None] = {alert.reason.name.lower() for _, alert in about}
            moves[removal.endpoint] = _Move(record, reasons, removal.endpoint in view)
            if removal.endpoint not in view:
                self._since.pop(removal.endpoint, None)
        followers = {endpoint for endpoint in self._behind if endpoint in view}
        if before is not None and before.cluster_id != view.cluster_id:
            self._moved_from = before.cluster_id, before.version
            self._moves = moves
            self._behind = {endpoint for endpoint in moves if endpoint not in view}
            self._explain_moves()
        elif followers:
            self._behind -= followers
            self._explain_moves()

    def _explain_moves(self) -> None:
        """Set the outcome of each member of the previous cluster."""
        suspects = {
            suspect["endpoint"]: suspect["reason"]
            for outage in self.list_outages()
            if (outage["cluster_id"], outage["version"]) == self._moved_from
            for suspect in outage["suspects"]
        }
        knows_all = self.hears_alerts or self._moved_from in self._told
        for endpoint, (removal, heard, is_in_first_view) in self._moves.items():
            reasons = heard | {suspects.get(str(endpoint))}
            outcome = _explain_move(reasons, is_in_first_view)
            if outcome == "behind" and endpoint not in self._behind:
                outcome = "moved" if knows_all and str(endpoint) not in suspects else "replaced"
            if outcome == "failed":
                removal["reason"] = "refused" if "refused" in reasons else "silent"
            removal["outcome"] = outcome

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
        is_planned = (removal.node_id, origin[1]) in self._journal.planned_stops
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


def _date_outage(outage: Outage, voter: str | None) -> dict[str, Any]:
    """Return an outage with its Unix time in place of its age. ``voter`` is None for this member."""
    return {
        "t": time.time() - outage["age"],
        "cluster_id": outage["cluster_id"],
        "version": outage["version"],
        "suspects": outage["suspects"],
        "voter": voter,
    }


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
