"""``rapid schedules``: lists, resets and deletes the records of schedules, through a running agent."""

import argparse

from rapid._tools.agent.printable import printable
from rapid._tools.agent.table import table
from rapid.cli import remote
from rapid.cli.failure import fail

DONE = {
    "reset": "{name} is reset, and continues with its next tick",
    "delete": "{name} is deleted; a member that still runs it creates a new record",
}


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid schedules``."""
    parser.description = (
        "List the schedules of the agent's cluster. 'reset NAME' makes one forget its past ticks and continue"
        " with the next. 'delete NAME' removes its record, which frees one of the 1,024 names."
    )
    parser.add_argument(
        "action", nargs="?", choices=("list", *DONE), default="list", help="what to do (default: list)"
    )
    parser.add_argument("name", nargs="?", metavar="NAME", help="the name of a schedule")
    remote.configure(parser)


def run(args: argparse.Namespace) -> int:
    """Run the command. The exit status is described in its epilog, and is also 1 for an unknown name."""
    if args.action in DONE:
        if args.name is None:
            return fail("schedules", f"{args.action} needs the name of a schedule", 2)
        path, done = f"/schedules/{args.action}", printable(DONE[args.action].format(name=args.name))
        return remote.talk(
            "schedules", args, lambda agent: agent.post(path, {"name": args.name}), lambda _: done
        )

    def ask(agent: remote.AgentClient) -> remote.Answer:
        rows = [row for row in agent.get("/schedules")["schedules"] if args.name in (None, row["name"])]
        if args.name is not None and not rows:
            raise remote.Refused(f"the cluster has no schedule {args.name!r}")
        return {"schedules": rows}

    return remote.talk("schedules", args, ask, as_text)


def as_text(answer: remote.Answer) -> str:
    """Format the schedules as a table."""
    if not (rows := answer["schedules"]):
        return "the cluster has no schedules"
    cells = [
        [
            row["name"],
            row["rule"] or "-",
            _format_time(row["done_until"]),
            _format_time(row["next_tick"]),
            str(row["members"]),
            "; ".join(filter(None, (row["running_on"] and f"runs on {row['running_on']}", row["problem"])))
            or "ok",
        ]
        for row in rows
    ]
    return "\n".join(table(["NAME", "RULE", "DONE UNTIL", "NEXT TICK", "MEMBERS", "STATE"], cells))


def _format_time(text: str | None) -> str:
    return "-" if text is None else f"{text[:19]}Z"
