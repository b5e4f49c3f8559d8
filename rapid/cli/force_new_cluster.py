"""``rapid force-new-cluster``: continues as a new cluster when the majority is permanently lost."""

import argparse
import sys

from rapid.cli import members, remote
from rapid.cli.failure import fail

COMMAND = "force-new-cluster"
WARNING = (
    "The members that this agent reaches will form a new cluster. If the others are still running elsewhere,"
    " there will be two clusters."
)


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid force-new-cluster``."""
    parser.description = (
        "Make a running agent or application form a new cluster of the members that it reaches, after the"
        " majority was permanently lost. Rejected while a quorum answers, unless it waits for seeds."
    )
    remote.configure(parser)
    parser.add_argument("--yes", action="store_true", help="do not ask for confirmation")


def run(args: argparse.Namespace) -> int:
    """Run the command. The exit status is described in its epilog."""
    if not args.yes and not _confirmed():
        return fail(COMMAND, "aborted: pass --yes to confirm", 2)
    return remote.talk(COMMAND, args, lambda agent: agent.post("/force-new-cluster"), members.as_text)


def _confirmed() -> bool:
    """Ask for confirmation on a terminal. Without a terminal the answer is no."""
    if not sys.stdin.isatty():
        return False
    print(WARNING, file=sys.stderr)
    print("Type 'yes' to continue: ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip() == "yes"
