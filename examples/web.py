"""A web service whose replicas call each other. docs/guides/fastapi.md has the start commands."""

import logging
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException, Request

import rapid
from rapid.integrations.fastapi import CurrentCluster, lifespan, metrics, router


def member() -> rapid.Cluster:
    listen, seeds = os.environ.get("LISTEN", "127.0.0.1:0"), os.environ.get("SEEDS", "").split()
    directory = os.environ.get("SEED_DIRECTORY", "~/.cache/web")  # where the workers of one host meet
    return rapid.Cluster(
        listen,
        advertise=os.environ.get("ADVERTISE", "auto" if listen.startswith(("0.0.0.0:", "[::]:")) else None),
        seeds=seeds or rapid.discovery.directory(directory),
        cluster_name=os.environ.get("CLUSTER_NAME", "web"),
    )


async def greet(sender: rapid.Member, user: bytes) -> bytes:
    return b"Hello, " + user  # your work, on the replica that was called


def create_app(member: Callable[[], rapid.Cluster]) -> FastAPI:
    @asynccontextmanager
    async def run_member(app: FastAPI) -> AsyncIterator[dict[str, object]]:
        async with lifespan(member)(app) as state:  # joins, and leaves at shutdown
            cluster = state["rapid_cluster"]
            cluster.watch(
                joined=lambda peer: print("joined:", peer.endpoint, flush=True),
                removed=lambda peer: print("removed:", peer.endpoint, flush=True),
            )
            async with rapid.messages(cluster, "greetings", greet) as peers:
                yield {**state, "peers": peers}

    app = FastAPI(lifespan=run_member)
    app.include_router(router())  # includes /cluster/readyz and /cluster/livez
    app.include_router(metrics())

    @app.get("/users/{user}")
    async def ask_owner(user: str, cluster: CurrentCluster, request: Request) -> dict[str, str]:
        for owner in cluster.view.ring().owners(user, cluster.view.size):
            try:
                greeting = await request.state.peers.call(owner, user.encode(), timeout=5)
                return {"owner": str(owner.endpoint), "greeting": greeting.decode()}
            except rapid.NotExecuted:
                continue  # that replica is starting, stopping or unreachable, so ask the next
            except rapid.CallError as error:
                logging.getLogger(__name__).warning("%s", error)
                raise HTTPException(502, "The owner failed; the request may have run.") from error
        raise HTTPException(503, "No replica is available.")

    return app


logging.basicConfig()
app = create_app(member)
