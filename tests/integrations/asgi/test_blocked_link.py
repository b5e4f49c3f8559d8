"""A request does not wait for an owner that only its own replica cannot reach, but waits for a failover."""

import asyncio

import httpx2
import pytest
from fastapi import FastAPI

import rapid.testing
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import CurrentCluster, lifespan


def create_app(member):
    app = FastAPI(lifespan=lifespan(member))
    app.add_middleware(ShardMiddleware, name="http", key="/keys/{key}", timeout=120)

    @app.get("/keys/{key}")
    async def find_owner(cluster: CurrentCluster) -> str:
        return str(cluster.endpoint)

    return app


async def get(server, accept="*/*"):
    async with httpx2.AsyncClient(transport=httpx2.ASGITransport(server), base_url="http://web") as client:
        return await client.get("/keys/a", headers={"accept": accept})


async def start(network, count=3, **options):
    """Return the owner of the key, a replica that has just called it, and the other replicas."""
    servers = await network.serve(count, create_app, **options)
    await asyncio.sleep(20)
    address = (await get(servers[0])).json()
    owner, caller, *others = sorted(servers, key=lambda server: str(server.endpoint) != address)
    assert (await get(caller)).json() == address
    return owner, caller, others


@pytest.mark.first_case
@pytest.mark.parametrize("accept", ["*/*", "text/event-stream"])
@pytest.mark.parametrize(("fault", "count"), [("cut", 5), ("drop", 3), ("reject", 3)])
@rapid.testing.virtual
async def test_a_request_over_a_blocked_link_fails_within_ten_seconds(network, fault, count, accept):
    owner, caller, others = await start(network, count)
    if fault == "cut":
        network.cut(caller, owner)
    else:
        await asyncio.sleep(70)  # the idle connection for calls is closed
        network.firewall(caller, owner, reject=fault == "reject")
    # 504 is for a request that was sent on the open connection, and a stream whose owner is silent for 10 s
    for statuses in ({503, 504} if fault == "cut" else {503}, {503} if accept == "*/*" else {503, 504}):
        began = network.now
        assert (await get(caller, accept)).status_code in statuses
        assert network.now - began <= 10.1
    assert (await get(others[0])).json() == str(owner.endpoint)


@pytest.mark.first_case
@pytest.mark.parametrize(("silent", "accept"), [(False, "*/*"), (True, "*/*"), (False, "text/event-stream")])
@rapid.testing.virtual
async def test_a_request_waits_for_a_slow_failover(network, silent, accept):
    owner, caller, _ = await start(network, settings=rapid.Settings.wan())
    await asyncio.sleep(70)
    await network.crash(owner, silent=silent)
    began = network.now
    assert (await get(caller, accept)).status_code == 200
    assert network.now - began > 10


@rapid.testing.virtual
async def test_a_request_outlasts_a_short_block(network):
    owner, caller, _ = await start(network)
    await asyncio.sleep(70)
    with network.firewall(caller, owner, reject=True):
        request = asyncio.create_task(get(caller))
        await asyncio.sleep(6)
    assert (await request).status_code == 200
