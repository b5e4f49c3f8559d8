import json
import os
from collections import Counter

from fastapi import FastAPI, Request

import rapid
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import lifespan

counters: dict[int, Counter[str]] = {}


def member() -> rapid.Cluster:
    # without SEEDS, the workers of one host meet in a directory
    seeds = os.environ.get("SEEDS", "").split() or rapid.discovery.directory("~/.cache/tenants")
    return rapid.Cluster(os.environ.get("LISTEN", "127.0.0.1:0"), seeds=seeds, cluster_name="tenants")


async def save(shard: int) -> bytes:
    return json.dumps(counters.pop(shard)).encode()


async def restore(shard: int, state: bytes | None) -> None:
    counters[shard] = Counter(json.loads(state or b"{}"))


app = FastAPI(lifespan=lifespan(member))
app.add_middleware(ShardMiddleware, key="/tenants/{tenant}", save=save, restore=restore)


@app.post("/tenants/{tenant}")
async def add(tenant: str, request: Request, by: int = 1) -> int:
    counters[request.state.shard][tenant] += by
    return counters[request.state.shard][tenant]
