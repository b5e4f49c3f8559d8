"""examples/web.py keeps answering while its other replicas restart or crash."""

import asyncio

import httpx2

import rapid.testing
from examples.web import create_app


async def ask_all(server):
    async with httpx2.AsyncClient(transport=httpx2.ASGITransport(server), base_url="http://web") as client:
        return await asyncio.gather(*(client.get(f"/users/{user}") for user in range(20)))


@rapid.testing.virtual(strict=True, seeds=3)
async def test_no_request_fails_during_a_rolling_restart(network):
    async def replace(server):
        await network.stop(server)
        await network.restart(server)

    servers = await network.serve(3, create_app)
    for number, server in enumerate(servers):
        restart, end = asyncio.create_task(replace(server)), network.now + 0.5
        while not restart.done() or network.now < end:
            assert {response.status_code for response in await ask_all(servers[number - 1])} == {200}
            await asyncio.sleep(0.02)
        await restart


@rapid.testing.virtual(strict=True)
async def test_a_crash_fails_only_the_users_of_that_replica_until_its_removal(network):
    first, second, _ = await network.serve(3, create_app)
    owners = [response.json()["owner"] for response in await ask_all(first)]
    await network.crash(second, silent=True)
    statuses = [response.status_code for response in await ask_all(first)]
    assert statuses == [502 if owner == str(second.endpoint) else 200 for owner in owners]
    assert 502 in statuses
    await asyncio.sleep(20)
    assert {response.status_code for response in await ask_all(first)} == {200}
