"""``rapid leave``: makes a running agent leave its cluster and end."""

import argparse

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
    return remote.talk("leave", args, lambda agent: agent.post("/leave"), as_text)


def as_text(answer: remote.Answer) -> str:
    """Say who has left, and what becomes of its process."""
    then = "its process still runs: restart it to rejoin" if answer.get("process_runs") else "its agent ends"
    return printable(f"{answer['endpoint']} has left the cluster, and {then}")
