"""Each server of the guides and examples stops under traffic without a failed request, and its members leave.

``tests/real/hosts/check_uwsgi.py`` does this for uWSGI, and ``make kubernetes`` for the programs of the pods.
"""

import asyncio
import itertools
import os
import shutil
import signal
import sys
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial

import httpx2
import pytest

import rapid
from examples.datastore.client import Client
from rapid.integrations.grpc_channel import FollowingChannel
from tests.repo.docs.blocks import python
from tests.repo.docs.page_runner import ENGINES
from tests.support import waiting
from tests.support.ports import free_port, free_ports
from tests.support.processes import ROOT, Programs

pytestmark = [pytest.mark.linux, pytest.mark.timeout(300)]
until = partial(waiting.until, within=90, every=0.05)

ANY = "127.0.0.1:0"
NGINX_PATH = f"{os.environ.get('PATH', '')}:/usr/sbin"
LAG = 0.2
"""Seconds by which a caller's view is behind, as on a busy host or during a reload of nginx."""
HELD = """
import asyncio, os, time

def wsgi(environ, start_response):
    os.write(1, b"<held>")
    while not os.path.exists("go"):
        time.sleep(0.02)
    start_response("200 OK", [])
    return [b""]

async def asgi(scope, receive, send):
    if (b"hold", b"yes") in scope.get("headers", ()):
        await asyncio.to_thread(wsgi, {}, lambda *_: None)
    await app(scope, receive, send)
"""
READY = """
join = post_worker_init

def post_worker_init(worker):
    join(worker)
    print("<ready>", flush=True)
"""
SOCKET_IO = """
served = app

async def app(scope, receive, send):
    if scope["type"] == "http":
        await sio.manager.start()  # as at the first client
        await sio.emit("news")
    await served(scope, receive, send)
"""
CHANNELS = """
from django.conf import settings
settings.configure(CHANNEL_LAYERS=CHANNEL_LAYERS)
from channels.layers import get_channel_layer
from channels.routing import ProtocolTypeRouter
from starlette.responses import Response

async def announce(scope, receive, send):
    layer = get_channel_layer()
    await layer.group_add("all", await layer.new_channel())
    await layer.group_send("all", {"type": "news"})
    await Response()(scope, receive, send)

app = ProtocolTypeRouter({"http": announce, "lifespan": get_channel_layer().lifespan})
"""


def quote(page, mark):
    (code,) = (block.code for block in python(ROOT / f"docs/guides/{page}.md") if mark in block.code)
    return code


class Stage:
    """Starts servers beside a member that observes them, and stops one of them."""

    def __init__(self, path, stack, ending):
        self.path, self.stack, self.ending = path, stack, ending
        self.programs, self.removals = Programs(path), []
        self.http = httpx2.AsyncClient(trust_env=False, verify=False, timeout=60, follow_redirects=True)
        stack.push_async_callback(self.http.aclose)
        stack.callback(self._kill)

    def _kill(self):
        for program in self.programs:
            with suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)
        self.programs.close()

    async def observe(self, name="", directory=None, **options):
        seeds = rapid.discovery.directory(self.path / directory) if directory else ()
        self.member = rapid.Cluster(ANY, seeds=seeds, cluster_name=name, **options)
        await self.stack.enter_async_context(self.member)
        self.member.subscribe(lambda change: self.removals.extend(getattr(change, "removed", ())))
        return self.member.endpoint

    def start(self, *arguments, **variables):
        places = {"PYTHONPATH": f"{ROOT}:{self.path}:{ENGINES}", "HOME": str(self.path), "PATH": NGINX_PATH}
        return self.programs.start(
            sys.executable, "-m", *arguments, env=os.environ | places | variables, process_group=0
        )

    def write(self, name, code):
        (self.path / name).write_text(code.replace("/run/shop", str(self.path / "members")))

    async def wait(self, condition):
        return await until(condition, self.programs.describe)

    async def wait_for_answer(self, method, url, status=200):
        async def answers():
            with suppress(httpx2.TransportError):
                return (await self.http.request(method, url)).status_code == status
            return False

        await self.wait(answers)

    async def stop(self, server, members=1):
        # a terminal signals the whole group
        (os.killpg if self.ending == signal.SIGINT else os.kill)(server.pid, self.ending)
        await asyncio.sleep(1)  # the held requests go on for this long
        (self.path / "go").touch()
        await server.status()
        await self.wait(lambda: len(self.removals) >= members)
        assert [removal.left for removal in self.removals] == [True] * members, server.log
        assert "Traceback" not in server.log

    @asynccontextmanager
    async def traffic(self, request):
        """Repeat a request on three tasks. Any exception fails the test."""
        count, is_over = 0, False

        async def repeat():
            nonlocal count
            while not is_over:
                await request()
                count += 1
                await asyncio.sleep(0.02)

        async with asyncio.TaskGroup() as tasks:
            for _ in range(3):
                tasks.create_task(repeat())
            await self.wait(lambda: count > 10)
            yield
            before = count
            await self.wait(lambda: count > before + 10)
            is_over = True

    async def stop_during_requests(self, server, method, url, members=1, status=200):
        held = []
        for number in range(1, members + 1):
            held.append(asyncio.create_task(self.http.request(method, url, headers={"hold": "yes"})))
            await self.wait(lambda number=number: server.output.count("<held>") >= number)
        await self.stop(server, members)
        assert [response.status_code for response in await asyncio.gather(*held)] == [status] * members


