"""A process of the benchmark: one server with shards and a schedule, or many clients.

    python -m benchmarks.clients.process server ADDRESS | clients COUNT | visitors PER_SECOND

The seeds and the secret come from the environment. It prints one line of JSON for each event. A server
updates its metadata for each line of its input.
"""

import asyncio
import json
import sys
import time
from datetime import UTC, datetime
from typing import NoReturn

import rapid

TLS = rapid.TLS.from_environment()
"""Shared, because deriving the keys from the secret is slow on purpose."""


def tell(event: str, **fields: object) -> None:
    print(json.dumps({"event": event, "at": time.monotonic(), **fields}), flush=True)


async def report_views(cluster: rapid.Cluster) -> None:
    async for view in cluster.views():
        tell("view", who=id(cluster), cluster=view.cluster_id, version=view.version, size=view.size)


async def serve(address: str) -> None:
    async def work(shard: int, token: rapid.FencingToken) -> None:
        tell("shard", shard=shard)
        await asyncio.Future()

    async def handle(shard: int, payload: bytes, token: rapid.FencingToken) -> bytes:
        return payload

    async def tick(due: datetime, token: rapid.FencingToken) -> None:
        tell("tick", late=(datetime.now(UTC) - due).total_seconds())

    commands = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(commands), sys.stdin
    )
    async with (
        rapid.Cluster.from_environment(listen=address) as cluster,
        rapid.shards(cluster, 12, work, handle=handle, name="shards"),
        rapid.schedule(cluster, tick, every=1, name="tick"),
        asyncio.TaskGroup() as group,
    ):
        group.create_task(report_views(cluster))
        async for line in commands:
            await cluster.update(set={"round": line.decode().strip()})


async def follow() -> None:
    async with rapid.Cluster.from_environment(client=True, tls=TLS) as cluster:
        await report_views(cluster)


async def visit() -> None:
    async with rapid.Cluster.from_environment(client=True, tls=TLS) as cluster:
        shards: rapid.shards[int] = rapid.shards(cluster, 12, name="shards")
        async with shards:
            await shards.call(7, b"request")
    tell("visit")


async def visit_steadily(rate: int) -> NoReturn:
    async with asyncio.TaskGroup() as group:
        while True:
            group.create_task(visit())
            await asyncio.sleep(1 / rate)


async def main(role: str, argument: str) -> None:
    if role == "server":
        await serve(argument)
    elif role == "visitors":
        await visit_steadily(int(argument))
    else:
        await asyncio.gather(*(follow() for _ in range(int(argument))))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
