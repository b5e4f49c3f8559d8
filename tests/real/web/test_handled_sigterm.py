"""State reaches its heir before the kill, whichever server or program handles the SIGTERM."""

import asyncio
import sys
from functools import partial

import pytest

import rapid
from tests.support.ports import free_port

from .servers import Servers, listens, until

pytestmark = [pytest.mark.web, pytest.mark.linux, pytest.mark.slow]

SHARDS = 32
SERVICE = f"""
import asyncio, socket
from contextlib import ExitStack, asynccontextmanager

import rapid

stack = ExitStack()


def options():
    return {{"seeds": rapid.discovery.directory("~/members"), "cluster_name": "shop"}}


def join(*_):
    cluster = stack.enter_context(rapid.blocking.Cluster("127.0.0.1:0", **options()))
    hooks = {{"save": lambda shard: b"full", "restore": lambda shard, state: None}}
    wait = lambda shard, token, stop: stop.wait()
    stack.enter_context(rapid.blocking.shards(cluster, {SHARDS}, wait, name="carts", **hooks))


async def run(shard, token):
    await asyncio.Future()


async def save(shard):
    return b"full"


async def restore(shard, state):
    pass


@asynccontextmanager
async def member():
    async with (
        rapid.Cluster("127.0.0.1:0", **options()) as cluster,
        rapid.shards(cluster, {SHARDS}, run, name="carts", save=save, restore=restore),
    ):
        yield


def wsgi(environ, start_response):
    start_response("200 OK", [])
    yield b"open"
    silent, _ = socket.socketpair()
    silent.recv(1)  # gunicorn's SIGTERM does not interrupt this, so no handler in Python runs


async def stream(scope, receive, send):
    await send({{"type": "http.response.start", "status": 200, "headers": []}})
    await send({{"type": "http.response.body", "body": b"open", "more_body": True}})
    await asyncio.Future()


async def asgi(scope, receive, send):
    if scope["type"] != "lifespan":
        return await stream(scope, receive, send)
    await receive()
    async with member():
        await send({{"type": "lifespan.startup.complete"}})
        await receive()
    await send({{"type": "lifespan.shutdown.complete"}})


async def uvicorn_inside(port):
    import uvicorn

    async with member():
        await uvicorn.Server(uvicorn.Config(stream, port=port, lifespan="off")).serve()


async def create_aiohttp():
    from aiohttp import web

    async def live(app):
        async with member():
            yield

    async def respond(request):
        await web.StreamResponse().prepare(request)
        await asyncio.Future()

    app = web.Application()
    app.cleanup_ctx.append(live)
    app.router.add_get("/", respond)
    return app
"""
GUNICORN = "-m gunicorn --bind=127.0.0.1:{port} "
SERVERS = {
    "uvicorn inside the block": ["-c", "import asyncio, shop; asyncio.run(shop.uvicorn_inside({port}))"],
    "aiohttp": [
        "-c",
        "import shop, aiohttp.web as w; w.run_app(shop.create_aiohttp(), host='127.0.0.1', port={port})",
    ],
    "granian asgi": "-m granian --interface=asgi --port={port} shop:asgi",
    "granian wsgi": "-m granian --interface=wsgi --port={port} joined:wsgi",
    "gunicorn aiohttp": GUNICORN + "-k aiohttp.GunicornWebWorker shop:create_aiohttp",
    "gunicorn import": GUNICORN + "joined:wsgi",
    **{
        f"gunicorn {worker} {hook}": GUNICORN + f"-k {worker} -c {hook}.py shop:{app}"
        for worker, app in [
            ("sync", "wsgi"),
            ("gthread", "wsgi"),
            ("gevent", "wsgi"),
            ("asgi", "stream"),
            ("uvicorn_worker.UvicornWorker", "stream"),
        ]
        for hook in ("post_fork", "post_worker_init")
    },
}


async def stop_during_a_stream(folder, command, *, terminates=True):
    (folder / "shop.py").write_text(SERVICE)
    (folder / "joined.py").write_text("from shop import join, wsgi\njoin()")
    for hook in ("post_fork", "post_worker_init"):
        parameters = "server, worker" if hook == "post_fork" else "worker"
        (folder / f"{hook}.py").write_text(f"def {hook}({parameters}):\n    import shop\n    shop.join()")
    received, port = {}, free_port()
    arguments = [
        part.format(port=port) for part in (command.split() if isinstance(command, str) else command)
    ]

    async def run(shard, token):
        await asyncio.Future()

    async def save(shard):
        return b""

    async def restore(shard, state):
        received[shard] = state

    seeds = rapid.discovery.directory(folder / "members")
    async with (
        rapid.Cluster("127.0.0.1:0", seeds=seeds, cluster_name="shop") as heir,
        rapid.shards(heir, SHARDS, run, name="carts", save=save, restore=restore) as carts,
    ):
        await until(lambda: len(carts.running) == SHARDS, "the first owner")
        with Servers(folder) as servers:
            server = servers.start(sys.executable, *arguments)
            await until(lambda: len(carts.running) < SHARDS, "the server's shards")
            moving = [shard for shard in range(SHARDS) if carts.owner(shard) != heir.me]
            await until(partial(listens, port), "the port")
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"GET / HTTP/1.1\r\nHost: shop\r\n\r\n")
            assert b"200" in await asyncio.wait_for(reader.readline(), 60)
            if terminates:
                server.terminate()
            await until(lambda: all(received[shard] == b"full" for shard in moving), "the state", within=20)
            writer.close()


@pytest.mark.parametrize("name", SERVERS)
async def test_state_is_handed_off_behind_an_open_stream(name, tmp_path):
    await stop_during_a_stream(tmp_path, SERVERS[name])


@pytest.mark.parametrize("name", ["gunicorn gevent post_fork", "gunicorn gthread post_worker_init"])
async def test_a_worker_that_ends_without_a_signal_hands_off_too(name, tmp_path):
    await stop_during_a_stream(tmp_path, SERVERS[name] + " --max-requests=1", terminates=False)
