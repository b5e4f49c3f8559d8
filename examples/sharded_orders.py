"""Each customer's orders queue up on one replica, which ships them in turn. Any replica accepts them.

The queues move with their shards, and are lost in a crash. Start three replicas, each with its own
address and port:

    export RAPID_SEEDS="127.0.0.1:7400 127.0.0.1:7401 127.0.0.1:7402"
    RAPID_LISTEN=127.0.0.1:7400 uvicorn examples.sharded_orders:app --port 8000
"""

import asyncio
import json
from collections import defaultdict, deque

from fastapi import FastAPI, Request, WebSocket

import rapid
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import CurrentCluster, CurrentShard, lifespan, router

SHARDS = [f"orders-{number}" for number in range(12)]
queues: dict[str, deque[list[str]]] = {}
busy: dict[str, asyncio.Lock] = {}
watchers: defaultdict[str, set[asyncio.Queue[str]]] = defaultdict(set)


async def restore(shard: str, state: bytes | None) -> None:
    queues[shard], busy[shard] = deque(json.loads(state or b"[]")), asyncio.Lock()


async def ship(shard: str, token: rapid.FencingToken) -> None:
    while True:
        async with busy[shard]:
            await asyncio.sleep(0.1)  # stands for the work on one order
            if queues[shard]:
                customer, item = queues[shard].popleft()
                for watcher in watchers.get(customer, ()):
                    watcher.put_nowait(item)


async def finish(shard: str, token: rapid.FencingToken) -> None:
    await busy[shard].acquire()  # the current order is finished, and no other begins


async def save(shard: str) -> bytes:
    return json.dumps(list(queues.pop(shard))).encode()


app = FastAPI(lifespan=lifespan(rapid.Cluster.from_environment))
app.include_router(router())
app.add_middleware(
    ShardMiddleware,
    name="customers",
    key="/customers/{customer}",
    shards=SHARDS,
    restore=restore,
    run=ship,
    drain=finish,
    save=save,
)


@app.post("/customers/{customer}/orders/{item}", status_code=202)
async def order(
    customer: str, item: str, shard: CurrentShard[str], cluster: CurrentCluster
) -> dict[str, str]:
    queues[shard].append([customer, item])
    return {"queued_at": str(cluster.endpoint)}


@app.websocket("/customers/{customer}/shipped")
async def watch(customer: str, websocket: WebSocket) -> None:
    async def push() -> None:
        while True:
            await websocket.send_text(await shipped.get())

    shipped: asyncio.Queue[str] = asyncio.Queue()
    await websocket.accept()
    watchers[customer].add(shipped)
    pushing = asyncio.create_task(push())
    try:
        async for _ in websocket.iter_text():  # until the client disconnects
            pass
    finally:
        pushing.cancel()
        watchers[customer].discard(shipped)


@app.get("/shards")
async def where(request: Request, cluster: CurrentCluster) -> dict[str, object]:
    block = request.state.shards
    owners = {shard: owner and str(owner.endpoint) for shard in SHARDS for owner in [block.owner(shard)]}
    return {"me": str(cluster.endpoint), "running": block.running, "owners": owners}
