"""``rapid update``: changes the metadata or the vote of a running agent."""

import argparse

from rapid._tools.agent.metadata import without_marks
from rapid._tools.agent.printable import pair, printable
from rapid.cli import remote
from rapid.cli.failure import fail
from rapid.cli.pairs import metadata_of
from rapid.errors import MetadataError


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid update``."""
    parser.description = (
        "Change the metadata of a running agent, or whether it votes. Returns when the members have agreed on"
        " a view with the change. Each change is a new view for all members, so do not use it for load"
        " figures."
    )
    parser.add_argument(
        "--metadata",
        action="append",
        default=[],
        metavar="KEY=VALUE",
        help="set this key, and keep the others; repeatable",
    )
    parser.add_argument(
        "--remove", action="append", default=[], metavar="KEY", help="remove this key; repeatable"
    )
    parser.add_argument(
        "--vote",
        action=argparse.BooleanOptionalAction,
        help="take part in the agreement on views, or stop doing so",
    )
    remote.configure(parser)


def run(args: argparse.Namespace) -> int:
    """Run the command. The exit status is described in its epilog."""
    try:
        metadata: dict[str, str | None] = {
            **dict.fromkeys(args.remove),
            **metadata_of(args.metadata),
        }
    except MetadataError as problem:
        return fail("update", problem, 2)
    if not metadata and args.vote is None:
        return fail("update", "nothing to change: give --metadata, --remove, --vote or --no-vote", 2)
    wanted = ({"metadata": metadata} if metadata else {}) | (
        {} if args.vote is None else {"votes": args.vote}
    )
    return remote.talk("update", args, lambda agent: agent.post("/update", wanted), as_text)


def as_text(view: remote.Answer) -> str:
    """Format the updated member's metadata and vote as one line."""
    [member] = [member for member in view["members"] if member["endpoint"] == view["endpoint"]]
    now = [pair(key, value) for key, value in without_marks(member["metadata"]).items()]
    now.append("votes" if member["votes"] else "does not vote")
    return printable(f"{member['endpoint']} in view {view['version']}: {' '.join(now)}")
