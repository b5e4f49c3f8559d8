"""``rapid leave``: makes a running agent leave its cluster and end."""

from __future__ import annotations

import argparse
import json

from rapid._tools.agent.printable import printable
from rapid.cli import remote


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid leave``."""
    parser.description = (
        "Make a running agent leave its cluster and exit. Returns when the others have agreed on a view"
        " without it."
    )
    remote.configure(parser)


def run(args: argparse.Namespace) -> int:
    """Run the command. The exit status is described in its epilog."""

    def leave(agent: remote.AgentClient) -> None:
        answer = agent.post("/leave")
        then = (
            "its process still runs: restart it to rejoin" if answer.get("process_runs") else "its agent ends"
        )
        left = f"{answer['endpoint']} has left the cluster, and {then}"
        print(json.dumps(answer) if args.json else printable(left))

    return remote.talk("leave", args, leave)
