"""Finds the members of a view that no working observer reaches, from the alerts that a member has."""

from collections import defaultdict
from collections.abc import Iterable

from rapid.detection.alert import Status
from rapid.detection.alert_rules import split_by_observer
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.views.removals import Heard, main_reason


def find_suspects(view: Configuration, me: Endpoint, heard: Iterable[Heard]) -> dict[Endpoint, str | None]:
    """Return each member that no working observer reaches, with the reason of its reports, if any.

    A member works if ``me``, or another working member, observes it without reporting it. All others are
    suspects, also those whose observers are all suspects too, so that nobody is left to report them. Such a
    member is spared if it has reported others. It vouches for nobody, as it may have failed since.

    Only a voter receives all alerts, so the result for a non-voter may be too short.
    """
    reports: dict[Endpoint, list[Heard]] = defaultdict(list)
    broken: set[tuple[Endpoint | None, Endpoint]] = set()
    for report in heard:
        alert = report.alert
        if report.version == view.version and alert.status is Status.DOWN and view.includes(alert.subject):
            reports[alert.subject.endpoint].append(report)
            broken |= {(part.observer, alert.subject.endpoint) for part in split_by_observer(view, alert)}
    if not reports or me not in view:
        return {}
    working, queue = {me}, [me]
    for observer in queue:
        for subject in view.subjects(observer):
            if subject not in working and (observer, subject) not in broken:
                working.add(subject)
                queue.append(subject)
    spared = {observer for observer, _ in broken} - reports.keys()
    suspects = (member for member in view.endpoints if member not in working and member not in spared)
    return {member: main_reason(tuple(reports.get(member, ()))) for member in suspects}
