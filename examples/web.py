"""A web service whose replicas call each other. docs/guides/fastapi.md has the start commands."""

import logging
from collections.abc import Callable

from fastapi import FastAPI, HTTPException, Request

import rapid
from rapid.integrations.fastapi import CurrentCluster, lifespan, metrics, router


async def greet(sender: rapid.Member, user: bytes) -> bytes:
    return b"Hello, " + user  # your work, on the replica that was called


def connect(cluster: rapid.Cluster) -> rapid.messages:
    return rapid.messages(cluster, "greetings", greet)


def create_app(member: Callable[[], rapid.Cluster]) -> FastAPI:
    app = FastAPI(lifespan=lifespan(member, peers=connect))  # joins, and leaves at shutdown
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
app = create_app(rapid.Cluster.from_environment)
