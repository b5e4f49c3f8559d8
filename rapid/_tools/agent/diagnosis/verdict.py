"""Sums up one member's health for the page's header, by the rules of ``rapid status``."""

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from rapid._base.listing import list_some
from rapid._member.runtime.report_types import Report, is_in_view
from rapid._tools.agent.diagnosis import STUCK_AFTER, find_all
from rapid._tools.agent.diagnosis.facts import Facts, Finding
from rapid._tools.agent.inquiry import Answer
from rapid.views.status import MemberState, MemberStatus

type Level = Literal["good", "warning", "bad"]

_HEADINGS: dict[str, tuple[str, Level]] = {
    "closed": ("Stopped", "bad"),
    "joining": ("Waiting for members", "warning"),
    "evicted": ("Rejoining", "warning"),
    "merging": ("Merging", "warning"),
    "leaving": ("Leaving", "warning"),
    "no_view": ("No current view", "bad"),
    "quorum_lost": ("Quorum lost", "bad"),
    "no_majority": ("No majority", "bad"),
    "hung": ("Application hangs", "bad"),
    "sick": ("Sick", "bad"),
    "several_clusters": ("Second cluster", "bad"),
    "work_blocked": ("Work stopped", "bad"),
    "wrong_address": ("Wrong address", "bad"),
    "tls_mismatch": ("TLS differs", "bad"),
    "work_fails": ("Work fails", "bad"),
    "stuck_lock": ("Stuck lock", "bad"),
    "no_worker": ("Work without a worker", "warning"),
    "certificates_rejected": ("Certificates rejected", "warning"),
    "seat": ("Voter stopped", "warning"),
    "broken_link": ("Broken link", "warning"),
    "network_degraded": ("Network degraded", "warning"),
    "flapping": ("Flapping member", "warning"),
    "joiner_refused": ("Joiner refused", "warning"),
    "not_ready": ("Not ready", "warning"),
}
"""The title and level of each state and finding, the most urgent first. Other notes leave a member well."""
_TEXTS = 3
"""The most findings that a verdict quotes."""


class Verdict(NamedTuple):
    """A member's most urgent problem, with the texts of the next ones; or ``healthy``."""

    code: str
    title: str
    level: Level
    text: str = ""
    remedy: str = ""


def judge(status: MemberStatus, report: Report | None, lost_voters: Sequence[str]) -> Verdict:
    """Return the verdict on a member or a client.

    Args:
        status: Its status.
        report: Its report, or for a client that of its server; None if there is none.
        lost_voters: The voters that the author of the report cannot reach.
    """
    found = [] if report is None else list(_find_no_majority(report, lost_voters))
    if report is not None and not status.client:
        found += _find_own(report)
    elif not (status.client and status.is_ready):
        is_outdated = status.state in (MemberState.QUORUM_LOST, MemberState.DISCONNECTED)
        code = "no_view" if is_outdated else status.state.value
        who = "client" if status.client else "member"
        text = f"This {who} is {'out of date' if code == 'no_view' else code}"
        found = [Finding(code, True, text + (f": {status.reason}." if status.reason else "."))]
    if not found:
        return Verdict("healthy", "Healthy", "good")
    ranks = {code: rank for rank, code in enumerate(_HEADINGS)}
    first, *_ = found = sorted(found, key=lambda one: ranks.get(one.code, len(ranks)))
    title, level = _HEADINGS.get(first.code, _HEADINGS["not_ready"])
    return Verdict(first.code, title, level, " ".join(one.text for one in found[:_TEXTS]), first.remedy)


def _find_no_majority(report: Report, lost_voters: Sequence[str]) -> Iterator[Finding]:
    """Anticipate a lost quorum, which a member declares only after ``quorum_timeout``."""
    lost = [*lost_voters, *report["seats"]]
    if is_in_view(report) and report["state"] == "healthy" and 2 * len(lost) >= report["voters"]:
        text = (
            f"{report['endpoint']} cannot reach {len(lost)} of {report['voters']} voters: {list_some(lost)}."
        )
        yield Finding(
            "no_majority", True, text, "Restart them, or repair the network: a removal needs a majority."
        )


def _find_own(report: Report) -> list[Finding]:
    # rapid status keeps quiet about a planned restart, but the voter is missing meanwhile
    facts = Facts([Answer(report["endpoint"], report={**report, "departures": []})])
    found = [one for one in find_all(facts, STUCK_AFTER) if one.is_problem or one.code in _HEADINGS]
    state = report["state"]
    codes = {"not_a_member": state} | ({"work_blocked": "several_clusters"} if report["outranked_by"] else {})
    found = [one._replace(code=codes.get(one.code, one.code)) for one in found]
    if state in ("merging", "leaving") or not (found or report["ready"]):
        text = f"This member is {'not ready' if state == 'healthy' else state}"
        text += f": {report['reason']}." if report["reason"] else "."
        found.append(Finding(state if state in _HEADINGS else "not_ready", False, text))
    return found
