"""How much faster than real time five members run in virtual time: python -m benchmarks.virtual_time."""

from __future__ import annotations

import asyncio
import time
from functools import partial

import rapid
from rapid.testing import VirtualNetwork

MEMBERS, SHARDS, SECONDS = 5, 16, 120


async def serve(cluster: rapid.Cluster) -> None:
    counts: dict[int, int] = {}

    async def handle(shard: int, payload: bytes, token: rapid.FencingToken) -> bytes:
        counts[shard] += 1
        return b"%d" % counts[shard]

    async def save(shard: int) -> bytes:
        return b"%d" % counts.pop(shard)

    async def restore(shard: int, state: bytes | None) -> None:
        counts[shard] = int(state or 0)

    async with rapid.shards(cluster, SHARDS, name="counts", handle=handle, save=save, restore=restore):
        await asyncio.Event().wait()


async def run(network: VirtualNetwork, *, restarts: bool) -> None:
    """Call all shards every 20 s; with ``restarts``, a member is killed and comes back in between."""
    first, *others = await network.start(MEMBERS, app=serve)
    block: rapid.shards[int] = rapid.shards(first, SHARDS, name="counts")
    async with block:
        while network.now < SECONDS:
            await asyncio.gather(*(block.call(shard, b"", timeout=60) for shard in range(SHARDS)))
            victim = network.random.choice(others)
            if restarts:
                await network.crash(victim)
            await asyncio.sleep(10)
            if restarts:
                await network.restart(victim)
            await asyncio.sleep(10)


def main() -> None:
    for name, restarts in (("without faults", False), ("with a crash and a restart every 20 s", True)):
        network, began = VirtualNetwork(), time.process_time()
        network.run(partial(run, restarts=restarts))
        print(f"{name}: {network.now / (time.process_time() - began):.0f} virtual seconds for one of CPU")


if __name__ == "__main__":
    main()
