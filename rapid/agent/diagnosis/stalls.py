"""Rules about members whose own process is late."""

from __future__ import annotations

from collections.abc import Iterator

from rapid.agent.diagnosis.facts import Facts, Finding, format_span
from rapid.agent.printable import natural

_HELD_GIL_REMEDY = (
    "Wait for the call, or find it with a profiler such as py-spy. The member's exclusive work stands still"
    " meanwhile, and it is removed after its busy_timeout."
)


def find_busy_members(facts: Facts) -> Iterator[Finding]:
    """Repeat what observers know of a member that cannot answer for itself."""
    rows = sorted((row for it in facts.reports for row in it["busy_peers"]), key=lambda row: row["seconds"])
    longest = {row["endpoint"]: row["seconds"] for row in rows if row["endpoint"] in facts.failed}
    for peer in sorted(longest, key=natural):
        text = f"{peer} runs, but a call has held its GIL for {format_span(longest[peer])}."
        yield Finding("busy_interpreter", False, text, _HELD_GIL_REMEDY, [peer])


def find_stalls(facts: Facts) -> Iterator[Finding]:
    for report in facts.reports:
        for stall in report["stalls"]:
            cause, _, remedy = stall["reason"].partition("; ")
            text = f"On {report['endpoint']}, {format_span(stall['age'])} ago, {cause}."
            code = "busy_interpreter" if stall["gil"] else "suspension"
            yield Finding(code, False, text, f"{remedy[:1].upper()}{remedy[1:]}.", [report["endpoint"]])
