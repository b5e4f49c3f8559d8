"""Sums up one member's health for the page's header, by the rules of ``rapid status``."""

from collections.abc import Iterator
from typing import Literal, NamedTuple

from rapid._base.listing import list_some
from rapid._member.runtime.report_types import Report
from rapid._tools.agent.assessment import Assessment
from rapid._tools.agent.diagnosis import STUCK_AFTER, find_all
from rapid._tools.agent.diagnosis.facts import Facts, Finding
from rapid._tools.agent.inquiry import Answer
from rapid._tools.agent.printable import natural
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
    "no_voter": ("No voter answers", "warning"),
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
    brief: str = ""
    """One sentence that stands for a long ``text`` and ``remedy``; empty if they are short."""


def judge(status: MemberStatus, known: Assessment) -> Verdict:
    """Return the verdict on a member or a client, from its status and the reports that it has."""
    found = list(_find_no_majority(known)) if status.state is MemberState.HEALTHY else []
    if known.own is not None:
        found += _find_own(known.own, known)
    elif not (status.client and status.is_ready):
        is_outdated = status.state in (MemberState.QUORUM_LOST, MemberState.DISCONNECTED)
        code = "no_view" if is_outdated else status.state.value
        who = "client" if status.client else "member"
        text = f"This {who} is {'out of date' if code == 'no_view' else code}"
        text += f": {status.reason}." if status.reason else "."
        # a voter's account of a lost quorum is shorter than the errors of all servers
        cause = next(_find_no_majority(known), None) if known.voter is not None else None
        found = [
            Finding(code, True, text)
            if cause is None
            else cause._replace(code=code, text=text, brief=cause.text)
        ]
    if not found:
        return Verdict("healthy", "Healthy", "good")
    ranks = {code: rank for rank, code in enumerate(_HEADINGS)}
    first, *_ = found = sorted(found, key=lambda one: ranks.get(one.code, len(ranks)))
    title, level = _HEADINGS.get(first.code, _HEADINGS["not_ready"])
    text = " ".join(finding.text for finding in found[:_TEXTS])
    brief = first.brief or (first.text if len(found) > 1 else "")
    return Verdict(first.code, title, level, text, first.remedy, brief)


def _find_no_majority(known: Assessment) -> Iterator[Finding]:
    """Anticipate a lost quorum, which a member declares only after ``quorum_timeout``."""
    voter, lost = known.voter, known.lost_voters
    if voter is None:
        text = "This process cannot tell which members have failed."
        yield Finding("no_voter", True, text, "Check that the voters run, and the network to them.")
    elif not known.has_majority:
        text = f"{voter['endpoint']} cannot reach a majority of the voters."
        if 2 * len(lost) >= voter["voters"]:
            named = list_some(sorted(lost, key=natural), 3)
            text = f"{voter['endpoint']} cannot reach {len(lost)} of {voter['voters']} voters: {named}."
        remedy = "Restart them, or repair the network: a removal needs a majority."
        yield Finding("no_majority", True, text, remedy)


def _find_own(report: Report, known: Assessment) -> list[Finding]:
    report, suspects = report.copy(), known.suspects
    # rapid status keeps quiet about a planned restart, but the voter is missing meanwhile
    report["departures"] = []
    # the link to a member that nobody reaches is not the problem
    report["unreachable"] = [link for link in report["unreachable"] if link["endpoint"] not in suspects]
    # by itself, a member finds the missing voters only one by one, and names at most 20
    if known.voter is not None:
        report["missing_voters"] = list({*known.lost_voters, *known.voter["missing_voters"]})
    facts = Facts([Answer(report["endpoint"], report=report)])
    found = [one for one in find_all(facts, STUCK_AFTER) if one.is_problem or one.code in _HEADINGS]
    state = report["state"]
    codes = {"not_a_member": state} | ({"work_blocked": "several_clusters"} if report["outranked_by"] else {})
    found = [one._replace(code=codes.get(one.code, one.code)) for one in found]
    if state in ("merging", "leaving") or not (found or report["ready"]):
        text = f"This member is {'not ready' if state == 'healthy' else state}"
        text += f": {report['reason']}." if report["reason"] else "."
        found.append(Finding(state if state in _HEADINGS else "not_ready", False, text))
    return found
