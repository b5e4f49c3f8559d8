"""The tutorial's service as four replicas behind nginx, and its client, through restarts and a freeze.

The browsers reach only nginx: they use a Unix socket, and follow no redirect.
"""

import asyncio
import os
import secrets
import signal
import sys
import time
from collections import defaultdict
from contextlib import AsyncExitStack, suppress
from functools import partial
from itertools import count

import httpx
import pytest
lazy from websockets.asyncio.client import unix_connect  # only the group `web` has it
lazy from websockets.exceptions import ConnectionClosed

import rapid
from tests.repo.docs.blocks import ROOT, python
from tests.repo.docs.programs import defined_by
from tests.support.ports import free_endpoints

from .servers import Servers, until

pytestmark = [pytest.mark.web, pytest.mark.linux]

GUNICORN = {
    "gunicorn-asgi": "gunicorn --bind={host}:{port} --worker-class=asgi",
    "gunicorn-uvicorn": "gunicorn --bind={host}:{port} --worker-class=uvicorn_worker.UvicornWorker",
}
SERVERS = GUNICORN | {
    "uvicorn": "uvicorn --host={host} --port={port} --timeout-graceful-shutdown=4 --no-access-log"
}
ENDLESS = """
import asyncio
from fastapi import WebSocket
from fastapi.responses import StreamingResponse

@app.websocket("/tenants/{tenant}/chat")
@app.websocket("/lobby/{tenant}")
async def chat(websocket: WebSocket, tenant: str):
    await websocket.accept()
    async for text in websocket.iter_text():
        await websocket.send_text(text)

@app.get("/tenants/{tenant}/events")
@app.get("/news/{tenant}")
async def events(tenant: str):
    async def produce():
        yield "data: hello\\n\\n"
        await asyncio.Future()

    return StreamingResponse(produce(), media_type="text/event-stream")
"""
KILL_AFTER = 10
TENANTS = range(40)


class Site:
    def __init__(self, servers, command):
        self.servers, self.command, self.replicas, self.stopping = servers, command, {}, None
        self.members, self.addresses, self.secret = (
            free_endpoints(4),
            free_endpoints(4),
            secrets.token_hex(32),
        )
        self.front, self.answers, self.is_loaded = str(servers.path / "front"), defaultdict(list), True
        transport = httpx.AsyncHTTPTransport(uds=self.front, limits=httpx.Limits(max_connections=None))
        self.browser = httpx.AsyncClient(transport=transport, base_url="http://shop", timeout=60)

    def start(self, at):
        host, port = self.addresses[at].split(":")
        variables = (
            f"RAPID_LISTEN={self.members[at]}",
            f"RAPID_SEEDS={','.join(self.members[:3])}",
            f"RAPID_SECRET={self.secret}",
            f"RAPID_METADATA=url=http://{host}:{port}",
        )
        command = self.command.format(host=host, port=port).split()
        self.replicas[at] = self.servers.start(
            "env", *variables, sys.executable, "-m", *command, "service:app"
        )

    async def is_ready(self, at):
        with suppress(httpx.TransportError):
            async with httpx.AsyncClient(trust_env=False, verify=False) as prober:
                return (await prober.get(f"http://{self.addresses[at]}/cluster/readyz")).is_success

    async def stop(self, at):
        began, self.stopping = time.monotonic(), at
        self.replicas[at].terminate()
        await until(lambda: self.replicas[at].poll() is not None, "the end, before a kill", within=KILL_AFTER)
        print(f"replica {at} stopped in {time.monotonic() - began:.1f} s")
        self.stopping = None

    async def open_chat(self, stack, path):
        chat = await stack.enter_async_context(unix_connect(self.front, f"ws://shop{path}"))
        with suppress(ConnectionClosed):
            await chat.send("hello")
            assert await chat.recv() == "hello"
        assert chat.close_code in (None, 1012)  # its shard may still move to the replica that has just joined
        return chat.close_code is None

    async def open_connections(self, stack, at):
        """Leave each kind of connection open on every replica, with and without a shard."""
        for tenant in TENANTS[:8]:
            for path in (f"/tenants/{tenant}/chat", f"/lobby/{tenant}"):
                await until(partial(self.open_chat, stack, path), "a chat")
            for path in (f"/tenants/{tenant}/events", f"/news/{tenant}"):
                stream = self.browser.stream("GET", path, headers={"Accept": "text/event-stream"})
                assert (await stack.enter_async_context(stream)).status_code == 200
        _, silent = await asyncio.open_connection(*self.addresses[at].split(":"))
        stack.callback(silent.close)

    async def add(self, post, tenant):
        self.answers[tenant].append((await post(f"/tenants/{tenant}")).raise_for_status().json())

    async def load(self, post):
        dropped = [None]
        for turn in count():
            if not self.is_loaded:
                return
            try:
                await self.add(post, turn % len(TENANTS))
            except (httpx.ReadError, httpx.RemoteProtocolError, httpx.HTTPStatusError) as error:
                # A server that closes its port drops a request that it has not yet read, at most one of
                # each sender. The answers show that it was not counted.
                is_drop = not isinstance(error, httpx.HTTPStatusError) or error.response.status_code == 502
                if not is_drop or self.stopping in dropped:
                    raise
                dropped.append(self.stopping)
                print("a closing port has dropped a request")
            await asyncio.sleep(0.05)


