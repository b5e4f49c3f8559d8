"""``rapid members``: lists the members in the view of a running agent."""

from __future__ import annotations

import argparse
import json
from contextlib import suppress
from typing import Any

from rapid.agent.metadata import without_marks
from rapid.agent.printable import natural, pair, printable, quoted
from rapid.agent.table import BOLD, GREEN, styled, table
from rapid.cli import remote

NAMED = 6
"""The number of shards that the table names for each member and block."""


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid members``."""
    parser.description = (
        "Print the members in the view of a running agent, by address, with their node ids, metadata"
        " and exclusive work."
        " 'leader' marks the leader of the view, 'self' the agent that answers, and 'voter' those who vote"
        " where not all members do."
    )
    remote.configure(parser)


def run(args: argparse.Namespace) -> int:
    """Run the command. The exit status is described in its epilog."""

    def show(agent: remote.AgentClient) -> None:
        view = agent.get("/members")
        with suppress(remote.Refused):  # an agent of an earlier release does not know the route
            view |= agent.get("/work")
        print(json.dumps(view) if args.json else as_text(view))

    return remote.talk("members", args, show)


def as_text(view: remote.Answer) -> str:
    """Format a line for the view and a table of its members."""
    members = sorted(view["members"], key=lambda member: natural(member["endpoint"]))
    many = "s" * (len(members) != 1)
    voters = sum(member["votes"] for member in members)
    voting = "" if voters == len(members) else f", {voters} voter{'s' * (voters != 1)}"
    summary = printable(
        f"cluster {view['cluster_id']}, view {view['version']}, {view['size']} member{many}{voting}"
    )
    work = view.get("work", {})
    header, *lines = table(
        ["MEMBER", "NODE ID", "ROLE", "METADATA", "WORK"],
        [
            [
                member["endpoint"],
                member["node_id"],
                ", ".join([*_roles(member, view), *["voter"] * (bool(voting) and member["votes"])]),
                " ".join(pair(key, value) for key, value in without_marks(member["metadata"]).items()),
                _describe_work(work.get(member["endpoint"], [])),
            ]
            for member in members
        ],
    )
    styles = {"leader": GREEN, "self": BOLD}
    shown = [
        styled(line, *(styles[role] for role in _roles(member, view)))
        for line, member in zip(lines, members, strict=True)
    ]
    return "\n".join([summary, header, *shown, *map(printable, _list_problems(view))])


def _describe_work(blocks: list[remote.Answer] | None) -> str:
    """Describe the items that run on a member, such as ``tenants: 2 of 8 (a, b); backup``."""
    if blocks is None:
        return "no answer"
    parts = []
    for block in blocks:
        if block["kind"] == "locks" and not block["items"]:
            continue
        text = _title(block)
        if block["kind"] != "singleton":
            names = [quoted(name) for name in sorted(block["sample"], key=natural)[:NAMED]]
            names += ["..."] * (block["running"] > len(names))
            text += f": {block['running']} of {block['items']}" + f" ({', '.join(names)})" * bool(names)
        elif not block["owned"]:
            continue
        if (waiting := block["owned"] - block["running"] - block["failing"]) > 0:
            text += f", {waiting} waiting"
        parts.append(
            text + f", {block['failing']} failing" * bool(block["failing"]) + ", hung" * block["hung"]
        )
    return "; ".join(parts)


def _list_problems(view: remote.Answer) -> list[str]:
    unassigned = {
        _title(block): block["unassigned"]
        for blocks in view.get("work", {}).values()
        for block in blocks or ()
        if block["unassigned"]
    }
    state = view.get("state", "healthy")
    status = ": ".join(filter(None, [state.replace("_", " ") * (state != "healthy"), view.get("reason")]))
    found = [status, *(f"{title}: {count} without a worker" for title, count in unassigned.items())]
    found += [
        f"{seat} has stopped, but keeps its seat and counts for the quorum; if it will not return, run"
        f" 'rapid release-seat {seat}'"
        for seat in view.get("seats", ())
    ]
    if unreachable := view.get("unreachable"):
        found.append(f"{view['endpoint']} cannot reach {', '.join(unreachable)}; run 'rapid status'")
    return [f"warning: {problem}" for problem in found if problem]


def _title(block: remote.Answer) -> str:
    # it loads asyncio, which a cluster without work can spare
    from rapid.runtime.services.survey import LOCKS_PREFIX

    if block["name"].startswith(LOCKS_PREFIX):
        return f"grantor of {quoted(block['name'].removeprefix(LOCKS_PREFIX) or 'locks')}"
    return quoted(block["name"] or block["kind"])


def _roles(member: dict[str, Any], view: remote.Answer) -> list[str]:
    """Return the marks of a member: ``leader`` of the view, and ``self`` for the agent that answers."""
    roles = {"leader": view.get("leader"), "self": view.get("endpoint")}
    return [role for role, endpoint in roles.items() if endpoint == member["endpoint"]]
