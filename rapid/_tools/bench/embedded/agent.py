"""A plain program, without tuning, with the options and output that the harness expects of a peer."""

import argparse
import asyncio
import signal
import sys
from typing import Any

import rapid
import rapid.discovery  # start() imports it lazily, and import time must not count as join time
from rapid._tools.bench.embedded.contract import begin, create_member_parser, print_event
from rapid._tools.bench.embedded.settings import describe_member, parse_changes


def main() -> None:
    """Run the program until SIGTERM or SIGINT, at which it leaves its cluster."""
    options = _parse_options()
    # a shell may start a background process with SIGINT ignored, and asyncio would keep that
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    settings = rapid.Settings.lan(**{"join_timeout": options.join_timeout, **parse_changes(options.set)})
    cluster = rapid.Cluster(options.listen, votes=not options.no_vote, settings=settings, **_set_up(options))
    try:
        asyncio.run(cluster.bind())  # before the clock starts, as the other libraries do
        print_event("listening", **describe_member(cluster.settings))
        begin(options)
        asyncio.run(_follow(cluster, with_members=not options.no_members))
    except KeyboardInterrupt:
        pass


def _parse_options() -> argparse.Namespace:
    parser = create_member_parser("One member of a Rapid cluster in a plain program.")
    parser.add_argument("--join-timeout", type=float, default=30.0, metavar="SECONDS")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="change a setting")
    parser.add_argument("--no-vote", action="store_true", help="take no part in the agreement on views")
    parser.add_argument("--no-tls", action="store_const", const=False, dest="tls", help="do not encrypt")
    parser.add_argument("--cluster-name", metavar="NAME")
    parser.add_argument("--bootstrap-expect", type=int, metavar="N")
    parser.add_argument("--witness", action="store_true", help="treat the seeds as the list of all replicas")
    return parser.parse_args()


def _set_up(options: argparse.Namespace) -> dict[str, Any]:
    """Return only the arguments of ``Cluster`` that were given, since a compared commit may lack others."""

    async def list_replicas() -> list[str]:
        return list(options.seed)

    arguments = {
        "seeds": rapid.discovery.witness(list_replicas, wait=14) if options.witness else options.seed,
        "tls": rapid.TLS.from_secret_file(options.secret_file) if options.secret_file else options.tls,
        "cluster_name": options.cluster_name,
        "bootstrap_expect": options.bootstrap_expect,
    }
    return {name: value for name, value in arguments.items() if value is not None}


async def _follow(cluster: rapid.Cluster, *, with_members: bool) -> None:
    # unlike the handler in main(), this is sure to wake the loop; on Windows every signal does
    if sys.platform != "win32":
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, signal.raise_signal, signal.SIGINT)
    async with cluster:
        async for change in cluster.changes():
            if isinstance(change, rapid.ViewChange | rapid.ViewGap):
                view = change.view
                listed = {"members": sorted(map(str, view.endpoints))} if with_members else {}
                print_event("view", size=view.size, **listed)


if __name__ == "__main__":
    main()
