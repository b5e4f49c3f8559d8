"""Diagnosis rules for the application: its health, its exclusive work and its locks."""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from rapid._base.listing import list_some
from rapid._member.runtime.report_types import Lock, Report, Work
from rapid._member.runtime.services.survey import LOCKS_PREFIX
from rapid._tools.agent.diagnosis.facts import (
    YOUNG,
    Facts,
    Finding,
    format_span,
    has_cause,
    list_addresses,
    name_some,
)
from rapid._tools.agent.diagnosis.remedies import advise_lookup, advise_new_cluster
from rapid.protocol.events import FOREIGN_CLUSTER
from rapid.protocol.reasons import Cause

NOTED = 0.25
"""The fraction of ``stuck_after`` after which a lock holder that keeps others waiting gets a note."""


def find_unready(facts: Facts) -> Iterator[Finding]:
    for report in facts.reports:
        me, reason = report["endpoint"], report["reason"]
        if report["hung"]:
            remedy = (
                "Use a stack dump, such as from py-spy, to find the call that blocks its event loop, or"
                " restart it."
            )
            text = f"The application on {me} hangs: {reason}."
            if stalled := [
                title(context) for context in report["work"] if context["hung"] and context["owned"]
            ]:
                text += f" Its items of {list_some(stalled)} run nowhere unless you pass move_when_hung."
                remedy += " With move_when_hung=True, a singleton or shards move to other members."
            yield Finding("hung", True, text, remedy, [me])
        elif report["sick"]:
            text = f"{me} fails its own check, and does no work: {report['sick']}."
            remedy = "Repair the service that it checks. The member resumes by itself."
            yield Finding("sick", True, text, remedy, [me], [me] if report["uptime"] < YOUNG else [])
        elif report["state"] != "healthy" or not reason or report["warming_up"]:
            continue
        elif not report["work_blocked"] and not report["outranked_by"]:
            yield Finding("work_blocked", True, f"{me}: {reason}.", "Read the log there.", [me])
        elif not (report["outranked_by"] and len(facts.clusters) > 1):
            remedy = _advise_blocked(facts, report)
            may_pass = bool(report["outranked_by"] or report["witness"])  # its rival, or its pod, is ending
            yield Finding("work_blocked", True, f"{me}: {reason}.", remedy, (), [me] if may_pass else [])


def _advise_blocked(facts: Facts, report: Report) -> str:
    remedy = "Repair its links to the members listed above."
    if report["outranked_by"] == str(FOREIGN_CLUSTER):
        remedy = "Restart the members and their seeds with one cluster_name and one secret."
    elif has_cause(report, Cause.OTHER_RELEASE):
        remedy = "Delete the other release. If it is a separate service, turn search_namespace off."
    elif report["witness"] and has_cause(report, Cause.WITNESS):
        remedy = (
            "Check that it can ask the platform, and that the platform lists it. Delete listed"
            " replicas that do not answer, or repair the network to them."
        )
    elif report["outranked_by"]:
        remedy = "Work resumes when this member has moved to the other cluster, or that one is gone."
    if has_cause(report, Cause.GATHERING):
        remedy = f"Start those seeds. If they stay down, {advise_new_cluster(facts.reports)}."
    return advise_lookup(report) + remedy


def find_idle_items(facts: Facts) -> Iterator[Finding]:
    unassigned: dict[str, int] = {}
    failing: dict[str, list[Report]] = defaultdict(list)
    for report in facts.reports:
        for context in report["work"] if report["state"] == "healthy" else ():
            if context["unassigned"]:
                unassigned[title(context)] = context["unassigned"]
            if context["failing"]:
                failing[title(context)].append(report)
    for name, count in unassigned.items():
        remedy = "Start a member that is eligible for them: check the `ring`, `where` or placement."
        if all(report["sick"] for report in facts.reports if name in map(title, report["work"])):
            remedy = "All members that run them are sick. Repair the service that they check."
        yield Finding("no_worker", True, f"Items of {name} without a worker: {count}.", remedy, (), [name])
    for name, reports in failing.items():
        text, remedy = (
            f"Items of {name} fail on {name_some(reports)}.",
            "Read the logs of those members. The items are retried automatically.",
        )
        yield Finding("work_fails", True, text, remedy, list_addresses(reports))


class _Claim(NamedTuple):
    """A lock that the member at ``endpoint`` holds or awaits."""

    endpoint: str
    lock: Lock


def find_stuck_locks(facts: Facts, stuck_after: float) -> Iterator[Finding]:
    """Yield findings for locks that are held or awaited for too long. A long queue alone is no problem."""
    locks: dict[tuple[str | None, str, str], tuple[list[_Claim], list[_Claim]]] = defaultdict(
        lambda: ([], [])
    )
    claims = [
        (side, report, lock)
        for report in facts.reports
        for side, rows in enumerate((report["locks_held"], report["locks_awaited"]))
        for lock in rows
    ]
    for side, report, lock in sorted(claims, key=lambda item: -item[2]["seconds"]):
        locks[report["cluster_id"], lock["block"], lock["name"]][side].append(
            _Claim(report["endpoint"], lock)
        )
    for (_, context, name), (holders, waiters) in locks.items():
        text = f"The lock {name!r}" + (f" of the context {context!r}" if context else "")
        text += f" is held by {_list_claims(holders)}" if holders else " has no known holder"
        text += f"; waiting: {_list_claims(waiters)}." if waiters else "."
        is_full = bool(waiters) and len(holders) >= waiters[0].lock["limit"]
        if is_full and holders[-1].lock["seconds"] >= stuck_after:
            holder = holders[0].endpoint
            remedy = f"Find out why {holder} does not release it. Restarting that member frees it."
            yield Finding("stuck_lock", True, text, remedy, [holder])
        elif holders and holders[0].lock["seconds"] >= stuck_after * (NOTED if waiters else 1):
            yield Finding("lock", False, text)
        elif not holders and waiters[0].lock["seconds"] >= stuck_after:
            waiter, first = waiters[0]
            remedy = f"Fix the other problems first: the grantor, {first['grantor']}, must reach all members."
            # between two holders a busy lock has none, but the head of its queue changes
            head = f"{context} {name} {waiter} {first['since']}"
            yield Finding("stuck_lock", True, text, remedy, (), [head])


def _list_claims(claims: list[_Claim]) -> str:
    return list_some(f"{endpoint} for {format_span(lock['seconds'])}" for endpoint, lock in claims)


def title(context: Work) -> str:
    """Return the display name of a context of exclusive work."""
    name = context["name"]
    if name.startswith(LOCKS_PREFIX):
        return f"grantor of {name.removeprefix(LOCKS_PREFIX) or 'locks'}"
    return name or context["kind"]
