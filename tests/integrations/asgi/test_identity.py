"""Two applications in one directory never serve each other's requests; two versions of one do."""

import asyncio

import pytest
from fastapi import APIRouter, FastAPI

import rapid
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import lifespan
from rapid.testing import virtual

from .test_asgi import Connection


async def start(network, directory, module, paths, cluster_name="", **options):
    """Start an application with these routes, and return its lifespan and its first message."""
    seeds = rapid.discovery.directory(directory)
    cluster = rapid.Cluster(network.address(), seeds=seeds, cluster_name=cluster_name)
    app, router = FastAPI(lifespan=lifespan(lambda: cluster)), APIRouter()
    app.add_middleware(ShardMiddleware, key="/rooms/{room}", **{"name": "http", **options})

    async def endpoint(): ...

    endpoint.__module__ = module
    for path in ("/health", *paths):
        router.get(path)(endpoint)
    app.include_router(router)
    life = Connection(app, {"type": "lifespan", "state": {}}, "lifespan.startup")
    return life, await life.next()


async def stop(life):
    life.inbox.put_nowait({"type": "lifespan.shutdown"})
    await life.task


@virtual
async def test_another_application_is_refused_and_another_version_is_not(network, tmp_path, caplog):
    first, _ = await start(network, tmp_path, "chat.main", ["/rooms/{room}", "/rooms/{room}/old"])
    for module, paths in [("admin", ["/rooms/{room}"]), ("chat.main", ["/rooms/{room}/secrets"])]:
        life, answer = await start(network, tmp_path, module, paths)
        assert answer["type"] == "lifespan.startup.failed"
        with pytest.raises(rapid.SettingsError, match=f"another application .* {tmp_path}"):
            await life.task
    await asyncio.sleep(10)
    assert "quorum lost" not in caplog.text
    for module, paths, options in [
        ("chat.rooms", ["/rooms/{name}", "/rooms/{name}/new"], {}),
        ("renamed", ["/rooms/{room}/v2"], {"application": "chat"}),
        ("admin", ["/rooms/{room}"], {"cluster_name": "admin"}),
        ("admin", ["/rooms/{room}"], {"name": "admin"}),
    ]:
        life, answer = await start(network, tmp_path, module, paths, **options)
        assert answer["type"] == "lifespan.startup.complete"
        await stop(life)
    await stop(first)

    second, _ = await start(network, tmp_path, "admin", ["/rooms/{room}"], application="admin")
    life, _ = await start(network, tmp_path, "admin", ["/rooms/{room}"], application="chat")
    with pytest.raises(rapid.SettingsError, match="another application"):
        await life.task
    await stop(second)
