"""Time the waits of workers that share a directory, beside a release: ``python -m benchmarks.directory``.

Each worker is a process with a lock and a singleton. The first one starts alone; once three more have joined,
the one that does each kind of work is killed.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from statistics import median

import rapid

ROOT = Path(__file__).parents[1]
WORKERS = 4
QUIET = 3.0
"""Seconds without a move after which the owner is killed."""


def say(event: str) -> None:
    print(event, time.monotonic(), flush=True)


async def work(directory: str, kind: str) -> None:
    async def run(_: object) -> None:
        say("works")
        await asyncio.Future()

    async with rapid.Cluster("127.0.0.1:0", seeds=rapid.discovery.directory(directory)) as cluster:
        say("joined")
        if kind == "singleton":
            async with rapid.singleton(cluster, run, exclusive=True):
                await asyncio.Future()
        async with rapid.locks(cluster) as locks, locks.hold("order") as held:
            await run(held)


async def measure(tree: Path, kind: str) -> tuple[float, float]:
    """Return the seconds from the first view to the first work, and from a kill to the next."""
    events: asyncio.Queue[tuple[str, float, asyncio.subprocess.Process]] = asyncio.Queue()

    async def run_worker() -> None:
        command = [sys.executable, "-P", __file__, "--work", directory, kind]
        environment = os.environ | {"PYTHONPATH": str(tree)}
        process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE, env=environment)
        assert process.stdout is not None
        try:
            async for line in process.stdout:
                event, at = line.decode().split()
                events.put_nowait((event, float(at), process))
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    async with asyncio.timeout(120), AsyncExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        group = await stack.enter_async_context(asyncio.TaskGroup())
        stack.callback(group.create_task(run_worker()).cancel)
        (_, joined, _), (_, began, owner) = await events.get(), await events.get()
        for _ in range(WORKERS - 1):
            stack.callback(group.create_task(run_worker()).cancel)
        joiners = WORKERS - 1
        with suppress(TimeoutError):
            while True:  # the work may move to a joiner
                event, _, process = await asyncio.wait_for(events.get(), None if joiners else QUIET)
                owner, joiners = (process, joiners) if event == "works" else (owner, joiners - 1)
        killed = time.monotonic()
        owner.kill()
        _, resumed, _ = await events.get()
    return began - joined, resumed - killed


def main() -> None:
    from benchmarks.output import Result, record  # a worker sees only the library of its tree
    from scripts.uv import unpack

    def compare() -> Iterator[Result]:
        for kind in ("lock", "singleton"):
            turns = [
                [asyncio.run(measure(tree, kind)) for tree in trees.values()] for _ in range(options.rounds)
            ]
            for system, runs in zip(trees, zip(*turns, strict=True), strict=True):
                first, following = map(median, zip(*runs, strict=True))
                values = {"first_seconds": first, "failover_seconds": following}
                yield Result("directory", system, WORKERS, values, kind)

    parser = argparse.ArgumentParser(prog="python -m benchmarks.directory", description=__doc__)
    parser.add_argument("--release", default="d1493ad", metavar="COMMIT", help="(default: that of 0.4.0)")
    parser.add_argument("--rounds", type=int, default=3, help="the table has their medians (default: 3)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as release:
        trees = {"rapid": ROOT, "release": unpack(options.release, Path(release), "rapid")}
        record(compare())


if __name__ == "__main__":
    if sys.argv[1:2] == ["--work"]:
        asyncio.run(work(*sys.argv[2:]))
    else:
        main()