async def grpc_replicas(stage):
    seed = await stage.observe()
    _, server = (stage.start("examples.grpc_replicas", ANY, seed) for _ in range(2))
    await stage.wait(lambda: all("joined" in program.output for program in stage.programs))
    async with FollowingChannel(stage.member, "grpc") as channel:

        async def request():
            backend = channel.pick()
            await asyncio.sleep(LAG)
            await backend.unary_unary("/Greeter/Hello")(b"test", timeout=30)

        async with stage.traffic(request):
            await stage.stop(server)


async def stop_one_of_two(stage, key, request):
    """Send requests to the addresses under ``key`` in turn, and stop the last server."""

    def list_addresses():
        return [one.metadata[key] for one in stage.member.view.members if key in one.metadata]

    async def send():
        addresses = list_addresses()
        address = addresses[next(turns) % len(addresses)]
        await asyncio.sleep(LAG)
        (await request(address)).raise_for_status()

    turns = itertools.count()
    await stage.wait(lambda: len(list_addresses()) == 2 and all(one.output for one in stage.programs))
    async with stage.traffic(send):
        await stage.stop(stage.programs[-1])


async def backend(stage):
    seed = await stage.observe()
    for port in free_ports(2):
        stage.start("examples.service_discovery.backend", ANY, f"127.0.0.1:{port}", seed)
    await stop_one_of_two(stage, "http", lambda address: stage.http.get(f"http://{address}"))


async def cache(stage):
    seed, keys = await stage.observe(), itertools.count()
    for _ in range(2):
        stage.start("examples.cache", ANY, seed)
    await stop_one_of_two(stage, "url", lambda url: stage.http.put(f"{url}/{next(keys)}", content=b"value"))


