"""A plain program that runs with each release from 0.2.0 on: ``echo.py serve``, or ``echo.py WHERE SIZE``.

``WHERE`` is the address that ``serve`` has printed, or ``local``. For each line of its input the caller calls
for so many seconds, and prints the median latency. Both end with their input.
"""

from __future__ import annotations

import asyncio
import statistics
import sys
import time

import rapid


async def echo(shard: int, payload: bytes, token: rapid.FencingToken) -> bytes:
    return payload


async def time_calls(block: rapid.shards[int], payload: bytes, seconds: float) -> float:
    latencies, end = [], time.perf_counter() + seconds
    while (began := time.perf_counter()) < end:
        response = await block.call(0, payload, timeout=60)
        latencies.append(time.perf_counter() - began)
        if response != payload:
            raise RuntimeError("the response differs from the request")
    return statistics.median(latencies)


async def main(where: str, size: str = "0") -> None:
    owns = where in ("serve", "local")
    async with (
        rapid.Cluster("127.0.0.1:0", seeds=[] if owns else [where]) as cluster,
        rapid.shards(cluster, range(1), handle=echo if owns else None) as block,
    ):
        await block.call(0, b"", timeout=60)  # waits for the owner's first lease
        print(cluster.endpoint, rapid.__file__, flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            print(await time_calls(block, bytes(int(size)), float(line)), flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
