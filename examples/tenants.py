import json
from collections import Counter

from fastapi import FastAPI

import rapid
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import CurrentShard, lifespan

counters: dict[int, Counter[str]] = {}


async def save(shard: int) -> bytes:
    return json.dumps(counters.pop(shard)).encode()


async def restore(shard: int, state: bytes | None) -> None:
    counters[shard] = Counter(json.loads(state or b"{}"))


app = FastAPI(lifespan=lifespan(rapid.Cluster.from_environment))
app.add_middleware(ShardMiddleware, key="/tenants/{tenant}", save=save, restore=restore)


@app.post("/tenants/{tenant}")
async def add(tenant: str, shard: CurrentShard[int], by: int = 1) -> int:
    counters[shard][tenant] += by
    return counters[shard][tenant]
