"""``rapid watch``: follows the reports of a running agent."""

import argparse
import json
from typing import NoReturn

from rapid._tools.agent.reports import as_text, is_news
from rapid.cli import remote


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid watch``."""
    parser.description = (
        "Print the view of a running agent and then each change, as the agent itself prints them. Ends with"
        " the agent, or at Ctrl-C."
    )
    remote.configure(parser)
    parser.add_argument(
        "--alerts",
        action="store_true",
        help="also print the alerts of members, before they agree on a view",
    )


def run(args: argparse.Namespace) -> int:
    """Run the command. The exit status is described in its epilog, and is also 3 when the agent ends."""

    def follow(agent: remote.AgentClient) -> NoReturn:
        for report in agent.events():
            if (args.alerts or report["event"] != "alerts") and (args.json or is_news(report)):
                print(json.dumps(report) if args.json else as_text(report), flush=True)
        raise remote.Unreachable(f"the agent at {agent.at} has ended")

    return remote.talk("watch", args, follow, as_text)
