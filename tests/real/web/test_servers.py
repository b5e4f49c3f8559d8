"""A WebSocket ends alike on its owner and through another replica, under each ASGI server."""

import asyncio
import sys
from contextlib import suppress
from itertools import count

import pytest

from tests.support.ports import free_port

from .servers import Servers, listens, until

pytestmark = pytest.mark.web

APP = """
import os
from fastapi import FastAPI, WebSocket
import rapid
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import lifespan

seeds = rapid.discovery.directory("~/members")
app = FastAPI(lifespan=lifespan(lambda: rapid.Cluster("127.0.0.1:0", seeds=seeds)))
app.add_middleware(ShardMiddleware, name="http", key="/rooms/{room}")

@app.websocket("/rooms/{room}/{how}")
async def room(client: WebSocket, how: str):
    if how == "refuse":
        return await client.close(1008)
    assert how != "fail-early"
    await client.accept()
    await client.send_text(str(os.getpgid(0)))
    await client.receive_text()
    assert how != "fail"
    if how == "close":
        await client.close(4001)
"""
COMMANDS = {
    "uvicorn": ("uvicorn", "--log-level", "critical"),
    "granian": ("granian", "--interface", "asgi", "--no-log"),
    "daphne": ("daphne", "--verbosity", 0),
}


def connect(port, room, how):
    from websockets.asyncio.client import connect

    return connect(f"ws://127.0.0.1:{port}/rooms/{room}/{how}", proxy=None, open_timeout=60)


async def outcome(port, room, how):
    """Return the status of the handshake, or the close code."""
    from websockets.exceptions import InvalidStatus

    try:
        async with connect(port, room, how) as client:
            await client.recv()
            await client.send("go on")
            await client.wait_closed()
            return client.close_code
    except InvalidStatus as refusal:
        return refusal.response.status_code


async def find_room(port, server):
    from websockets.exceptions import WebSocketException

    for room in count():
        with suppress(WebSocketException):  # the shards are still starting or moving
            async with connect(port, room, "close") as client:
                if int(await client.recv()) == server.pid:
                    return room
    return None


@pytest.mark.parametrize("server", COMMANDS)
async def test_a_websocket_ends_alike_on_its_owner_and_forwarded(server, tmp_path):
    (tmp_path / "rooms.py").write_text(APP)
    with Servers(tmp_path) as servers:

        async def start():
            process = servers.start(
                sys.executable, "-m", *COMMANDS[server], "--port", port := free_port(), "rooms:app"
            )
            await until(lambda: listens(port), "the server")
            return port, process, await find_room(port, process)

        entry, first, _ = await start()
        owner, second, room = await start()
        for how, expected in {
            "refuse": 403,
            "close": 4001,
            "fail": 1011,
            "fail-early": None,
            "return": 1000,
        }.items():
            # often, because the race that once ended granian is rare
            seen = {
                await outcome(port, room, how) for port in (entry, owner) * (15 if how == "refuse" else 1)
            }
            assert len(seen) == 1, how
            # daphne sends no standard code but 1000
            assert expected is None or seen == {4011 if (server, expected) == ("daphne", 1011) else expected}

        async with connect(entry, room, "close") as client:
            assert int(await client.recv()) == second.pid
            await asyncio.to_thread(servers.kill, second)
            await client.wait_closed()
        assert client.close_code == (4012 if server == "daphne" else 1012)
        assert first.poll() is None
