"""Service discovery: nginx in front of some backends, a constant load, and some of the backends fail at once.

python -m benchmarks.applications.discovery --out DIR [--peers rapid,memberlist,kinship]

The same balancer follows the views of each peer. Everything is on this machine's loopback device.
"""

import argparse
import asyncio
import random
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from benchmarks.applications.balancer import http_address
from benchmarks.applications.figures import Trace, plot_discovery, summarize_discovery
from benchmarks.output import Result, record
from examples.service_discovery.nginx import NoNginx
from examples.service_discovery.nginx import command as nginx_command
from rapid._base.system.unix import signal
from rapid._member.parsing import duration
from rapid._tools.agent.fleet import AgentProcess, Fleet
from rapid._tools.bench.addresses import free_addresses
from rapid._tools.bench.deployment import AT_ONCE
from rapid._tools.bench.peers import Peer, build, named
from rapid._tools.bench.progress import Progress

LIMIT = 120.0
"""The timeout of each step, in seconds."""
HOW = {"kill": signal.SIGKILL, "freeze": signal.SIGSTOP}


async def measure(peer: Peer, options: argparse.Namespace, seed: int) -> Trace:
    """One run: ``before`` seconds of load, then the failure, and ``after`` seconds more."""
    me, http, *members = free_addresses(2 + options.backends)
    async with Fleet() as fleet:
        command = [sys.executable, "-m", "benchmarks.applications.balancer"]
        command += ["--peer", peer.name, "--listen", me, "--http", http]
        balancer = await fleet.launch(command, "balancer")
        await fleet.until_each(lambda agent: agent.is_ready, [balancer], LIMIT, "not ready")
        backends = [await backend(fleet, peer, address, me) for address in members]
        for _, member in backends:
            member.release()

        def knows_all(balancer: AgentProcess) -> bool:
            reloads = balancer.events("reload")
            return bool(reloads) and reloads[-1]["backends"] == len(backends)

        await fleet.until_each(knows_all, [balancer], LIMIT, "not all backends are known")
        await asyncio.sleep(options.settle)
        seconds = options.before + options.after
        command = [sys.executable, "-m", "benchmarks.applications.visitors", "--http", http]
        command += ["--rate", str(options.rate), "--seconds", str(seconds)]
        load = await fleet.launch(command, "load")
        begun = time.time()
        await asyncio.sleep(options.before)
        struck = time.time()
        for pair in random.Random(seed).sample(backends, options.failures):
            for agent in pair:
                agent.send(HOW[options.how])
        await fleet.until_each(lambda agent: agent.events("load"), [load], options.after + LIMIT, "no result")
        return {
            "system": peer.name,
            "begun": begun,
            "struck": struck,
            "ended": begun + seconds,
            "reloads": [(r["t"], r["backends"]) for r in balancer.events("reload") if r["t"] >= begun],
            "done": load.events("load")[0]["done"],
        }


async def backend(fleet: Fleet, peer: Peer, address: str, seed: str) -> tuple[AgentProcess, AgentProcess]:
    """Start a web server and its member, which waits to be released."""
    http = http_address(address)
    server = await fleet.launch([sys.executable, "-m", "benchmarks.applications.backend", http], http)
    extra = ["--wait", "--exit-with-stdin"]
    if peer.lists_members:
        extra.append("--no-members")
    if peer.name == "rapid":
        extra += ["--metadata", "role=backend", "--metadata", f"http={http}"]
    member = await fleet.launch(peer.command(address, [seed], *extra), address)
    starting = [agent for agent in fleet.agents if not agent.is_ready]
    if len(starting) >= AT_ONCE:
        await fleet.until_each(lambda agent: agent.is_ready, starting, LIMIT, "not ready")
    return server, member


def measure_all(options: argparse.Namespace) -> Iterator[Result]:
    """Run the peers in turn, and plot the last run of each."""
    peers, last = [named(name) for name in options.peers.split(",")], {}
    with Progress(len(peers)) as progress:
        missing = build(peers, progress)
    for name, problem in missing.items():
        print(f"missing: {name}: {problem}", file=sys.stderr)
    for number in range(1, options.runs + 1):
        for peer in (peer for peer in peers if peer.name not in missing):
            run = last[peer.name] = asyncio.run(measure(peer, options, number))
            yield Result("discovery", peer.name, options.backends, summarize_discovery(run))
    if last:
        plot_discovery(list(last.values()), options.out)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--out", type=Path, default=Path("build/applications/discovery"), metavar="DIR")
    parser.add_argument("--peers", default="rapid,memberlist,kinship", metavar="NAME,...")
    parser.add_argument("--backends", type=int, default=30)
    parser.add_argument("--failures", type=int, default=6)
    parser.add_argument(
        "--how", choices=list(HOW), default="kill", help="freeze: they fall silent (%(default)s)"
    )
    parser.add_argument("--rate", type=float, default=500.0, help="requests a second")
    parser.add_argument("--settle", type=duration, default=5.0, metavar="SECONDS")
    parser.add_argument("--before", type=duration, default=10.0, metavar="SECONDS", help="with all backends")
    parser.add_argument("--after", type=duration, default=30.0, metavar="SECONDS", help="from the failure on")
    parser.add_argument("--runs", type=int, default=1)
    options = parser.parse_args()
    try:
        nginx_command()
    except NoNginx as problem:
        print(problem, file=sys.stderr)
        return 3
    record(measure_all(options))
    return 0


if __name__ == "__main__":
    sys.exit(main())
