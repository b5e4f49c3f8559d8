"""Move a shard with its state from member to member while it is called, and report how long calls wait.

Each move gives one figure: the longest call around it. The percentiles are over these, not over all calls.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator

import rapid
from benchmarks.calls.launch import launch
from benchmarks.output import Result, record, summarize_times
from rapid._base.system.unix import signal
from rapid._member.parsing import duration
from rapid._tools.agent.fleet import Fleet

BATCH = 8
"""Members that start at once."""
PAUSE = 0.005
"""Seconds between two calls."""


async def follow(call: Callable[[], Awaitable[bytes]], former: int, size: int) -> tuple[int, float]:
    """Call until another process answers. Return its id, and the seconds that the longest call took."""
    longest = 0.0
    async with asyncio.timeout(60):
        while True:
            began = time.perf_counter()
            owner, received = map(int, (await call()).split())
            longest = max(longest, time.perf_counter() - began)
            if owner != former:
                if former and received != size:
                    raise RuntimeError(f"the new owner received {received} of {size} bytes of state")
                return owner, longest
            await asyncio.sleep(PAUSE)


async def run(options: argparse.Namespace) -> list[float]:
    async with Fleet() as fleet:
        size = f"--size={options.size}"
        (seed,) = await launch(fleet, 1, size)
        # this process is the last of the members, and owns nothing
        async with (
            rapid.Cluster("127.0.0.1:0", seeds=[str(seed)]) as cluster,
            rapid.shards(cluster, range(1)) as block,
        ):
            arguments = size, f"--seed={cluster.endpoint}"
            while (missing := options.members - 1 - len(fleet.agents)) > 0:
                await launch(fleet, min(missing, BATCH), *arguments)
            waits, drained = [], None
            for _ in range(options.moves):
                await asyncio.sleep(options.settle)
                pid, _ = await follow(lambda: block.call(0, b""), 0, options.size)
                owner = next(member for member in fleet.agents if member.process.pid == pid)
                if options.how == "leave":
                    owner.terminate()
                else:  # the owner drains; in the next move it takes the shard back
                    (drained or owner).send(signal.SIGUSR1)
                    drained = None if drained else owner
                waits.append((await follow(lambda: block.call(0, b""), pid, options.size))[1])
                if options.how == "leave":
                    await launch(fleet, 1, *arguments)
            return waits


def summarize(options: argparse.Namespace) -> Iterator[Result]:
    values = summarize_times(asyncio.run(run(options))) | {"state_mb": options.size / 1e6}
    yield Result("hand-off", "rapid", options.members, values)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--members", type=int, default=30, help="at least 3 (default: 30)")
    parser.add_argument("--moves", type=int, default=40)
    parser.add_argument("--size", type=int, default=1_000_000, help="bytes of state (default: 1000000)")
    parser.add_argument("--how", choices=["update", "leave"], default="update", help="what moves the shard")
    parser.add_argument("--settle", type=duration, default=1.0, help="seconds before each move (default: 1)")
    options = parser.parse_args()
    if options.members < 3 or options.moves < 1:
        parser.error("it takes at least 3 members and 1 move")
    record(summarize(options))


if __name__ == "__main__":
    main()
