"""A server of the data store as a process, on Rapid or on heartbeats; it prints each leader."""

import argparse
import asyncio
import sys

import structlog

import rapid
from benchmarks.applications import heartbeats
from benchmarks.peers.contract import exit_with_stdin, report
from examples.datastore.membership import follow
from examples.datastore.server import Server

DATA = 1000
"""The offset from a server's membership port to its data port."""


def data_address(listen: str) -> str:
    """Return the data address of the server with this membership address."""
    host, _, port = listen.rpartition(":")
    return f"{host}:{int(port) + DATA}"


def leads(leader: str | None) -> None:
    """Report the serialiser that this server knows of."""
    report("leader", leader=leader)


async def run(membership: str, me: str, everyone: list[str]) -> None:
    data = {address: data_address(address) for address in everyone}
    async with Server(data[me], list(data.values())) as server:
        report("listening")
        if membership == "heartbeats":
            await heartbeats.follow(me, data, server, leads)
            return
        cluster = rapid.Cluster(
            me,
            seeds=everyone[:1],
            bootstrap_expect=1,
            metadata={"role": "store", "data": data[me]},
            tls=False,
        )
        async with cluster:
            await follow(cluster, server, leads)


def main() -> None:
    options = argparse.ArgumentParser(description="A server of the data store.")
    options.add_argument("--membership", choices=("rapid", "heartbeats"), required=True)
    options.add_argument("--listen", required=True, metavar="HOST:PORT")
    options.add_argument(
        "--servers", required=True, metavar="HOST:PORT,...", help="all of them; the first founds"
    )
    chosen = options.parse_args()
    # standard output is for the benchmark
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    exit_with_stdin()
    try:
        asyncio.run(run(chosen.membership, chosen.listen, chosen.servers.split(",")))
    except rapid.RapidError as problem:
        sys.exit(f"{problem}")


if __name__ == "__main__":
    main()