async def balancer(stage):
    if not shutil.which("nginx", path=NGINX_PATH):
        pytest.skip("needs nginx")
    arrived = []

    async def respond(reader, writer):
        if b"hold" in await reader.readuntil(b"\r\n\r\n"):
            arrived.append(True)
            await stage.wait((stage.path / "go").exists)
        writer.write(b"HTTP/1.0 200 OK\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as slow:
        metadata = {"role": "backend", "http": f"127.0.0.1:{slow.sockets[0].getsockname()[1]}"}
        seed, address = await stage.observe(metadata=metadata), f"127.0.0.1:{free_port()}"
        server = stage.start("examples.service_discovery.balancer", address, seed, TMPDIR=str(stage.path))
        await stage.wait(lambda: list(stage.path.glob("*/nginx.pid")) and server.output)
        (pid_file,) = stage.path.glob("*/nginx.pid")
        stage.stack.callback(lambda: pid_file.exists() and os.kill(int(pid_file.read_text()), signal.SIGTERM))
        await stage.wait_for_answer("GET", f"http://{address}")
        held = asyncio.create_task(stage.http.get(f"http://{address}", headers={"hold": "yes"}))
        await stage.wait(lambda: arrived)
        await stage.stop(server, members=0)  # a client is in no view
        assert ((await held).status_code, pid_file.exists()) == (200, False)


async def datastore(stage):
    seed, addresses = await stage.observe(), [f"127.0.0.1:{port}" for port in free_ports(3)]
    servers = {at: stage.start("examples.datastore", ANY, at, ",".join(addresses), seed) for at in addresses}
    await stage.wait(lambda: stage.member.view.size == 4 and all(one.output for one in stage.programs))

    async def request():
        try:
            await asyncio.wait_for((client := Client(addresses)).transact({"key": "value"}), 30)
        finally:
            client.close()

    async with stage.traffic(request):
        await stage.stop(servers[stage.member.view.leader(role="store").metadata["data"]])


async def replicas(code, name, method, path, stage, status=200):
    """Stop one of two uvicorn servers, while the other forwards requests to it."""
    seed, keys = await stage.observe(name), itertools.count()
    stage.write("served.py", code + HELD)
    urls = [f"http://127.0.0.1:{port}{path}" for port in free_ports(2)]
    for url in urls:
        stage.start(
            "uvicorn",
            "served:asgi",
            "--port",
            httpx2.URL(url).port,
            RAPID_SEEDS=str(seed),
            RAPID_CLUSTER_NAME=name,
        )
    for url in urls:
        await stage.wait_for_answer(method, url.format(0), status)

    async def request():
        (await stage.http.request(method, urls[0].format(next(keys)))).raise_for_status()

    async with stage.traffic(request):
        await stage.stop_during_requests(stage.programs[1], method, urls[1].format(0), status=status)


async def workers(code, method, path, stage, count=2, name="shop", directory="members", status=200):
    await stage.observe(name, directory)
    stage.write("served.py", code + HELD)
    server = stage.start("uvicorn", "served:asgi", "--port", port := free_port(), "--workers", count)
    await stage.wait_for_answer(method, url := f"http://127.0.0.1:{port}{path}", status)
    await stage.wait(lambda: server.log.count("startup complete") == count == stage.member.view.size - 1)
    await stage.stop_during_requests(server, method, url, count, status)


async def gunicorn(hooks, stage, directory="members"):
    await stage.observe("shop", directory)
    stage.write("shop.py", quote("threads", "from flask"))
    stage.write("served.py", HELD)
    stage.write("gunicorn.conf.py", hooks + READY)
    address = f"127.0.0.1:{free_port()}"
    options = ("--workers", 2, "--timeout", 60, "--bind", address)
    server = stage.start("gunicorn", *options, "served:wsgi", RAPID_SEED_DIRECTORY=f"~/{directory}")
    await stage.wait(lambda: server.output.count("<ready>") == 2 and stage.member.view.size == 3)
    await stage.stop_during_requests(server, "GET", f"http://{address}", 2)


SERVERS = {
    "grpc": grpc_replicas,
    "backend": backend,
    "balancer": balancer,
    "cache": cache,
    "datastore": datastore,
    "fastapi": partial(replicas, quote("fastapi", "def ask_owner"), "web", "GET", "/users/{}"),
    "tenants": partial(replicas, quote("../tutorial", "add_middleware"), "tenants", "POST", "/tenants/{}"),
    "orders": partial(
        replicas,
        "from examples.sharded_orders import app",
        "orders",
        "POST",
        "/customers/{}/orders/tea",
        status=202,
    ),
    "chat": partial(
        workers,
        "from examples.chat import app",
        "GET",
        "/rooms/lobby",
        name="chat",
        directory=".cache/chat-members",
        status=404,  # from the room's owner, which serves only WebSockets
    ),
    "prices": partial(
        workers,
        quote("fastapi", "def forget") + "\napp = create_app(member, {})",
        "PUT",
        "/prices/tea?price=1",
    ),
    "socketio": partial(
        workers,
        quote("fastapi", "RapidManager") + SOCKET_IO,
        "GET",
        "/socket.io/?EIO=4&transport=polling",
        count=1,
    ),
    "channels": partial(workers, quote("fastapi", "CHANNEL_LAYERS") + CHANNELS, "GET", "/", count=1),
    "flask": partial(gunicorn, quote("threads", "from shop import cluster"), directory=".cache/shop-members"),
    "schedule": partial(gunicorn, quote("threads", "clear_sessions")),
    "locks": partial(gunicorn, quote("threads", "blocking.locks")),
}


@pytest.mark.slow
@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "Ctrl-C"])
@pytest.mark.parametrize("server", SERVERS)
async def test_a_server_stops_under_traffic_and_its_members_leave(server, ending, tmp_path):
    async with AsyncExitStack() as stack:
        await SERVERS[server](Stage(tmp_path, stack, ending))
