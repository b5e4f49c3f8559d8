"""examples/web.py forms one cluster, and keeps answering while its other replicas restart or crash."""

import asyncio
import secrets
from contextlib import AsyncExitStack
from unittest import mock

import httpx2
import pytest

import rapid.testing
from examples.web import create_app
from tests.repo.docs.blocks import ROOT, python


async def ask_all(server):
    async with httpx2.AsyncClient(transport=httpx2.ASGITransport(server), base_url="http://web") as client:
        return await asyncio.gather(*(client.get(f"/users/{user}") for user in range(20)))


@pytest.mark.slow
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


@rapid.testing.virtual(strict=True)
async def test_a_clean_stop_finishes_slow_work(network):
    async def work(sender, user):
        return await asyncio.sleep(3, user)  # the longest call that a stop promises to finish

    with mock.patch("examples.web.greet", work):
        first, second, _ = await network.serve(3, create_app)
    requests = asyncio.create_task(ask_all(first))
    await asyncio.sleep(0.1)
    await network.stop(second)
    assert {response.status_code for response in await requests} == {200}
    assert str(second.endpoint) in {response.json()["owner"] for response in await requests}


@rapid.testing.virtual(strict=True)
async def test_the_singleton_of_the_guide_runs_once_and_moves(network):
    source, lines = (block.code for block in python(ROOT / "docs/guides/fastapi.md")[:2])
    running, names = [], {}
    exec(source.partition("logging.basicConfig")[0].replace("peers=c", "reports, peers=c") + lines, names)

    async def report(token):
        running.append(token)
        try:
            await asyncio.Event().wait()
        finally:
            running.remove(token)

    names["report"] = report
    servers = await network.serve(3, names["create_app"])
    for server in servers:
        await network.until(lambda: running, timeout=60)
        assert len(running) == 1
        await network.stop(server)
        await network.restart(server)
    assert {response.status_code for response in await ask_all(servers[0])} == {200}


@pytest.fixture
def environment(monkeypatch, tmp_path):
    for name in ("RAPID_LISTEN", "RAPID_ADVERTISE", "RAPID_SEEDS"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("RAPID_SEED_DIRECTORY", str(tmp_path))
    return monkeypatch


@pytest.mark.slow
async def test_workers_without_seeds_form_one_cluster(environment):
    async with AsyncExitStack() as stack:
        workers = await asyncio.gather(
            *(stack.enter_async_context(rapid.Cluster.from_environment()) for _ in range(3))
        )
        views = await asyncio.gather(*(worker.wait_for(3, timeout=60) for worker in workers))
    assert len({view.cluster_id for view in views}) == 1


@pytest.mark.parametrize("advertise", [None, "localhost:0"])
async def test_a_replica_on_all_interfaces_advertises_one_address(environment, advertise):
    environment.setenv("RAPID_SECRET", secrets.token_hex(32))
    async with rapid.Cluster.from_environment() as seed:
        environment.delenv("RAPID_SEED_DIRECTORY")
        environment.setenv("RAPID_LISTEN", "0.0.0.0:0")
        environment.setenv("RAPID_SEEDS", str(seed.endpoint))
        if advertise:
            environment.setenv("RAPID_ADVERTISE", advertise)
        async with rapid.Cluster.from_environment() as replica:
            assert replica.endpoint.host == ("localhost" if advertise else "127.0.0.1")
            assert seed.endpoint in replica.view
