"""An example for the Deployment in rapid.yaml: a member without a vote that works on exclusive shards."""

import asyncio
import json
import os
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import uvicorn
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Mount, Route

import rapid
from rapid.integrations.health import Health
from rapid.integrations.prometheus import CONTENT_TYPE, exposition
from rapid.integrations.startup import abort_on_signal

SHARDS = [f"shard-{number}" for number in range(8)]

cluster = rapid.Cluster.from_environment(
    listen=rapid.Endpoint(os.environ["POD_IP"], 7400),
    votes=False,
    # the port at which the voters list this member for Prometheus, at /targets
    metadata={"metrics": "8000"},
    tls=rapid.TLS.from_secret_file("/etc/rapid/tls/secret"),
)
metrics = exposition(cluster)


def log(event: str, shard: str, token: rapid.FencingToken) -> None:
    print(json.dumps({"t": time.time(), "event": event, "shard": shard, "token": str(token)}), flush=True)


async def work(shard: str, token: rapid.FencingToken) -> None:
    log("started", shard, token)
    try:
        await asyncio.Event().wait()  # replace this with the work on one shard
    finally:
        log("stopped", shard, token)


@asynccontextmanager
async def lifespan(app: Starlette) -> AsyncIterator[None]:
    async with AsyncExitStack() as stack:
        async with abort_on_signal():
            await stack.enter_async_context(cluster)
        await stack.enter_async_context(rapid.shards(cluster, SHARDS, work, name="orders"))
        yield


app = Starlette(
    lifespan=lifespan,
    routes=[
        Route("/metrics", lambda request: Response(metrics(), media_type=CONTENT_TYPE)),
        Mount("/", Health(cluster)),
    ],
)

if __name__ == "__main__":
    # an empty host includes loopback, to which kubectl port-forward connects
    uvicorn.run(app, host="", port=8000, access_log=False)
