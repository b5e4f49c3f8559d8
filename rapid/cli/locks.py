"""``rapid locks``: lists who holds and who awaits each lock, through a running agent."""

import argparse

from rapid._tools.agent.printable import printable
from rapid._tools.agent.table import table
from rapid.cli import remote


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid locks``."""
    parser.description = "List the holders and the waiters of each lock in the agent's cluster."
    parser.add_argument(
        "prefix",
        nargs="?",
        default="",
        metavar="PREFIX",
        help="list only the locks whose names start with this prefix",
    )
    remote.configure(parser)


def run(args: argparse.Namespace) -> int:
    """Run the command. The exit status is described in its epilog."""

    def ask(agent: remote.AgentClient) -> remote.Answer:
        answer = agent.get("/locks")
        answer["locks"] = [row for row in answer["locks"] if row["name"].startswith(args.prefix)]
        return answer

    return remote.talk("locks", args, ask, as_text)


def as_text(answer: remote.Answer) -> str:
    """Format the locks as a table, and name the members that did not answer."""
    cells = [
        [
            *(row["block"], row["name"], "holds" if row["token"] else "waits", row["endpoint"]),
            *(f"{row['seconds']:.1f}", str(row["limit"]), row["token"] or ""),
        ]
        for row in answer["locks"]
    ]
    lines = table(["CONTEXT", "NAME", "STATE", "MEMBER", "SECONDS", "LIMIT", "TOKEN"], cells) if cells else []
    lines += [printable(f"no answer from {endpoint}") for endpoint in answer["silent"]]
    return "\n".join(lines) or "no such lock is held or awaited"
