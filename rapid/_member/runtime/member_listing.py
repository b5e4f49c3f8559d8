"""Lists the members of one view with their metadata, for ``rapid members``."""

from collections.abc import Iterator
lazy import json

from rapid._member.runtime.member_report import encode_report
from rapid._member.transport.status_service import Listing
lazy from rapid._member.runtime.report_types import ListedMember
lazy from rapid._member.runtime.watchdog import Watchdog
lazy from rapid.views.view import View

PAGE = 128 * 1024
"""The size in bytes at which a page ends. Even with the member that exceeds it, a page fits into a frame."""


def list_members(check: Watchdog) -> Listing:
    """Return the member's status report, and the members of its current view as pages of JSON."""
    view = check.feed.view
    endpoints = (check.driver.transport.me, *(view.endpoints if view else ()))
    hosts = {endpoint.host for endpoint in endpoints if endpoint is not None}
    return Listing(encode_report(check, False), iter(()) if view is None else encode_pages(view), hosts)


def encode_pages(view: View) -> Iterator[bytes]:
    """Yield a view's member list in pages of limited size: JSON objects with ``leader`` and ``members``."""
    leader = view.leader()
    start = json.dumps(leader and str(leader.endpoint))
    rows, size = [], 0
    for number, member in enumerate(view.members, 1):
        row: ListedMember = {
            "endpoint": str(member.endpoint),
            "node_id": str(member.node_id),
            "votes": member.votes,
            "metadata": dict(member.metadata),
        }
        if member.sick:
            row["sick"] = member.sick
        rows.append(text := json.dumps(row))
        if (size := size + len(text)) >= PAGE or number == view.size:
            yield f'{{"leader": {start}, "members": [{",".join(rows)}]}}'.encode()
            rows, size = [], 0
