"""A process of the benchmark: one server with shards and a schedule, or many clients.

    python -m benchmarks.clients.process server ADDRESS | idle-server ADDRESS | clients COUNT
        | callers COUNT | visitors PER_SECOND

The seeds and the secret come from the environment. It prints one line of JSON for each event. A server
updates its metadata for each line of its input; an idle one has no schedule. For each line ``RATE SECONDS``,
the callers call shards and members at that total rate.
"""

import asyncio
import json
import random
import sys
import time
from collections import Counter
from contextlib import AsyncExitStack, nullcontext
from datetime import UTC, datetime
from typing import NoReturn

import rapid

TLS = rapid.TLS.from_environment()
"""Shared, because deriving the keys from the secret is slow on purpose."""


def tell(event: str, **fields: object) -> None:
    print(json.dumps({"event": event, "at": time.monotonic(), **fields}), flush=True)


async def report_views(cluster: rapid.Cluster) -> None:
    async for change in cluster.changes():
        match change:
            case rapid.ViewChange(view) | rapid.ViewGap(view):
                tell("view", who=id(cluster), cluster=view.cluster_id, version=view.version, size=view.size)
            case rapid.QuorumLost() | rapid.Disconnected():
                tell(type(change).__name__, reason=cluster.status.reason)


async def open_input() -> asyncio.StreamReader:
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    return lines


async def serve(address: str, *, has_schedule: bool) -> None:
    async def work(shard: int, token: rapid.FencingToken) -> None:
        tell("shard", shard=shard)
        await asyncio.Future()

    async def handle(shard: int, payload: bytes, token: rapid.FencingToken) -> bytes:
        return payload

    async def tick(due: datetime, token: rapid.FencingToken) -> None:
        tell("tick", late=(datetime.now(UTC) - due).total_seconds())

    async def echo(sender: rapid.Member, payload: bytes) -> bytes:
        return payload

    commands = await open_input()
    async with (
        rapid.Cluster.from_environment(listen=address) as cluster,
        rapid.shards(cluster, 12, work, handle=handle, name="shards"),
        rapid.messages(cluster, "echo", echo),
        rapid.schedule(cluster, tick, every=1, name="tick") if has_schedule else nullcontext(),
        asyncio.TaskGroup() as group,
    ):
        group.create_task(report_views(cluster))
        async for line in commands:
            await cluster.update(set={"round": line.decode().strip()})


async def follow() -> None:
    async with rapid.Cluster.from_environment(client=True, tls=TLS) as cluster:
        await report_views(cluster)


async def call_on_request(count: int) -> None:
    async def enter() -> tuple[rapid.shards[int], rapid.messages]:
        cluster = await stack.enter_async_context(rapid.Cluster.from_environment(client=True, tls=TLS))
        shards: rapid.shards[int] = await stack.enter_async_context(rapid.shards(cluster, 12, name="shards"))
        return shards, await stack.enter_async_context(rapid.messages(cluster, "echo"))

    async def call(shards: rapid.shards[int], peers: rapid.messages) -> None:
        try:
            if random.random() < 0.5:
                await shards.call(random.randrange(12), b"request")
            else:
                await peers.call(random.choice(peers.members), b"request")
        except rapid.CallError as error:
            errors[str(error)] += 1

    async with AsyncExitStack() as stack:
        callers = await asyncio.gather(*(enter() for _ in range(count)))
        tell("ready")
        async for line in await open_input():
            rate, seconds = map(float, line.split())
            errors, due, calls = Counter[str](), time.monotonic(), round(rate * seconds)
            async with asyncio.TaskGroup() as group:
                for _ in range(calls):
                    due += random.expovariate(rate)
                    await asyncio.sleep(due - time.monotonic())
                    group.create_task(call(*random.choice(callers)))
            tell("called", calls=calls, errors=errors)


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
    if role in ("server", "idle-server"):
        await serve(argument, has_schedule=role == "server")
    elif role == "callers":
        await call_on_request(int(argument))
    elif role == "visitors":
        await visit_steadily(int(argument))
    else:
        await asyncio.gather(*(follow() for _ in range(int(argument))))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
