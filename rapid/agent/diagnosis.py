"""Compares the reports of all members, and says what is wrong and what to do."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from rapid.agent.inquiry import IN_VIEW, Answer, Report
from rapid.agent.printable import natural
from rapid.runtime.causes import REMOVAL_REASONS, list_some
from rapid.runtime.services.survey import LOCKS_PREFIX
from rapid.transport.status_client import Failure

STUCK_AFTER = 30.0
"""Seconds after which a lock that others wait for counts as stuck."""
FLAPS = 2
"""So many failures of one address within ten minutes count as flapping."""
STILL_REFUSED = 60.0
"""Seconds after its last refusal for which a joiner counts as a problem."""
BEHIND_AFTER = 15.0
"""Seconds after which a member without the newest view is behind. Views spread in less than one."""
EACH_KIND = 8
"""The most findings of one kind."""


class Finding(NamedTuple):
    """One conclusion. Programs can rely on ``code``. One that ``is_problem`` makes the cluster sick."""

    code: str
    is_problem: bool
    text: str
    remedy: str = ""


def diagnose(answers: Sequence[Answer], stuck_after: float = STUCK_AFTER) -> list[Finding]:
    """Return the findings: problems before notes, and causes before their effects."""
    facts = _Facts(answers)
    found: list[Finding] = []
    for kind in (
        _wrong_addresses(facts),
        _clusters(facts),
        _quorums(facts),
        _silent_addresses(facts),
        _links(facts),
        _flapping(facts),
        _refused_joiners(facts),
        _outsiders(facts),
        _lagging(facts),
        _work(facts),
        _locks(facts, stuck_after),
        _remarks(facts),
    ):
        findings = sorted(kind, key=lambda finding: not finding.is_problem)
        if rest := findings[EACH_KIND:]:
            findings[EACH_KIND:] = [
                rest[0]._replace(text=f"There are {len(rest)} more such cases.", remedy="")
            ]
        found += findings
    return sorted(found, key=lambda finding: not finding.is_problem)


class _Facts:
    """The answers, arranged for the rules below."""

    def __init__(self, answers: Sequence[Answer]) -> None:
        self.answers = answers
        self.reports = [one.report for one in answers if one.report is not None]
        self.by_endpoint = {report["endpoint"]: report for report in self.reports}
        self.failed = {one.address: one for one in answers if one.report is None}
        self.clusters: dict[str, list[Report]] = defaultdict(list)
        for report in self.reports:
            if report["state"] in IN_VIEW:
                self.clusters[report["cluster_id"]].append(report)

    def runs(self, address: str) -> bool:
        """Whether a process at this address has answered the command."""
        failed = self.failed.get(address)
        return address in self.by_endpoint or (failed is not None and failed.failure is Failure.OLDER)


def _wrong_addresses(facts: _Facts) -> Iterator[Finding]:
    for answer in facts.answers:
        if (report := answer.report) is None or (own := report["endpoint"]) == answer.address:
            continue
        there = facts.failed[own].error if own in facts.failed else "another process answers"
        text = (
            f"The member at {answer.address} advertises {own}, where this command does not find it: {there}."
        )
        if report["state"] == "healthy" and report["size"] > 1:
            yield Finding("other_address", False, f"{text} The other members do reach it there.")
        else:
            remedy = "Set `advertise` to an address at which the other members reach it, and restart it."
            yield Finding("wrong_address", True, text, remedy)


def _clusters(facts: _Facts) -> Iterator[Finding]:
    if len(facts.clusters) < 2:
        return
    sides = [
        f"{cluster_id[:8]}{_name(reports[0])} with {_names(reports)}"
        for cluster_id, reports in sorted(facts.clusters.items(), key=lambda item: -len(item[1]))
    ]
    text = f"There are {len(sides)} clusters: {'; '.join(sides[:EACH_KIND])}."
    if len({reports[0]["cluster_name"] for reports in facts.clusters.values()}) == len(sides):
        remedy = "Their names differ, so they stay apart. If they are one service, give all one cluster_name."
    elif outranked := [report for report in facts.reports if report["outranked_by"]]:
        text += f" {outranked[0]['outranked_by'][:8]} ranks higher, so the others do no exclusive work."
        remedy = (
            f"Restart {_names(outranked)} with seeds in that cluster. With one cluster_name, clusters merge."
        )
    else:
        text += " Each may run the same exclusive work."
        remedy = (
            "Give all members the same seeds and cluster_name, and check that they reach each other. Then"
            " restart the members of the smaller cluster."
        )
    yield Finding("several_clusters", True, text, remedy)


def _quorums(facts: _Facts) -> Iterator[Finding]:
    for cluster_id, reports in facts.clusters.items():
        if not (lost := [report for report in reports if report["state"] == "quorum_lost"]):
            continue
        newest = max(lost, key=lambda report: report["version"])
        missing = {voter for it in lost for voter in it["missing_voters"] if voter != it["endpoint"]}
        # a new process at a voter's address is no voter, and an older release may be one
        running = {report["endpoint"] for report in reports if report["votes"]}
        running |= {voter for voter in missing if voter in facts.failed and facts.runs(voter)}
        gone = sorted(missing - running, key=natural)
        text = f"The quorum of cluster {cluster_id[:8]} is lost on {_names(lost)}: no member can join or be"
        text += (
            f" removed there, and exclusive work has stopped. Of {newest['voters']} voters, {len(running)}"
        )
        text += " answered this command." + f" Missing: {list_some(gone)}." * bool(gone)
        if others := [it for it in reports if it["state"] == "healthy" and it["version"] > newest["version"]]:
            remedy = f"The majority goes on, with {_names(others)}. Repair the network to it. Force nothing."
        elif 2 * len(running) > newest["voters"]:
            remedy = (
                "Enough voters run: repair the network between them, or relieve their hosts. Force nothing."
            )
        else:
            admin = next((report["admin"] for report in lost if report["admin"]), None)
            force = f"run 'rapid force-new-cluster --admin {admin or 'URL'}'"
            if admin is None:
                force += " with the URL of a survivor's rapid.admin.Admin, or restart all survivors together"
            remedy = (
                "Start the missing voters again at the same addresses, or repair the network to them. Only if"
                f" they have ended for good, {force}."
            )
        yield Finding("quorum_lost", True, text, remedy)


_FAILURE_REMEDIES = {
    Failure.REFUSED: "No process listens there. Start it again, or check the address.",
    Failure.SILENT: "The host is down, the process is suspended, or a firewall keeps this command out.",
    Failure.TLS: (
        "Give this command the members' secret or certificates; during a rotation, both secrets. If they use"
        " no TLS, give it neither, and unset RAPID_SECRET. An HTTP port fails in the same way."
    ),
    Failure.CLOSED: "If its process has ended, start it again. If it runs, raise its limit of open files.",
    Failure.BUSY: "Another client asks it more than ten times a second. Try again.",
    Failure.INVALID: "Give the address that the member listens on, not that of an HTTP port.",
}
_OTHER_TLS_REMEDY = (
    "Other members accept this command, so compare the secret or certificates there with theirs, and look for"
    " 'certificates rejected' in the log there. During a rotation, finish the step on all members."
)


def _silent_addresses(facts: _Facts) -> Iterator[Finding]:
    groups: dict[tuple[Failure | None, str | None], list[str]] = defaultdict(list)
    for address, answer in facts.failed.items():
        if address not in facts.by_endpoint:  # otherwise it is a wrong address
            groups[answer.failure, answer.error].append(address)
    for (failure, error), addresses in groups.items():
        if failure is Failure.OLDER:
            text = f"The state of {list_some(addresses)} is unknown: releases up to 0.3.0 cannot be asked."
            yield Finding("older_release", False, text)
        elif failure is not None:
            is_odd_one = failure is Failure.TLS and facts.reports
            remedy = _OTHER_TLS_REMEDY if is_odd_one else _FAILURE_REMEDIES[failure]
            yield Finding("no_answer", True, f"No status from {list_some(addresses)}: {error}.", remedy)


def _links(facts: _Facts) -> Iterator[Finding]:
    links = {
        (report["endpoint"], link["endpoint"]): link
        for report in facts.reports
        for link in report["unreachable"]
        if facts.runs(link["endpoint"])  # a member that answers nobody has its own finding
    }
    # a firewall mostly belongs to one host, so the end with most broken links is named first
    ends = Counter(end for pair in links for end in pair)
    groups: dict[tuple[str, str], dict[str, Report]] = defaultdict(dict)
    for (source, target), link in links.items():
        hub, other = sorted((source, target), key=lambda end: (-ends[end], natural(end)))
        groups[hub, "both" if (target, source) in links else "out" if hub == source else "in"][other] = link
    for (hub, direction), group in groups.items():
        others, link = list_some(group), next(iter(group.values()))
        error = f"({link['reason']}, for {_span(link['seconds'])}), although the processes run."
        if direction == "both":
            text = f"{hub} cannot connect to {others}, nor the other way round {error}"
            remedy = "Check the firewalls and routes between them. Dropping one direction is enough for this."
        else:
            source, target = (hub, others) if direction == "out" else (others, hub)
            text = f"{source} cannot connect to {target} {error}"
            text += " The other direction works." * all(one["calls_in"] for one in group.values())
            remedy = f"Check the firewalls and routes from {source} to {target}."
        yield Finding("broken_link", True, f"{text} Calls that need such a link fail.", remedy)


_FLAPPING_REMEDIES = {
    "refused": "Its process keeps ending without leaving. Read its log, and look for out-of-memory kills.",
    "replaced": "Its process keeps ending without leaving. Read its log, and look for out-of-memory kills.",
    "unhealthy": "Find out why it fails the application's health check.",
}


def _flapping(facts: _Facts) -> Iterator[Finding]:
    """Each member remembers the removals since it joined, so the one that knows most of them counts."""
    failures: dict[str, list[Report]] = {}
    for report in facts.reports:
        own: dict[str, list[Report]] = defaultdict(list)
        for failure in report["failures"]:
            own[failure["endpoint"]].append(failure)
        for address, rows in own.items():
            failures[address] = max(failures.get(address, []), rows, key=_count_known)
    evictions = {report["endpoint"]: report["evictions"] for report in facts.reports if report["evictions"]}
    once = []
    for address in sorted({*failures, *evictions}, key=natural):
        removed, evicted = failures.get(address, []), evictions.get(address, [])
        times, age = max(len(removed), len(evicted)), min(row["age"] for row in (*removed, *evicted))
        reason = next((row["reason"] for row in removed if row["reason"]), "")
        if times < FLAPS:
            once.append(f"{address} ({f'{reason}, ' * bool(reason)}{_span(age)} ago)")
            continue
        text = f"{address} is flapping: it was removed {times} times in ten minutes, last {_span(age)} ago."
        if reason:
            text += f" Its observers reported that {REMOVAL_REASONS.get(reason, reason)}."
        if evicted:
            text += f" It says: {evicted[0]['reason']}."
        remedy = "Check its host for pauses and lack of processor time, and its links for packet loss."
        yield Finding("flapping", True, text, _FLAPPING_REMEDIES.get(reason, remedy))
    if once:
        yield Finding("failed", False, f"Removed as failed in the last ten minutes: {list_some(once)}.")


def _count_known(failures: list[Report]) -> tuple[int, int]:
    return len(failures), sum(failure["reason"] is not None for failure in failures)


def _refused_joiners(facts: _Facts) -> Iterator[Finding]:
    refusals: dict[str, list[tuple[str, Report]]] = defaultdict(list)
    for report in facts.reports:
        for refusal in report["refused_joiners"]:
            refusals[refusal["endpoint"]].append((refusal["observer"] or report["endpoint"], refusal))
    for joiner, rows in refusals.items():
        last = min((refusal for _, refusal in rows), key=lambda refusal: refusal["age"])
        source = next((refusal["source"] for _, refusal in rows if refusal["source"]), None)
        by = list_some(sorted({member for member, _ in rows}, key=natural))
        text = f"The joiner {joiner} was refused by {by}, last {_span(last['age'])} ago: {last['reason']}."
        if last["observer"] is None:
            remedy = "Give the joiner the cluster's value, or other seeds if it belongs to another service."
        elif "health check" in last["reason"]:
            remedy = "Find out why it fails the application's health check."
        elif source is not None and source != joiner.rpartition(":")[0].strip("[]"):
            text += f" It connects from {source}, but advertises {joiner}."
            remedy = (
                "Set its `advertise` to an address at which members reach it, or open the firewall to it."
            )
        else:
            remedy = (
                f"Check that it listens at {joiner}, which it advertises, and the firewall from {by} to it."
            )
        yield Finding("joiner_refused", last["age"] < STILL_REFUSED, text, remedy)


def _outsiders(facts: _Facts) -> Iterator[Finding]:
    groups: dict[tuple[str, str], list[Report]] = defaultdict(list)
    for report in facts.reports:
        if report["state"] in ("joining", "evicted", "closed"):
            groups[report["state"], report["reason"] or "no reason is known"].append(report)
    for (state, reason), reports in groups.items():
        remedy = "Check its seeds, and that it and the members reach each other. It keeps trying."
        yield Finding(
            "not_a_member",
            True,
            f"Outside the view, and {state}: {_names(reports)}. The reason: {reason}.",
            "Start it again." if state == "closed" else remedy,
        )


def _lagging(facts: _Facts) -> Iterator[Finding]:
    for reports in facts.clusters.values():
        newest = max(reports, key=lambda report: (report["version"], report["view_age"]))
        behind = [it for it in reports if it["version"] < newest["version"] and it["state"] == "healthy"]
        if behind and newest["view_age"] > BEHIND_AFTER:
            age = _span(newest["view_age"])
            text = f"View {newest['version']} is {age} old, and still missing on {_names(behind)}."
            yield Finding("behind", True, text, "Check the links and the load of these members.")


def _work(facts: _Facts) -> Iterator[Finding]:
    unassigned: dict[str, int] = {}
    failing: dict[str, list[Report]] = defaultdict(list)
    for report in facts.reports:
        me, reason = report["endpoint"], report["reason"]
        if report["hung"]:
            remedy = "Find the call that blocks its event loop, for example with 'py-spy dump'."
            yield Finding("hung", True, f"The application on {me} hangs: {reason}.", remedy)
        elif (
            report["state"] == "healthy"
            and reason
            and not (report["outranked_by"] and len(facts.clusters) > 1)
        ):
            remedy = "Repair its links to the members that this names." if report["work_blocked"] else ""
            yield Finding("work_blocked", True, f"{me}: {reason}.", remedy)
        for block in report["work"] if report["state"] == "healthy" else ():
            if block["unassigned"]:
                unassigned[title(block)] = block["unassigned"]
            if block["failing"]:
                failing[title(block)].append(report)
    for name, count in unassigned.items():
        remedy = "Start a member that is eligible for them: check `role`, `where` and the placement."
        yield Finding("no_worker", True, f"Items of {name} without a worker: {count}.", remedy)
    for name, reports in failing.items():
        yield Finding(
            "work_fails", True, f"Items of {name} fail on {_names(reports)}.", "Read the log there."
        )


_Claims = dict[tuple[str, str, str], list[tuple[float, str, str | None]]]
"""For each cluster, block and name of a lock: the age, the member and the grantor of each request."""


def _locks(facts: _Facts, stuck_after: float) -> Iterator[Finding]:
    held: _Claims = defaultdict(list)
    awaited: _Claims = defaultdict(list)
    for report in facts.reports:
        for rows, key in ((held, "locks_held"), (awaited, "locks_awaited")):
            for lock in report[key]:
                name = report["cluster_id"], lock["block"], lock["name"]
                rows[name].append((lock["seconds"], report["endpoint"], lock["grantor"]))
    for name in sorted({*held, *awaited}, key=lambda name: -max(held[name] + awaited[name])[0]):
        holders, waiters = sorted(held[name], reverse=True), sorted(awaited[name], reverse=True)
        longest = max(holders + waiters)[0]
        if longest < (1.0 if waiters else stuck_after):
            continue
        text = f"The lock {name[2]!r}" + f" of the block {name[1]!r}" * bool(name[1])
        if holders:
            text += f" is held by {list_some(f'{at} for {_span(seconds)}' for seconds, at, _ in holders)}"
            remedy = f"Find out why {holders[0][1]} does not release it. Restarting that member frees it."
        else:
            text += " has no holder among the members that answered"
            remedy = f"Mend the other problems first: the grantor, {waiters[0][2]}, must reach all members."
        if waiters:
            text += f"; waiting: {list_some(f'{at} for {_span(seconds)}' for seconds, at, _ in waiters)}"
        is_stuck = bool(waiters) and longest >= stuck_after
        yield Finding("stuck_lock" if is_stuck else "lock", is_stuck, f"{text}.", remedy * is_stuck)


def _remarks(facts: _Facts) -> Iterator[Finding]:
    if degraded := [report for report in facts.reports if report["network_degraded"]]:
        text = f"Most probes of {_names(degraded)} are answered late, so failures are detected later."
        yield Finding("network_degraded", False, text, "Look for packet loss and overloaded hosts.")
    for seat in sorted({seat for report in facts.reports for seat in report["seats"]}):
        remedy = f"Start it again, or run 'rapid release-seat {seat}' if it will not return."
        yield Finding("seat", False, f"The voter {seat} has stopped, but counts for the quorum.", remedy)
    if len(releases := Counter(report["release"] for report in facts.reports)) > 1:
        counts = list_some(f"{count} on {release}" for release, count in releases.most_common())
        yield Finding("mixed_releases", False, f"The members run different releases: {counts}.")


def title(block: Report) -> str:
    """Return the name under which people know a block of work."""
    name = str(block["name"])
    if name.startswith(LOCKS_PREFIX):
        return f"grantor of {name.removeprefix(LOCKS_PREFIX) or 'locks'}"
    return name or str(block["kind"])


def _name(report: Report) -> str:
    return f" ({report['cluster_name']!r})" if report["cluster_name"] else ""


def _names(reports: Iterable[Report]) -> str:
    return list_some(report["endpoint"] for report in reports)


def _span(seconds: float) -> str:
    if seconds < 120:
        return f"{seconds:.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 7200 else f"{seconds / 3600:.0f} h"
