"""Diagnoses a cluster for ``rapid status``: compares the members' reports to find problems and remedies."""

import asyncio
from collections import Counter
from collections.abc import Iterable

from rapid._tools.agent.diagnosis import connections, membership, stalls, work
from rapid._tools.agent.diagnosis.facts import Facts, Finding
from rapid._tools.agent.diagnosis.work import title
from rapid._tools.agent.inquiry import Answer, inquire
lazy from rapid._member.transport.transport import Transport
lazy from rapid.overlay.member import Endpoint

__all__ = ["Finding", "examine", "title"]

STUCK_AFTER = 30.0
"""Seconds after which a lock that others wait for counts as stuck."""
CONFIRMATION_PERIOD = 10.0
"""Seconds for which a symptom must last to be a problem, if a join, leave or restart may explain it."""
FIRST_PAUSE = 0.5
"""Seconds before the second inquiry. Each further pause is twice as long."""
EACH_KIND = 8
"""The maximum number of findings that are listed for one code."""


async def examine(
    transport: Transport,
    given: Iterable[Endpoint],
    seconds: float,
    *,
    stuck_after: float = STUCK_AFTER,
    patience: float = CONFIRMATION_PERIOD,
    several_services: bool = False,
) -> tuple[list[Answer], list[Finding]]:
    """Query the members until each finding is confirmed or gone; return the last answers and the findings.

    A single inquiry cannot tell a normal joiner from a process that is kept out, or a member that has just
    left from a silent one. A finding that may be transient therefore counts only if every inquiry shows it.
    """
    clock = asyncio.get_running_loop().time
    deadline, pause = clock() + patience, FIRST_PAUSE
    answers = await inquire(transport, given, seconds)
    found = find_all(Facts(answers, several_services), stuck_after)
    doubts = {(one.code, sign) for one in found for sign in one.unless_gone}
    while doubts and clock() < deadline:
        await asyncio.sleep(min(pause, deadline - clock()))
        pause *= 2
        answers = await inquire(transport, (), seconds, earlier=answers)
        found = find_all(Facts(answers, several_services), stuck_after)
        doubts &= {(one.code, sign) for one in found for sign in one.unless_gone}
        if any(one.is_problem and not one.unless_gone for one in found):
            break  # the cluster is unhealthy in any case, and the operator is waiting
    return answers, _arrange(
        one
        for one in found
        if not one.unless_gone or any((one.code, sign) in doubts for sign in one.unless_gone)
    )


def find_all(facts: Facts, stuck_after: float) -> list[Finding]:
    """Apply all diagnosis rules. Rules that find causes come before rules that find their effects."""
    return [
        *connections.find_wrong_addresses(facts),
        *connections.find_tls_problems(facts),
        *membership.find_clusters(facts),
        *membership.find_lost_quorums(facts),
        *stalls.find_busy_members(facts),
        *stalls.find_stalls(facts),
        *connections.find_silent_addresses(facts),
        *connections.find_broken_links(facts),
        *membership.find_failures(facts),
        *connections.find_refused_joiners(facts),
        *membership.find_outsiders(facts),
        *membership.find_lagging(facts),
        *work.find_unready(facts),
        *work.find_idle_items(facts),
        *work.find_stuck_locks(facts, stuck_after),
        *membership.find_seats(facts),
        *membership.find_differences(facts),
    ]


def _arrange(found: Iterable[Finding]) -> list[Finding]:
    """Sort problems before notes, and replace the findings beyond ``EACH_KIND`` per code with their count."""
    ordered = sorted(found, key=lambda finding: not finding.is_problem)
    totals, seen, kept = Counter(finding.code for finding in ordered), Counter[str](), []
    for finding in ordered:
        seen[finding.code] += 1
        if seen[finding.code] <= EACH_KIND:
            kept.append(finding)
        elif seen[finding.code] == EACH_KIND + 1:
            text = f"There are {totals[finding.code] - EACH_KIND} more findings of this kind."
            kept.append(Finding(finding.code, finding.is_problem, text))
    return kept
