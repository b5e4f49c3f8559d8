"""A service that sells numbered tickets, and its test with random faults. Needs ``fastapi`` and ``httpx2``:

pytest examples/tickets.py

Each shard's owner keeps a fenced counter, and every replica caches prices. In the test, buyers send requests
to random replicas during a minute of faults. With 50 random seeds, it catches bugs such as not saving the
count, omitting ``missed=``, or ignoring the fence in ``write``.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import httpx2
from fastapi import FastAPI, HTTPException, Request

import rapid.testing
from rapid.integrations.asgi import ShardMiddleware


class Database:  # a fake of yours
    def __init__(self) -> None:
        self.fences: dict[int, int] = {}
        self.counts: dict[int, int] = {}
        self.tickets: dict[str, str] = {}

    def claim(self, shard: int) -> tuple[int, int]:
        self.fences[shard] = self.fences.get(shard, 0) + 1
        return self.fences[shard], self.counts.get(shard, 0)

    def write(self, shard: int, fence: int, count: int, buyer: str) -> int:
        if fence != self.fences[shard]:
            raise PermissionError
        self.fences[shard] += 1
        self.counts[shard] = count
        self.tickets[f"{shard}-{count}"] = buyer
        return self.fences[shard]


def create_app(member: Callable[[], rapid.Cluster], database: Any, prices: dict[str, int]) -> FastAPI:
    cluster = member()
    locks: dict[int, asyncio.Lock] = {}
    rows: dict[int, tuple[int, int] | None] = {}
    cache: dict[str, int] = {}

    @asynccontextmanager
    async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, object]]:
        def forget(sender: rapid.Member, item: bytes) -> None:
            if item:
                cache.pop(item.decode(), None)
            else:
                cache.clear()

        async with cluster, rapid.messages(cluster, "prices", forget, missed=cache.clear) as peers:
            # the previous process here may have changed a price without notifying the others
            peers.publish(b"")
            yield {"rapid_cluster": cluster, "peers": peers}

    async def restore(shard: int, state: bytes | None) -> None:
        locks[shard], rows[shard] = asyncio.Lock(), None

    app = FastAPI(lifespan=lifespan)
    app.add_middleware(ShardMiddleware, name="queues", key="/queues/{queue}", shards=4, restore=restore)

    @app.post("/queues/{queue}")
    async def buy(queue: str, buyer: str, request: Request) -> str:
        shard = request.state.shard
        async with locks[shard]:
            fence, count = rows[shard] or await database.claim(shard)
            rows[shard], count = None, count + 1
            try:
                rows[shard] = await database.write(shard, fence, count, buyer), count
            except PermissionError:
                raise HTTPException(503) from None
        return f"{shard}-{count}"

    @app.put("/prices/{item}")
    async def write(item: str, price: int, request: Request) -> None:
        prices[item] = cache[item] = price
        request.state.peers.publish(item.encode())

    @app.get("/prices/{item}")
    async def read(item: str) -> int:
        return cache.setdefault(item, prices.get(item, 0))

    return app


@rapid.testing.virtual(strict=True)
async def test_the_service_survives_faults(network: rapid.testing.VirtualNetwork) -> None:
    database, choose = Database(), network.random.choice
    prices: dict[str, int] = {}
    sold: dict[str, str] = {}
    remote = network.remote(database)
    servers = await network.serve(3, lambda member: create_app(member, remote, prices))
    clients = [httpx2.AsyncClient(transport=httpx2.ASGITransport(s), base_url="http://shop") for s in servers]

    async def visit(client: httpx2.AsyncClient, buyer: str) -> None:
        await client.request(choose(["GET", "PUT"]), f"/prices/{choose(range(30))}?price={len(sold)}")
        if (response := await client.post(f"/queues/{choose('abcdef')}?buyer={buyer}")).is_success:
            sold[buyer] = response.json()

    faults = asyncio.create_task(network.inject_faults(60))
    async with asyncio.TaskGroup() as visits:
        while not faults.done():
            visits.create_task(visit(choose(clients), buyer=str(network.now)))
            await asyncio.sleep(0.2)
    await asyncio.sleep(10)  # TCP may still be retransmitting
    assert len(sold) > 50
    assert all(database.tickets[ticket] == buyer for buyer, ticket in sold.items())
    for item, price in prices.items():
        assert [(await client.get(f"/prices/{item}")).json() for client in clients] == 3 * [price]
