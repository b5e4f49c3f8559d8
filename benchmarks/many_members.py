"""Form a cluster of many members that share a few processes: ``python -m benchmarks.many_members``.

Each process has several members, as a service does that has one for each of its shards. Prints the time
from the start of the processes until every member has the view with all of them.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import time
from asyncio.subprocess import PIPE, Process
from collections.abc import Sequence

import rapid
from benchmarks.output import Result, record
from rapid.bench.addresses import free_addresses

WITHIN = 300.0
"""Seconds for one run."""


async def run(members: int, processes: int, voters: int) -> float:
    """Start the processes, and return the seconds until all members agree."""
    seeds = free_addresses(voters)
    shares = [members // processes + (number < members % processes) for number in range(processes)]
    began, workers = time.monotonic(), list[Process]()
    try:
        for number, share in enumerate(shares):
            own = seeds[number::processes]
            command = (sys.executable, "-m", __spec__.name, "--members", str(members), "--share", str(share))
            addresses = ("--listen", *own, "--seeds", *seeds)
            workers.append(
                await asyncio.create_subprocess_exec(*command, *addresses, stdin=PIPE, stdout=PIPE)
            )
        async with asyncio.timeout(WITHIN):
            for worker in workers:
                assert worker.stdout is not None, "it is a pipe"
                if await worker.stdout.readline() != b"formed\n":
                    raise SystemExit(f"a process with {shares[0]} members has failed")
        return time.monotonic() - began
    finally:
        for worker in workers:
            if worker.returncode is None:
                worker.kill()
            await worker.wait()


async def share(members: int, count: int, listen: Sequence[str], seeds: Sequence[str]) -> None:
    """Run the members of one process. Those at the given addresses vote."""
    settings = rapid.Settings.lan(join_timeout=WITHIN)
    clusters = [
        rapid.Cluster(
            listen[number] if number < len(listen) else "127.0.0.1:0",
            seeds=seeds,
            votes=number < len(listen),
            settings=settings,
        )
        for number in range(count)
    ]
    await asyncio.gather(*(cluster.start() for cluster in clusters))
    await asyncio.gather(*(until(cluster, members) for cluster in clusters))
    print("formed", flush=True)
    await asyncio.to_thread(sys.stdin.read)


async def until(cluster: rapid.Cluster, members: int) -> None:
    """Wait for a view of this size."""
    async for _ in cluster.changes():
        if cluster.view.size == members:
            return


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.many_members", description=__doc__)
    parser.add_argument("--members", type=int, default=500)
    parser.add_argument("--processes", type=int, default=25)
    parser.add_argument("--voters", type=int, default=5)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--share", type=int, help=argparse.SUPPRESS)
    parser.add_argument("--listen", nargs="*", default=(), help=argparse.SUPPRESS)
    parser.add_argument("--seeds", nargs="*", default=(), help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.share is not None:
        asyncio.run(share(options.members, options.share, options.listen, options.seeds))
        return
    times = (
        asyncio.run(run(options.members, options.processes, options.voters)) for _ in range(options.runs)
    )
    variant = f"in {options.processes} processes"
    record(Result("many-members", "rapid", options.members, {"seconds": each}, variant) for each in times)


if __name__ == "__main__":
    main()
