"""The pools of the guide, in three uvicorn processes."""

import sys
from contextlib import ExitStack, suppress

import httpx
import pytest

from tests.support.ports import free_endpoints, free_ports
from tests.support.processes import started
from tests.support.waiting import wait_until

from .blocks import ROOT, python

REPLICA = """
import asyncio, contextlib, sys, types
import fastapi, httpx, rapid, uvicorn
from rapid.integrations.fastapi import lifespan

on_demand, lasting, port, listen, *seeds = sys.argv[1:]
clients, streams, served, http = {}, {}, set(), httpx.AsyncClient(timeout=None)
member = lifespan(lambda: rapid.Cluster(listen, seeds=seeds, metadata={"url": f"http://127.0.0.1:{port}"}))

@contextlib.asynccontextmanager
async def connect(peer):
    async with http.stream("GET", peer.metadata["url"] + "/events") as response:
        yield types.SimpleNamespace(port=int(response.headers["port"]), wait_closed=response.aread)

@contextlib.asynccontextmanager
async def live(app):
    async with member(app) as state:
        exec(on_demand, globals())
        keep_clients(state["rapid_cluster"], clients)
        exec(lasting, globals())
        tasks = keep_connections(state["rapid_cluster"], streams, connect)
        await asyncio.sleep(0.5)  # the peers see it join, and are refused
        yield state
    for task in tasks.values():
        task.cancel()
    for client in clients.values():
        await client.aclose()

app = fastapi.FastAPI(lifespan=live)
app.get("/")(lambda: port)

@app.get("/events")
async def serve_events():
    async def events():
        served.add(end := asyncio.Event())
        try:
            await end.wait()
            yield b""
        finally:
            served.discard(end)
    return fastapi.responses.StreamingResponse(events(), headers={"port": port})

@app.post("/break")
async def break_connections():
    return len([served.pop().set() for _ in list(served)])

@app.get("/peers")
async def ask_peers():
    by_client = [int((await one.get("/")).json()) for one in list(clients.values())]
    return sorted(by_client), sorted(one.port for one in streams.values()), len(served)

uvicorn.run(app, port=int(port), log_level="critical", timeout_graceful_shutdown=1)
"""


@pytest.mark.slow
def test_replicas_that_start_and_restart_one_by_one_reach_both_peers(monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    ports, seeds = sorted(free_ports(3)), free_endpoints(3)
    recipes = [
        next(
            block.code for block in python(ROOT / "docs/guides/membership.md") if f"def {name}" in block.code
        )
        for name in ("keep_clients", "keep_connections")
    ]

    def get(port, path):
        with suppress(httpx.HTTPError):
            return client.get(f"http://127.0.0.1:{port}{path}").raise_for_status().json()

    def start(at):
        command = sys.executable, "-c", REPLICA, *recipes, str(ports[at]), seeds[at], *seeds
        process = stack.enter_context(started(*command))
        wait_until(lambda: get(ports[at], "/"), within=120, every=0.2)
        return process

    def are_connected():
        return all(get(port, "/peers") == [ports, sorted(set(ports) - {port}), 2] for port in ports)

    with httpx.Client(timeout=30) as client, ExitStack() as stack:
        replicas = [start(at) for at in range(3)]
        wait_until(are_connected, every=0.2)
        assert client.post(f"http://127.0.0.1:{ports[0]}/break").json() == 2
        wait_until(are_connected, every=0.2)
        for at, replica in enumerate(replicas):
            (replica.kill if at == 1 else replica.terminate)()
            replica.wait(60)
            start(at)
            wait_until(are_connected, every=0.2)
