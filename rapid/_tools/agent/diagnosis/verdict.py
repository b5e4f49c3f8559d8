"""Sums up one member's health for the page's header, by the rules of ``rapid status``."""

from collections.abc import Iterator
from typing import Literal, NamedTuple

from rapid._base.listing import list_some
from rapid._member.runtime.report_types import Report
from rapid._tools.agent.assessment import Assessment
from rapid._tools.agent.diagnosis import STUCK_AFTER, find_all
from rapid._tools.agent.diagnosis.facts import Facts, Finding, has_cause
from rapid._tools.agent.diagnosis.remedies import START_TOGETHER
from rapid._tools.agent.inquiry import Answer
from rapid._tools.agent.printable import natural
from rapid.protocol.reasons import Cause
from rapid.views.status import MemberState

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
    "not_ready": ("Not ready", "warning"),
    "joiner_refused": ("Joiner refused", "warning"),
    "flapping": ("Flapping member", "warning"),
}
"""The title and level of each state and finding, the most urgent first. Other notes leave a member well."""
_PAST = ("joiner_refused", "flapping")
"""The findings that may be ten minutes old. They come last, so that they hide no present problem."""
_TEXTS = 3
"""The most findings that a verdict quotes."""
_REJOIN = 30.0
"""Seconds after an eviction in which nothing suggests that the member's cluster is lost."""


class Verdict(NamedTuple):
    """A member's most urgent problem, with the texts of the next ones; or ``healthy``."""

    code: str
    title: str
    level: Level
    text: str = ""
    remedy: str = ""
    brief: str = ""
    """One sentence that stands for a long ``text`` and ``remedy``; empty if they are short."""


def judge(known: Assessment) -> Verdict:
    """Return the verdict on a member or a client, from its status and the reports that it has."""
    status = known.status
    found = list(_find_no_majority(known)) if status.state is MemberState.HEALTHY else []
    if known.own is not None:
        found += _find_own(known.own, known)
    elif not (status.client and status.is_ready):
        found = [_describe_status(known)]
    if not found:
        return Verdict("healthy", "Healthy", "good")
    ranks = {code: rank for rank, code in enumerate(_HEADINGS)}
    found.sort(key=lambda finding: ranks.get(finding.code, ranks["not_ready"]))
    first = found[0]
    title, level = _HEADINGS.get(first.code, _HEADINGS["not_ready"])
    text = " ".join(finding.text for finding in found[:_TEXTS])
    brief = first.brief or (first.text if len(found) > 1 else "")
    if known.waiting:
        waiting = f" Restarted, and waiting for the others: {list_some(known.waiting, 3)}."
        text += waiting
        brief = brief and brief + waiting
    return Verdict(first.code, title, level, text, first.remedy, brief)


def _describe_status(known: Assessment) -> Finding:
    """Describe a process without a report of its own: a client, or a member that does not run."""
    status = known.status
    reason = f": {status.reason}." if status.reason else "."
    who = "client" if status.client else "member"
    if status.state not in (MemberState.QUORUM_LOST, MemberState.DISCONNECTED):
        return Finding(status.state.value, True, f"This {who} is {status.state.value}{reason}")
    text = f"This {who} is out of date{reason}"
    cause = next(_find_no_majority(known), None)
    if cause is None or known.voter is None:
        return Finding("no_view", True, text, "" if cause is None else cause.remedy)
    # a voter's account of a lost quorum is shorter than the errors of all servers
    return cause._replace(code="no_view", text=text, brief=cause.text)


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
        remedy = (
            "Start the missing voters again, or repair the network to them: a removal needs a majority."
            f" {START_TOGETHER}"
        )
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
    if state == "evicted" and not _may_be_orphaned(report):
        remedy = "It rejoins by itself. If it does not, run 'rapid status', which asks all members."
        found = [one._replace(remedy=remedy) if one.code == state else one for one in found]
    is_explained = report["ready"] or any(one.code not in _PAST for one in found)
    if state in ("merging", "leaving") or not is_explained:
        text = f"This member is {'not ready' if state == 'healthy' else state}"
        text += f": {report['reason']}." if report["reason"] else "."
        found.append(Finding(state if state in _HEADINGS else "not_ready", False, text))
    return found


def _may_be_orphaned(report: Report) -> bool:
    """Return whether an evicted member's cluster may be lost. Its report alone looks as if it always were."""
    waited = min((eviction["age"] for eviction in report["evictions"]), default=report["uptime"])
    return waited > _REJOIN and not has_cause(report, Cause.PROBATION)
