"""Measure how long many shards take to start and to move: ``python -m benchmarks.exclusive.many_shards``."""

from __future__ import annotations

import argparse
import asyncio
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack

import rapid
from benchmarks.output import Result, record
from rapid._member.parsing import duration


async def measure(count: int, lease: float, *, state: bool) -> tuple[float, float, int]:
    """Return the processor seconds to start all shards and to move all, and how many states were lost."""
    begun = 0

    async def run(shard: int, token: rapid.FencingToken) -> None:
        nonlocal begun
        begun += 1
        await asyncio.Event().wait()

    async def save(shard: int) -> bytes:
        return b"state"

    async def until_begun(total: int) -> None:
        while begun < total:  # noqa: ASYNC110 - an event for each shard would be measured too
            await asyncio.sleep(0.05)

    settings = rapid.Settings.wan(lease=lease)  # both members share one interpreter
    async with AsyncExitStack() as stack:
        first = await stack.enter_async_context(rapid.Cluster("127.0.0.1:0", settings=settings))
        second = rapid.Cluster("127.0.0.1:0", seeds=[first.endpoint], settings=settings)
        await stack.enter_async_context(second)

        def ring(view: rapid.View) -> rapid.HashRing:
            """Give all shards to the first member for as long as it offers them."""
            return rapid.HashRing(
                [one for one in view.members if one.endpoint == first.endpoint] or view.members
            )

        def block(cluster: rapid.Cluster) -> rapid.shards[int]:
            return rapid.shards(
                cluster, count, run, ring=ring, save=save if state else None, handoff_timeout=600
            )

        began = time.process_time()
        async with block(first):
            await until_begun(count)
            start = time.process_time() - began
            await stack.enter_async_context(block(second))
            await first.wait_for(predicate=lambda view: len(view.offers) == 2)
            began = time.process_time()
        await until_begun(2 * count)
        move = time.process_time() - began
        await asyncio.gather(first.close(), second.close())
        return start, move, first.stats["handoffs_failed"]


def measure_all(options: argparse.Namespace) -> Iterator[Result]:
    for count in options.counts:
        start, move, lost = asyncio.run(measure(count, options.lease, state=options.state))
        values = {"start_cpu_ms_each": 1000 * start / count, "move_cpu_ms_each": 1000 * move / count}
        yield Result("many-shards", "rapid", count, values | {"states_lost": lost})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("counts", nargs="*", type=int, default=[10_000, 100_000], help="numbers of shards")
    parser.add_argument(
        "--lease", type=duration, default=20.0, help="seconds; a view must be handled within it"
    )
    parser.add_argument("--state", action="store_true", help="hand off a few bytes of state for each shard")
    record(measure_all(parser.parse_args()))


if __name__ == "__main__":
    main()
