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
    # by default it closes an idle connection after 2 s, just as httpx may reuse it
    "gunicorn-asgi": "gunicorn --bind={host}:{port} --keep-alive=30 --worker-class=asgi",
    "gunicorn-uvicorn": "gunicorn --bind={host}:{port} --worker-class=uvicorn_worker.UvicornWorker",
}
SERVERS = GUNICORN | {"uvicorn": "uvicorn --host={host} --port={port} --no-access-log"}
ENDLESS = """
import asyncio, os, pathlib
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

@app.get("/slow/{seconds}")
async def slow(seconds: int):
    pathlib.Path(f"{seconds} s at {os.environ['RAPID_LISTEN']}").touch()

    async def produce():
        yield "data: hello\\n\\n"
        await asyncio.sleep(seconds)
        yield "data: done\\n\\n"

    return StreamingResponse(produce(), media_type="text/event-stream")
"""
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

    async def stop(self, *stopping, kill_after):
        """Stop replicas that have a stream open, as a supervisor does, and check their requests of 8 s."""
        streams = await self.begin_requests(stopping, 3600)
        requests = await self.begin_requests(stopping, 8)
        self.stopping = stopping
        for pause in (1, kill_after - 1):  # stop scripts repeat the signal
            for at in stopping:
                self.replicas[at].terminate()
            await asyncio.sleep(pause)
        for at in stopping:
            self.servers.kill(self.replicas[at])
        self.stopping = None
        for stream in streams:
            stream.cancel()
        await asyncio.gather(*streams, return_exceptions=True)
        responses = await asyncio.gather(*requests, return_exceptions=kill_after < 30)
        if kill_after == 30:
            assert all(response.text.endswith("done\n\n") for response in responses)

    async def begin_requests(self, replicas, seconds):
        """Send slow requests without a key through nginx, until each of these replicas is serving one."""
        marks = [self.servers.path / f"{seconds} s at {self.members[at]}" for at in replicas]
        for mark in marks:
            mark.unlink(missing_ok=True)
        requests = []

        def send_another():
            requests.append(asyncio.create_task(self.browser.get(f"/slow/{seconds}")))
            return all(mark.exists() for mark in marks)

        await until(send_another, "a slow request on each replica", every=0.03)
        return requests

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
        dropped = []
        for turn in count():
            if not self.is_loaded:
                return
            try:
                await self.add(post, turn % len(TENANTS))
            except (httpx.ReadError, httpx.RemoteProtocolError, httpx.HTTPStatusError) as error:
                # A server that closes its port drops a request that it has not yet read, at most one of
                # each sender. The answers show that it was not counted.
                is_drop = not isinstance(error, httpx.HTTPStatusError) or error.response.status_code == 502
                if not is_drop or not self.stopping or dropped.count(self.stopping) == len(self.stopping):
                    raise
                dropped.append(self.stopping)
                print("a closing port has dropped a request")
            await asyncio.sleep(0.05)


def write_service(path):
    (path / "service.py").write_text(python(ROOT / "docs/tutorial.md")[1].code + ENDLESS)


@pytest.fixture(
    params=["uvicorn", "gunicorn-uvicorn", pytest.param("gunicorn-asgi", marks=pytest.mark.verify)]
)
async def site(request, tmp_path):
    write_service(tmp_path)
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


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kill_after", "turns"), [(10, [(0,), (1,), (2,), (3,)]), (30, [(0, 3)])], ids=["in-turn", "half-at-once"]
)
async def test_a_supervisor_that_kills_costs_no_count_and_after_30_s_no_request(site, kill_after, turns):
    async with asyncio.TaskGroup() as loads:
        for post in (site.browser.post, site.browser.post, site.post):
            loads.create_task(site.load(post))
        for stopping in turns:
            async with AsyncExitStack() as stack:
                await site.open_connections(stack, stopping[0])
                await site.stop(*stopping, kill_after=kill_after)
            for at in stopping:
                site.start(at)
                await until(partial(site.is_ready, at), "the replica")
        site.is_loaded = False
    await asyncio.gather(*(site.add(site.browser.post, tenant) for tenant in TENANTS))
    print(sum(map(len, site.answers.values())), "requests were counted")
    for answers in site.answers.values():  # a lost count repeats an answer, and a doubled one skips one
        assert sorted(answers) == list(range(1, len(answers) + 1))


@pytest.mark.slow
@pytest.mark.parametrize("server", GUNICORN)
async def test_a_worker_that_gunicorn_recycles_hands_off_despite_an_open_stream(server, tmp_path):
    """No signal tells this worker to stop, and gunicorn aborts it once its heartbeat is overdue."""
    write_service(tmp_path)
    with Servers(tmp_path) as servers:
        site = Site(servers, SERVERS["uvicorn"])
        site.start(0)
        site.command = f"{SERVERS[server]} --max-requests=200"
        site.start(1)
        for at in range(2):
            await until(partial(site.is_ready, at), "a replica")
        async with (
            httpx.AsyncClient(base_url=f"http://{site.addresses[0]}", trust_env=False, timeout=60) as staying,
            httpx.AsyncClient(base_url=f"http://{site.addresses[1]}", trust_env=False, timeout=60) as ending,
            ending.stream("GET", "/news/all"),
        ):
            await asyncio.gather(*(site.add(staying.post, tenant) for tenant in TENANTS))
            with suppress(httpx.TransportError):
                for _ in range(200):
                    await ending.get("/cluster/livez", timeout=2)
            await asyncio.sleep(12)
            servers.kill(site.replicas[1])
            await asyncio.gather(*(site.add(staying.post, tenant) for tenant in TENANTS))
    assert list(site.answers.values()) == [[1, 2]] * len(TENANTS)


async def test_no_request_through_the_pool_waits_long_for_a_frozen_replica(site):
    async def ask(turn):
        await asyncio.sleep(turn / 10)
        began = time.monotonic()
        try:
            outcome = (await site.post(f"/tenants/{turn % len(TENANTS)}")).status_code
        except httpx.TransportError, ConnectionError:
            outcome = "error"
        return time.monotonic() - began, outcome

    os.killpg(site.replicas[3].pid, signal.SIGSTOP)
    seconds, outcomes = zip(*await asyncio.gather(*map(ask, range(140))), strict=True)
    print(f"the longest request took {max(seconds):.1f} s")
    assert "error" in outcomes
    assert set(outcomes[-20:]) == {200}
    assert max(seconds) <= 11
