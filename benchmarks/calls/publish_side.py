"""One process of :mod:`benchmarks.calls.publish`: ``SYSTEM WHERE [LISTENERS PACED BURST SIZE]``.

With the numbers it publishes, and without them it listens. All processes read one monotonic clock.
"""

import asyncio
import json
import struct
import sys
import time
from collections.abc import Awaitable, Callable
from typing import Any

WARM_UP, PACED, BURST, END = range(4)
HEADER = struct.Struct("<Bd")
BATCH = 1000
"""Messages of a burst between two waits for the system."""
PAUSE = 0.002
"""Seconds between two paced messages, for each listener."""


class Listener:
    def __init__(self) -> None:
        self._latencies: list[float] = []
        self._count = 0
        self._began = self._cpu_before = self._cpu = 0.0

    def take(self, sender: object, payload: bytes) -> None:
        kind, sent = HEADER.unpack_from(payload)
        if kind == BURST:
            self._began = self._began or sent
            self._count += 1
        elif kind == PACED:
            self._latencies.append(time.monotonic() - sent)
            self._cpu = time.process_time() - self._cpu_before
        elif kind == WARM_UP:
            self._cpu_before = time.process_time()
        else:
            figures = {"latencies": self._latencies, "count": self._count, "cpu": self._cpu}
            print(json.dumps({**figures, "seconds": time.monotonic() - self._began}), flush=True)


async def publish_all(
    send: Callable[[list[bytes]], Awaitable[object]], listeners: int, paced: int, burst: int, size: int
) -> None:
    def message(kind: int) -> bytes:
        return HEADER.pack(kind, time.monotonic()).ljust(size)

    for kind in [WARM_UP] * 20 + [PACED] * paced:
        await send([message(kind)])
        await asyncio.sleep(PAUSE * listeners)
    for start in range(0, burst, BATCH):
        await send([message(BURST) for _ in range(min(BATCH, burst - start))])
    await send([message(END)])


async def with_rapid(directory: str, numbers: list[int]) -> None:
    import rapid

    handle = None if numbers else Listener().take
    seeds, settings = rapid.discovery.directory(directory), rapid.Settings.lan(join_timeout=300)
    async with rapid.Cluster(
        "127.0.0.1:0", seeds=seeds, settings=settings, cluster_name="publish"
    ) as cluster:
        await cluster.wait_for(numbers[0] + 1 if numbers else 1)
        async with rapid.messages(cluster, "bench", handle) as peers:

            async def send(payloads: list[bytes]) -> None:
                for payload in payloads:
                    peers.publish(payload)
                if len(payloads) > 1:
                    await peers.flush(None)

            print("ready", flush=True)
            if numbers:
                await asyncio.sleep(2)  # the view change has passed
                await publish_all(send, *numbers)
            await asyncio.Future()


async def with_redis(port: int, numbers: list[int], *, pipelined: bool) -> None:
    import redis.asyncio

    client: Any = redis.asyncio.Redis(host="127.0.0.1", port=port, socket_timeout=None)

    async def send(payloads: list[bytes]) -> None:
        if pipelined and len(payloads) > 1:
            pipeline = client.pipeline(transaction=False)
            for payload in payloads:
                pipeline.publish("bench", payload)
            await pipeline.execute()
        else:
            for payload in payloads:
                await client.publish("bench", payload)

    if numbers:
        await publish_all(send, *numbers)
        await asyncio.Future()
    listener, subscription = Listener(), client.pubsub()
    await subscription.subscribe("bench")
    async for message in subscription.listen():
        if message["type"] == "message":
            listener.take(None, message["data"])
        else:
            print("ready", flush=True)


def main(system: str, where: str, *words: str) -> None:
    numbers = list(map(int, words))
    if system == "rapid":
        asyncio.run(with_rapid(where, numbers))
    else:
        asyncio.run(with_redis(int(where), numbers, pipelined=system == "redis-pipelined"))


if __name__ == "__main__":
    main(*sys.argv[1:])
