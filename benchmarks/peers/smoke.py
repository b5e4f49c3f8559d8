"""A quick check of each peer: some processes form a cluster, one is killed, the others leave.

python -m benchmarks.peers.smoke [PEER ...]

Prints one JSON object for each peer; times are seconds, and say little on a busy machine. Exit
status: 0 when all went well, 1 when something failed, 3 when nothing did and a peer was missing.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from rapid.agent.fleet import AgentProcess, Fleet, Overdue
from rapid.bench.addresses import free_addresses
from rapid.bench.peers import BUILT, PEERS, TOOLCHAIN_MISSING, Peer, build_environment, named
from rapid.parsing import duration

Result = dict[str, Any]


def build(peer: Peer, into: Path = BUILT) -> str | None:
    """Build a peer. Return the missing tool, if any. Raises CalledProcessError if the build fails."""
    command = peer.build_command(into)
    done = subprocess.run(command, capture_output=True, text=True, env=build_environment(), check=False)
    if done.returncode == TOOLCHAIN_MISSING:
        return last_line(done.stderr)
    if done.returncode != 0:
        sys.stderr.write(done.stderr)
        done.check_returncode()
    return None


def last_line(text: str) -> str:
    """Return the last line that is not blank, or an empty string."""
    return next((line.strip() for line in reversed(text.splitlines()) if line.strip()), "")


async def form(
    fleet: Fleet, peer: Peer, nodes: int, within: float, data: Path
) -> tuple[list[AgentProcess], float]:
    """Form a cluster. Return its members, and the time at which the joiners were released."""
    addresses = free_addresses(nodes + peer.needs_server)
    seed = addresses[0]
    if peer.needs_server:
        del addresses[0]
        server = await fleet.launch(peer.server_command(seed, data, "--exit-with-stdin"), "server")
        await fleet.until_each(lambda agent: agent.is_ready, [server], within, "not ready")
    agents = []
    for address in addresses:
        command = peer.command(address, [seed], "--wait", "--exit-with-stdin")
        agents.append(await fleet.launch(command, address))
    await fleet.until_each(lambda agent: agent.is_ready, agents, within, "not ready")
    founder, *joiners = agents
    founder.release()
    await fleet.until_each(lambda agent: agent.size == 1, [founder], within, "no view of itself")
    released = time.time()
    for agent in joiners:
        agent.release()
    await fleet.until_each(lambda agent: agent.size == nodes, agents, within, f"no view of {nodes}")
    return agents, released


def first_view(agent: AgentProcess, size: int, after: float) -> float:
    """Return the Unix time of the agent's first view of this size after ``after``."""
    return next(float(view["t"]) for view in agent.views if view["size"] == size and view["t"] >= after)


async def run(peer: Peer, nodes: int, within: float, settle: float) -> Result:
    """Form a cluster, kill one process, and stop the rest. Raises Overdue if a step times out.

    ``settle`` seconds go by between the first two: a process may see all while others, on a busy
    machine, still suspect some.
    """
    with tempfile.TemporaryDirectory() as data:
        async with Fleet() as fleet:
            started = time.time()
            agents, released = await form(fleet, peer, nodes, within, Path(data))
            await asyncio.sleep(settle)
            *survivors, victim = agents
            killed = time.time()
            victim.kill()
            left = nodes - 1
            await fleet.until_each(lambda agent: agent.size == left, survivors, within, f"no view of {left}")
            leaving = time.time()
            for agent in survivors:
                agent.send(peer.graceful)
            await fleet.until_each(lambda agent: agent.ended, survivors, within, "not ended")
            ended = time.time()
            for agent in fleet.agents:
                agent.terminate()
            await fleet.until_each(lambda agent: agent.ended, fleet.agents, within, "not ended")
            for agent in fleet.agents:
                if agent is not victim and agent.status != 0:
                    raise Overdue(f"{agent} ended with the status {agent.status}, not 0")
    return {
        "start": round(released - started, 2),
        "bootstrap": round(max(first_view(agent, nodes, released) for agent in agents) - released, 2),
        "kill_to_view": round(max(first_view(agent, left, killed) for agent in survivors) - killed, 2),
        "leave": round(ended - leaving, 2),
    }


def try_peer(peer: Peer, nodes: int, within: float, settle: float) -> Result:
    """Build and run a peer, and return its result."""
    head: Result = {"peer": peer.name, "version": peer.version, "nodes": nodes}
    try:
        missing = build(peer)
        if missing is not None:
            return {**head, "outcome": "missing", "problem": missing}
        return {**head, "outcome": "ok", **asyncio.run(run(peer, nodes, within, settle))}
    except (Overdue, subprocess.CalledProcessError) as problem:
        return {**head, "outcome": "failed", "problem": str(problem)}


def main() -> int:
    """Try the peers, and return the exit status."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("peers", nargs="*", metavar="PEER", help="all, by default")
    parser.add_argument("--nodes", type=int, default=5)
    parser.add_argument("--within", type=duration, default=60.0, metavar="SECONDS", help="for each step")
    parser.add_argument(
        "--settle", type=duration, default=5.0, metavar="SECONDS", help="before the kill (%(default)s)"
    )
    options = parser.parse_args()
    if options.nodes < 3:
        parser.error("--nodes: it takes 3, for two to see that the third is gone")
    try:
        chosen = [named(name) for name in options.peers] or list(PEERS)
    except ValueError as problem:
        parser.error(str(problem))
    outcomes = set()
    try:
        for peer in chosen:
            result = try_peer(peer, options.nodes, options.within, options.settle)
            outcomes.add(result["outcome"])
            print(json.dumps(result), flush=True)
    except KeyboardInterrupt:
        return 130
    return 1 if "failed" in outcomes else 3 if "missing" in outcomes else 0


if __name__ == "__main__":
    sys.exit(main())
