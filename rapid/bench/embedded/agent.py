"""A plain program, without tuning, with the options and output that the harness expects of a peer."""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import signal
import sys
import threading
import time

import rapid
import rapid.discovery  # start() imports it lazily, and import time must not count as join time
from rapid.bench.embedded.settings import describe_member, parse_changes


def main() -> None:
    """Run the program until SIGTERM or SIGINT, at which it leaves its cluster."""
    options = _parse_options()
    # a shell may start a background process with SIGINT ignored, and asyncio would keep that
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    settings = rapid.Settings.lan(**{"join_timeout": options.join_timeout, **parse_changes(options.set)})
    cluster = rapid.Cluster(options.listen, seeds=options.seed, votes=not options.no_vote, settings=settings)
    try:
        asyncio.run(cluster.bind())  # before the clock starts, as the other libraries do
        _print_event("listening", **describe_member(cluster.settings))
        if options.wait and not sys.stdin.readline():
            sys.exit("standard input ended before the line that starts the join")
        if options.exit_with_stdin:
            threading.Thread(target=_exit_at_end_of_input, name="standard input", daemon=True).start()
        asyncio.run(_follow(cluster, with_members=not options.no_members))
    except KeyboardInterrupt:
        pass


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="One member of a Rapid cluster in a plain program.")
    parser.add_argument("--listen", required=True, metavar="HOST:PORT")
    parser.add_argument("--seed", action="append", default=[], metavar="HOST:PORT")
    parser.add_argument("--join-timeout", type=float, default=30.0, metavar="SECONDS")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="change a setting")
    parser.add_argument("--no-vote", action="store_true", help="take no part in the agreement on views")
    parser.add_argument("--no-members", action="store_true", help="print only the sizes of the views")
    parser.add_argument("--wait", action="store_true", help="join at a line on standard input")
    parser.add_argument("--exit-with-stdin", action="store_true", help="exit when standard input ends")
    return parser.parse_args()


async def _follow(cluster: rapid.Cluster, *, with_members: bool) -> None:
    async with cluster:
        async for change in cluster.changes():
            if isinstance(change, rapid.ViewChange | rapid.ViewGap):
                view = change.view
                listed = {"members": sorted(map(str, view.endpoints))} if with_members else {}
                _print_event("view", size=view.size, **listed)


def _print_event(event: str, **fields: object) -> None:
    print(json.dumps({"t": time.time(), "event": event, **fields}), flush=True)


def _exit_at_end_of_input() -> None:
    while os.read(sys.stdin.fileno(), 4096):
        pass
    os._exit(1)


if __name__ == "__main__":
    main()
