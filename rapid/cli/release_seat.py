"""``rapid release-seat``: drops the seat of a stopped voter that will not return."""

import argparse

from rapid._member.parsing import parse_address
from rapid._tools.agent.printable import printable
from rapid.cli import remote
from rapid.cli.failure import fail
from rapid.errors import EndpointError


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid release-seat``."""
    parser.description = (
        "Stop counting a stopped voter with a state file for the quorum. The agent must vote and have a"
        " quorum."
    )
    parser.add_argument("endpoint", metavar="HOST:PORT", help="the address of the stopped voter")
    remote.configure(parser)


def run(args: argparse.Namespace) -> int:
    """Run the command. The exit status is described in its epilog."""
    try:
        parse_address(args.endpoint)
    except EndpointError as problem:
        return fail("release-seat", problem, 2)
    request, done = {"endpoint": args.endpoint}, printable(f"{args.endpoint} no longer counts for the quorum")
    return remote.talk(
        "release-seat", args, lambda agent: agent.post("/release-seat", request), lambda _: done
    )
