"""The balancer process: nginx in front of the members of the current view. It prints each reload.

With Rapid it is the example's balancer, which reads each backend's address from metadata. With other
libraries a member runs as a separate process, and a backend's address follows from its member's port.
"""

import argparse
import asyncio
import json
import sys
import tempfile
from collections.abc import Collection
from pathlib import Path

import structlog

import rapid
from benchmarks.peers.contract import exit_with_stdin, report
from examples.service_discovery.balancer import Balancer, follow
from examples.service_discovery.nginx import Nginx, NoNginx
from rapid._base.system.unix import os, signal
from rapid._tools.bench.peers import named

HTTP = "127.0.0.2"
"""Backends serve at this address of the machine, each at its member's port."""


def http_address(member: str) -> str:
    """Return the HTTP address of the backend that belongs to this member."""
    return f"{HTTP}:{member.rpartition(':')[2]}"


def reloaded(backends: Collection[str]) -> None:
    """Report that nginx has reloaded with other backends."""
    report("reload", backends=len(backends))


async def beside(peer: str, me: str, balancer: Balancer) -> None:
    """Run a member of a peer, and balance over the others in its views, until it ends."""
    process = await asyncio.create_subprocess_exec(
        *named(peer).command(me, [me]), stdout=asyncio.subprocess.PIPE, limit=2**24
    )
    assert process.stdout is not None, "it is a pipe"
    async for line in process.stdout:
        match json.loads(line):
            case {"event": "view", "members": members}:
                balancer.take([http_address(member) for member in members if member != me])
    raise rapid.RapidError(f"the member of {peer} has ended with status {await process.wait()}")


async def run(peer: str, me: str, http: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        # nginx's workers run as another user
        os.chmod(directory, 0o755)
        async with Nginx(http, Path(directory)) as nginx:
            balancer = Balancer(nginx, reloaded)
            report("listening")
            if peer != "rapid":
                await beside(peer, me, balancer)
            cluster = rapid.Cluster(me, metadata={"role": "balancer"})
            async with cluster:
                await follow(cluster, balancer)


def _end_all() -> None:
    # nginx and the member belong to this process's group
    os.killpg(0, signal.SIGKILL)


def main() -> None:
    options = argparse.ArgumentParser(description="nginx in front of the members of a cluster.")
    options.add_argument("--peer", required=True)
    options.add_argument("--listen", required=True, metavar="HOST:PORT", help="for membership")
    options.add_argument("--http", required=True, metavar="HOST:PORT", help="for nginx")
    chosen = options.parse_args()
    # standard output is for the benchmark
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    exit_with_stdin(_end_all)
    try:
        asyncio.run(run(chosen.peer, chosen.listen, chosen.http))
    except (rapid.RapidError, NoNginx) as problem:
        sys.exit(f"{problem}")


if __name__ == "__main__":
    main()
