"""What the recipes define for web servers and workers does what the page says."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path
from queue import SimpleQueue
from types import SimpleNamespace

import httpx2
import pytest
from fastapi.testclient import TestClient

import rapid
import rapid.testing
from rapid import blocking
from tests.support.waiting import wait_until

from .blocks import ROOT, python
from .page_runner import ENGINES
from .programs import defined_by

LOCAL = rapid.Settings.local()
PROGRAMS = {
    "web": "def ask_owner",
    "shop": "from flask",
    "hooks": "from shop import cluster",
    "tasks": "from celery",
    "drain": "def take_jobs",
}
"""The modules of the guides that are tested here, each with what only its code has."""


@pytest.fixture(autouse=True)
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """The programs can be imported, and are forgotten at the end."""
    pages = ("applications.md", "fastapi.md", "threads.md")
    blocks = [block for page in pages for block in python(ROOT / "docs/guides" / page)]
    for name, mark in PROGRAMS.items():
        (code,) = (block.code for block in blocks if mark in block.code)
        (tmp_path / f"{name}.py").write_text(code, encoding="utf-8")
    monkeypatch.setattr(sys, "path", [str(tmp_path), *sys.path, str(ENGINES)])
    yield
    for name in PROGRAMS:
        sys.modules.pop(name, None)


@pytest.fixture
def agent(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Iterator[blocking.Cluster]:
    """The seed of the workers."""
    # the programs have the default settings, and leases must be equal
    settings = rapid.Settings.local(lease=rapid.Settings().lease)
    name = getattr(request, "param", "")
    with blocking.Cluster("127.0.0.1:0", settings=settings, cluster_name=name) as cluster:
        monkeypatch.setenv("RAPID_SEEDS", str(cluster.endpoint))
        monkeypatch.setenv("RAPID_CLUSTER_NAME", name)
        if name == "shop":  # workers beside agents
            monkeypatch.setenv("RAPID_VOTES", "no")
        yield cluster


@pytest.mark.parametrize("agent", ["web"], indirect=True)
def test_the_fastapi_service_finds_the_owner_of_a_user(agent: blocking.Cluster) -> None:
    with TestClient(import_module("web").app) as client:
        status = client.get("/cluster/readyz").json()
        found = [client.get(f"/users/{user}").json() for user in range(20)]
        metrics = client.get("/metrics").text
    assert status["size"] == 2
    # the agent is in the ring, but takes no calls
    assert found == [{"owner": status["endpoint"], "greeting": f"Hello, {user}"} for user in range(20)]
    assert "rapid_cluster_size 2.0" in metrics


@pytest.mark.parametrize("agent", ["orders"], indirect=True)
def test_the_fastapi_consumers_run_all_shards_beside_an_agent(agent: blocking.Cluster) -> None:
    with TestClient(import_module("examples.sharded_orders").app) as client:
        found = wait_until(lambda: (shards := client.get("/shards").json())["running"] and shards, every=0.1)
        assert client.get("/cluster/readyz").json()["size"] == 2
    assert len(found["owners"]) == 12
    assert set(found["owners"].values()) == {found["me"]}
    assert set(found["running"]) == set(found["owners"])


@pytest.mark.parametrize("agent", ["shop"], indirect=True)
def test_a_worker_of_gunicorn_joins_and_leaves(agent: blocking.Cluster) -> None:
    hooks, shop = import_module("hooks"), import_module("shop")
    hooks.post_worker_init(SimpleNamespace())
    assert agent.wait_for(size=2, timeout=10.0).size == 2
    assert shop.find("ann") == {"owner": str(shop.cluster.endpoint), "is_me": True}
    hooks.worker_exit(None, SimpleNamespace())
    agent.wait_for(predicate=lambda view: view.size == 1, timeout=10.0)


@pytest.mark.parametrize("agent", ["shop"], indirect=True)
def test_a_process_of_celery_joins_and_leaves(agent: blocking.Cluster) -> None:
    tasks = import_module("tasks")
    tasks.join(sender=None)
    assert str(agent.endpoint) in tasks.members()
    assert len(tasks.members()) == 2
    tasks.leave(sender=None)
    agent.wait_for(predicate=lambda view: view.size == 1, timeout=10.0)


def test_a_member_that_is_stopped_finishes_its_jobs_before_it_leaves(
    agent: blocking.Cluster, tmp_path: Path
) -> None:
    changes = agent.changes(timeout=20.0)
    command = [sys.executable, str(tmp_path / "drain.py"), "127.0.0.1:0", str(agent.endpoint)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as member:
        assert member.stdout is not None
        assert member.stdout.readline() == "job 0\n"
        member.terminate()
        printed = member.stdout.read().splitlines()
    assert member.returncode == 0
    _, joined, updated, left = (next(changes) for _ in range(4))
    assert isinstance(joined, rapid.ViewChange)
    assert isinstance(updated, rapid.ViewChange)
    assert isinstance(left, rapid.ViewChange)
    assert [one.metadata for one in updated.updated] == [{}]
    assert [one.left for one in left.removed] == [True]
    assert printed[-2:] == [f"draining since view {updated.view.version}", "all jobs are done"]


def test_the_draining_program_ends_at_a_sigterm_during_its_join(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent_seed:
        silent_seed.settimeout(40)
        variables = {
            "RAPID_LISTEN": "127.0.0.1:0",
            "RAPID_SEEDS": f"127.0.0.1:{silent_seed.getsockname()[1]}",
        }
        command = [sys.executable, tmp_path / "drain.py"]
        with subprocess.Popen(command, env=os.environ | variables) as member, silent_seed.accept()[0]:
            member.terminate()
            assert member.wait(50) == -signal.SIGTERM  # and not by the join's timeout


@rapid.testing.virtual
async def test_the_draining_program_finishes_each_job_in_a_rollout(
    network: rapid.testing.VirtualNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    printed: list[tuple[float, str]] = []
    program = defined_by(
        "applications.md", "def take_jobs", print=lambda text, *_, **__: printed.append((network.now, text))
    )
    observer = await network.add()
    monkeypatch.setenv("RAPID_SEEDS", str(observer.endpoint))

    async def start(address: str) -> None:
        monkeypatch.setenv("RAPID_LISTEN", address)
        await program["main"]()

    for worker in [network.launch(start) for _ in range(3)]:
        await asyncio.sleep(5)
        printed.clear()
        stop = await network.stop(worker)
        (began, first), (ended, second) = (line for line in printed if line[1] != "job")
        assert (first, second) == ("draining since view", "all jobs are done")
        assert 0 < ended - began <= 1
        assert worker.endpoint not in observer.view
        assert not stop.killed
        stop.end()
    assert "failed=" not in network.timeline()


@rapid.testing.virtual
async def test_no_stale_price_outlives_a_partition(network: rapid.testing.VirtualNetwork) -> None:
    create_app, database = defined_by("fastapi.md", "def forget")["create_app"], {"tea": 3}
    servers = await network.serve(3, lambda member: create_app(member, database))
    a, _, c = (httpx2.AsyncClient(transport=httpx2.ASGITransport(s), base_url="http://shop") for s in servers)
    assert (await c.get("/prices/tea")).json() == 3

    network.partition(servers[2])
    await a.put("/prices/tea?price=4")
    await asyncio.sleep(15)
    assert (await c.get("/prices/tea")).json() == 4


@rapid.testing.virtual(patch_time=True)
async def test_a_price_expires_if_nobody_has_published_its_change(
    network: rapid.testing.VirtualNetwork,
) -> None:
    create_app, database = defined_by("fastapi.md", "def forget")["create_app"], {"tea": 3}
    (server,) = await network.serve(1, lambda member: create_app(member, database))
    client = httpx2.AsyncClient(transport=httpx2.ASGITransport(server), base_url="http://shop")
    for price in (3, 3, 4):
        assert (await client.get("/prices/tea")).json() == price
        database["tea"] = 4
        await asyncio.sleep(40)


async def test_the_probes_answer_before_the_member_has_started() -> None:
    transport = httpx2.ASGITransport(defined_by("applications.md", "Health(cluster)")["probes"])
    async with httpx2.AsyncClient(transport=transport, base_url="http://here") as client:
        assert (await client.get("/livez")).json()["state"] == "joining"
        assert (await client.get("/readyz")).status_code == 503


def test_the_consumers_on_threads_handle_each_shard() -> None:
    consume = defined_by("threads.md", "blocking.shards")["consume"]
    handled: SimpleQueue[str] = SimpleQueue()
    with ThreadPoolExecutor(1) as threads, blocking.Cluster("127.0.0.1:0", settings=LOCAL) as cluster:
        consuming = threads.submit(consume, cluster, ["x", "y"], handled.put)
        waiting = {"x", "y"}
        while waiting:
            waiting.discard(handled.get(timeout=40))
        cluster.leave()
        consuming.result(timeout=40)