@pytest.fixture(params=["uvicorn", *(pytest.param(name, marks=pytest.mark.verify) for name in GUNICORN)])
async def site(request, tmp_path):
    (tmp_path / "service.py").write_text(python(ROOT / "docs/tutorial.md")[1].code + ENDLESS)
    with Servers(tmp_path) as servers:
        site = Site(servers, SERVERS[request.param])
        servers.nginx("unix:front", site.addresses)
        for at in range(4):
            site.start(at)
        for at in range(4):
            await until(lambda at=at: site.is_ready(at), "a replica")
        tls, client = rapid.TLS.from_secret(site.secret), defined_by("tutorial.md", "def connect")
        async with (
            site.browser,
            rapid.Cluster("127.0.0.1:0", seeds=site.members[:3], client=True, tls=tls) as cluster,
            cluster.pool(client["connect"]) as pool,
        ):
            site.post = lambda path: client["post"](pool, path)
            await asyncio.gather(*(site.add(site.browser.post, tenant) for tenant in TENANTS))
            yield site


async def test_a_rolling_restart_loses_no_count_and_needs_no_kill(site):
    async with asyncio.TaskGroup() as loads:
        for post in (site.browser.post, site.browser.post, site.post):
            loads.create_task(site.load(post))
        for at in range(4):
            async with AsyncExitStack() as stack:
                await site.open_connections(stack, at)
                await site.stop(at)
            site.start(at)
            await until(lambda at=at: site.is_ready(at), "the replica")
        site.is_loaded = False
    await asyncio.gather(*(site.add(site.browser.post, tenant) for tenant in TENANTS))
    print(sum(map(len, site.answers.values())), "requests were counted")
    for answers in site.answers.values():  # a lost count repeats an answer, and a doubled one skips one
        assert sorted(answers) == list(range(1, len(answers) + 1))


async def test_no_request_through_the_pool_waits_long_for_a_frozen_replica(site):
    async def ask(turn):
        await asyncio.sleep(turn / 10)
        began = time.monotonic()
        try:
            outcome = (await site.post(f"/tenants/{turn % len(TENANTS)}")).status_code
        except httpx.TransportError:
            outcome = "error"
        return time.monotonic() - began, outcome

    os.killpg(site.replicas[3].pid, signal.SIGSTOP)
    seconds, outcomes = zip(*await asyncio.gather(*map(ask, range(140))), strict=True)
    print(f"the longest request took {max(seconds):.1f} s")
    assert "error" in outcomes
    assert set(outcomes[-20:]) == {200}
    assert max(seconds) <= 11
