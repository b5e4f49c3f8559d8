"""The program of deployment.yaml: a web service whose replicas share exclusive shards."""

import asyncio
import json
import os
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from fastapi import FastAPI
from fastapi.responses import JSONResponse

import rapid
from rapid import MemberState, discovery
from rapid.integrations import health
from rapid.integrations.fastapi import KEY, CurrentCluster, metrics
from rapid.integrations.startup import abort_on_signal

SHARDS = [f"shard-{number}" for number in range(8)]
PORTS = range(7400, 7400 + int(os.environ.get("WEB_CONCURRENCY", "1")))


def log(event: str, **fields: object) -> None:
    # one write, so that the lines of several workers do not mix
    os.write(1, json.dumps({"t": time.time(), "event": event, **fields}).encode() + b"\n")


async def work(shard: str, token: rapid.FencingToken) -> None:
    log("started", shard=shard, token=str(token))
    try:
        await asyncio.Event().wait()  # replace this with the work on one shard
    finally:
        log("stopped", shard=shard, token=str(token))


async def bind(port: int) -> rapid.Cluster:
    pods = discovery.kubernetes(os.environ["SELECTOR"], port="rapid*")
    cluster = rapid.Cluster.from_environment(listen=rapid.Endpoint(os.environ["POD_IP"], port), seeds=pods)
    await cluster.bind()
    return cluster


async def create_member() -> rapid.Cluster:
    """Return a member on the first port that no other worker of this pod has taken."""
    for port in PORTS[:-1]:
        with suppress(rapid.BindError):
            return await bind(port)
    return await bind(PORTS[-1])


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, rapid.Cluster]]:
    async with AsyncExitStack() as stack:
        async with abort_on_signal():
            cluster = await stack.enter_async_context(await create_member())
        await stack.enter_async_context(rapid.shards(cluster, SHARDS, work, name="orders"))
        yield {KEY: cluster}


app = FastAPI(lifespan=lifespan)
app.include_router(metrics())


@app.get("/")
async def index(cluster: CurrentCluster) -> dict[str, str | int]:
    return {"member": str(cluster.endpoint), "members": cluster.view.size}


@app.get("/livez")
async def livez(cluster: CurrentCluster) -> JSONResponse:
    code, body = health.live(cluster)
    return JSONResponse(body, code)


@app.get("/readyz")
async def readyz(cluster: CurrentCluster) -> JSONResponse:
    """Ready while this process is a member and passes its ``self_check``.

    A lost quorum and an outage of the API server pause exclusive work in all pods at once, so they must not
    stop the requests too. If your handlers need a quorum or a lock, return ``health.ready(cluster)``.
    """
    status, (_, body) = cluster.status, health.ready(cluster)
    is_ready = status.state in (MemberState.HEALTHY, MemberState.QUORUM_LOST) and not status.sick
    return JSONResponse({**body, "ready": is_ready}, 200 if is_ready else 503)
