"""A member that may own the one shard of a benchmark, or flood its owner with calls.

SIGTERM makes it leave. SIGUSR1 makes it give the shard away, or take part again.
"""

from __future__ import annotations

import argparse
import asyncio
import os
from collections import Counter
from collections.abc import Awaitable, Callable

import rapid
from benchmarks.peers.contract import exit_with_stdin, report
from rapid._base.system.unix import signal

DRAINING = {"weight": "0"}


class Shard:
    """Answers each call with the id of its process and the size of its state."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._state = b""
        self._received = False

    async def handle(self, shard: int, payload: bytes, token: rapid.FencingToken) -> bytes:
        return b"%d %d" % (os.getpid(), len(self._state) if self._received else 0)

    async def save(self, shard: int) -> bytes:
        return self._state

    async def restore(self, shard: int, state: bytes | None) -> None:
        self._received = state is not None
        self._state = os.urandom(self._size) if state is None else state


async def flood(call: Callable[[], Awaitable[bytes]], in_flight: int) -> None:
    """Keep this many calls in flight, and report their outcomes each second."""
    outcomes: Counter[str] = Counter()

    async def repeat() -> None:
        while True:
            try:
                await call()
                outcomes["answered"] += 1
            except rapid.CallError as error:
                outcomes[type(error).__name__] += 1
                await asyncio.sleep(0.1)

    async with asyncio.TaskGroup() as group:
        for _ in range(in_flight):
            group.create_task(repeat())
        while True:
            await asyncio.sleep(1.0)
            report("outcomes", counts=outcomes)


async def run(options: argparse.Namespace) -> None:
    loop, stop = asyncio.get_running_loop(), asyncio.Event()
    async with rapid.Cluster("127.0.0.1:0", seeds=options.seed) as cluster:
        cluster.subscribe(lambda change: report("change", kind=type(change).__name__, size=cluster.view.size))
        if options.flood:
            async with rapid.shards(cluster, range(1)) as block:
                report("listening", endpoint=str(cluster.endpoint))
                payload = bytes(options.size)
                await flood(lambda: block.call(0, payload), options.flood)
        shard, updates = Shard(options.size), []

        def toggle() -> None:
            metadata = {} if cluster.me and cluster.me.metadata == DRAINING else DRAINING
            updates.append(loop.create_task(cluster.update(metadata=metadata)))

        loop.add_signal_handler(signal.SIGTERM, stop.set)
        loop.add_signal_handler(signal.SIGUSR1, toggle)
        async with rapid.shards(
            cluster, range(1), handle=shard.handle, save=shard.save, restore=shard.restore
        ):
            report("listening", endpoint=str(cluster.endpoint))
            await stop.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", action="append", default=[])
    parser.add_argument("--size", type=int, default=0, help="bytes of the state, or of each request")
    parser.add_argument("--flood", type=int, default=0, help="calls to keep in flight, instead of owning")
    exit_with_stdin()
    asyncio.run(run(parser.parse_args()))


if __name__ == "__main__":
    main()
