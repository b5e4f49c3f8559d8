"""Benchmarks the data store while all packets between its serialiser and one other server are dropped.

Usage: ``python -m benchmarks.applications.datastore --out DIR``, as root.

Each server has a network namespace, and nftables drops the packets. All other servers and the clients reach
both servers.
"""

import argparse
import asyncio
import random
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.applications.figures import Trace, plot_datastore, summarize_datastore
from benchmarks.applications.store import data_address
from benchmarks.output import Result, record
from rapid import Endpoint, Settings
from rapid._member.parsing import duration
from rapid._tools.agent.fleet import AgentProcess, Fleet
from rapid._tools.bench.network import Network, between, obstacle
from rapid._tools.bench.rings import build_configuration

PORT = 7400
LIMIT = 60.0
"""Seconds in which the servers must have started and agree on a leader."""
SYSTEMS = ("rapid", "heartbeats")


def rings(observer: str, subject: str, everyone: Sequence[str]) -> int:
    """Return the number of rings on which the observer observes the subject, in a cluster of ``everyone``."""
    return build_configuration(everyone).observers(Endpoint.parse(subject)).count(Endpoint.parse(observer))


def partner(leader: str, everyone: Sequence[str], seed: int) -> str:
    """A server whose reports alone, about the leader or from it, stay below Rapid's low watermark.

    In a small cluster one observer may hold as many rings as the watermark asks for;
    docs/internals/design.md, Limits, says so, and such a pair would be a test of that.
    """
    fit = [
        other
        for other in everyone
        if other != leader
        and max(rings(other, leader, everyone), rings(leader, other, everyone)) < Settings.lan().l
    ]
    return random.Random(seed).choice(fit)


async def measure(system: str, options: argparse.Namespace, seed: int) -> Trace:
    """One run: ``before`` seconds of load, then the black hole for ``after`` seconds."""
    with Network(options.servers + 1) as network:
        *hosts, clients = network.hosts
        everyone = [f"{host.address}:{PORT}" for host in hosts]
        async with Fleet() as fleet:
            servers: list[AgentProcess] = []
            for host, address in zip(hosts, everyone, strict=True):
                command = [sys.executable, "-m", "benchmarks.applications.store", "--membership", system]
                command += ["--listen", address, "--servers", ",".join(everyone)]
                servers.append(await fleet.launch(host.command(*command), address))
            await fleet.until_each(lambda agent: agent.is_ready, servers, LIMIT, "not ready")
            leader = await settled(fleet, servers, options.settle)
            other = partner(leader, everyone, seed)
            data = ",".join(map(data_address, everyone))
            seconds = options.before + options.after
            command = [sys.executable, "-m", "benchmarks.applications.transactions", "--servers", data]
            command += ["--clients", str(options.clients), "--rate", str(options.rate)]
            command += ["--seconds", str(seconds)]
            load = await fleet.launch(clients.command(*command), "clients")
            begun = time.time()
            await asyncio.sleep(options.before)
            pair = [[hosts[everyone.index(name)]] for name in (leader, other)]
            struck = time.time()
            network.drop(*between(*pair))
            await fleet.until_each(
                lambda agent: agent.events("load"), [load], options.after + LIMIT, "no result"
            )
            dropped = network.dropped()
            result = load.events("load")[0]
    return {
        "system": system,
        "begun": begun,
        "struck": struck,
        "ended": begun + seconds,
        "dropped": dropped,
        "leaders": sorted(
            (report["t"], str(server), report["leader"])
            for server in servers
            for report in server.events("leader")
        ),
        "done": result["done"],
    }


def leader_of(server: AgentProcess) -> str | None:
    """Return the leader that a server reported last."""
    reports = server.events("leader")
    return reports[-1]["leader"] if reports else None


async def settled(fleet: Fleet, servers: Sequence[AgentProcess], seconds: float) -> str:
    """Wait until all servers have named one leader for a while, and return its membership address."""

    def agreed(_: AgentProcess) -> bool:
        named = {leader_of(server) for server in servers}
        return len(named) == 1 and None not in named

    # while members join, the leader may change; each server soon names that of the last view
    quiet = time.monotonic()
    await fleet.until_each(agreed, servers[:1], LIMIT, "no common leader")
    count = sum(len(server.events("leader")) for server in servers)
    while time.monotonic() - quiet < seconds:
        await asyncio.sleep(0.25)
        if count != (count := sum(len(server.events("leader")) for server in servers)):
            quiet = time.monotonic()
    await fleet.until_each(agreed, servers[:1], LIMIT, "no common leader")
    leader = leader_of(servers[0])
    return next(str(server) for server in servers if data_address(str(server)) == leader)


def measure_all(options: argparse.Namespace) -> Iterator[Result]:
    """Run the systems in turn, and plot the last run of each."""
    last = {}
    for number in range(1, options.runs + 1):
        for system in SYSTEMS:
            run = last[system] = asyncio.run(measure(system, options, number))
            yield Result("datastore", system, options.servers, summarize_datastore(run))
    plot_datastore(list(last.values()), options.out)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--out", type=Path, default=Path("build/applications/datastore"), metavar="DIR")
    parser.add_argument("--servers", type=int, default=16)
    parser.add_argument("--clients", type=int, default=8)
    parser.add_argument("--rate", type=float, default=200.0, help="transactions a second")
    parser.add_argument("--settle", type=duration, default=5.0, metavar="SECONDS")
    parser.add_argument(
        "--before", type=duration, default=15.0, metavar="SECONDS", help="with a whole network"
    )
    parser.add_argument("--after", type=duration, default=45.0, metavar="SECONDS", help="with the black hole")
    parser.add_argument("--runs", type=int, default=1)
    options = parser.parse_args()
    if (reason := obstacle()) is not None:
        print(f"no network to break: {reason}", file=sys.stderr)
        return 3
    record(measure_all(options))
    return 0


if __name__ == "__main__":
    sys.exit(main())
