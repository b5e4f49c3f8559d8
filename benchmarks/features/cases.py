"""The cases, of which this program runs one. It uses only the public API, so another checkout can run it.

All members are in this process, so a cost covers both ends. A case is written once for asyncio and threads:
with ``rapid.blocking`` nothing in it suspends, so it runs without an event loop.
"""

import asyncio
import inspect
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from importlib.util import find_spec
from itertools import count
from typing import Any, cast

import rapid
from rapid import blocking

LOCAL = "127.0.0.1:0"
WINDOW = 0.3
"""The CPU seconds for which an operation is repeated."""
BURST = 500
TOKEN = os.urandom(16).hex()

type Case = Callable[[Scene, int], Coroutine[Any, Any, None]]
CASES: dict[str, tuple[Case, int, str, tuple[str, ...]]] = {}


def case(usual: int, unit: str, *interfaces: str) -> Callable[[Case], None]:
    """Register a case with its usual size. By default it runs through asyncio and through threads."""
    return lambda run: CASES.update({run.__name__: (run, usual, unit, interfaces or ("async", "blocking"))})


def is_installed(interface: str) -> bool:
    return interface != "redis-py" or bool(find_spec("redis") and shutil.which("redis-server"))


async def finish(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


class Scene(AsyncExitStack):
    """The members and the stopwatch of one case."""

    def __init__(self, interface: str) -> None:
        super().__init__()
        self.interface, self.blocks = interface, interface == "blocking"
        self.api: Any = blocking if self.blocks else rapid
        self.results: dict[str, float] = {}
        self.began = time.process_time()

    async def enter(self, context: Any) -> Any:
        return self.enter_context(context) if self.blocks else await self.enter_async_context(context)

    async def start(self, size: int, **options: Any) -> list[Any]:
        first = await self.enter(self.api.Cluster(LOCAL, bootstrap_expect=1, **options))
        others = [self.api.Cluster(LOCAL, seeds=[first.endpoint], **options) for _ in range(size - 1)]
        members = [first, *[await self.enter(other) for other in others]]
        await self.until(lambda: all(len(member.view.members) == size for member in members))
        return members

    def adapt(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Return a callback of the kind that this interface takes."""

        async def awaited(*arguments: object) -> Any:
            return function(*arguments)

        return function if self.blocks else awaited

    async def until(self, condition: Callable[[], object], pause: float = 0.02) -> None:
        while not condition():
            await finish((time.sleep if self.blocks else asyncio.sleep)(pause))

    def lap(self, operation: str = "", times: float = 1) -> None:
        """Record the CPU time since the last lap, divided by ``times``."""
        before, self.began = self.began, time.process_time()
        if operation:
            self.results[operation] = (self.began - before) / times

    async def repeat(self, operation: str, function: Callable[[], object], times: int = 1) -> None:
        """Record the CPU time of a function that performs an operation so many times."""
        is_awaited = inspect.isawaitable(first := function())
        await finish(first)
        self.lap()
        done = 0
        while time.process_time() < self.began + WINDOW:
            for _ in range(batch := done // 4 + 1):  # reading the clock costs more than some operations
                result = function()
                if is_awaited:
                    await cast("Any", result)
            done += batch
        self.lap(operation, done * times)


def echo(*arguments: object) -> bytes:
    return next(one for one in arguments if isinstance(one, bytes))


@case(3, "members")
async def views(scene: Scene, size: int) -> None:
    first, *_ = members = await scene.start(size)
    scene.lap("start, each member", size)
    seen, numbers = set[tuple[int, int]](), count()
    for at, member in enumerate(members):
        member.subscribe(lambda _, at=at: seen.add((at, members[at].view.version)))

    async def update() -> None:
        await finish(first.update(metadata={"number": str(next(numbers))}))
        await scene.until(lambda: all((at, first.view.version) in seen for at in range(size)))

    await scene.repeat("update until all have the view, each member", update, size)
    view = first.view
    await scene.repeat("build a ring", lambda: rapid.HashRing(view.members))
    await scene.repeat("a key's owner", lambda: view.ring().owner("user:42"))


@case(2, "servers")
async def client(scene: Scene, size: int) -> None:
    first, *_ = await scene.start(size)
    await scene.enter(scene.api.messages(first, "echo", echo))
    scene.lap()
    member = await scene.enter(scene.api.Cluster(LOCAL, seeds=[first.endpoint], client=True))
    scene.lap("join as a client")
    peers = await scene.enter(scene.api.messages(member, "echo"))
    await scene.repeat("call a server", lambda: peers.call(first.endpoint, b"request"))
    pool = await scene.enter(member.pool(str))
    scene.lap("fill a pool")
    use = use_on_thread if isinstance(pool, rapid.blocking.Pool) else use_on_loop
    await scene.repeat("use in turn", lambda: use(pool))
    await scene.repeat("use by key", lambda: use(pool, "user:42"))


def use_on_thread(pool: Any, *key: str) -> None:
    with pool.use(*key):
        pass


async def use_on_loop(pool: Any, *key: str) -> None:
    async with pool.use(*key):
        pass


@case(2000, "keys")
async def ring_changes(scene: Scene, size: int) -> None:
    first, second, third = await scene.start(3)
    changes, advance = first.ring_changes(range(size)), next if scene.blocks else anext
    await finish(advance(changes))
    for name, cause in ("no key moves", lambda: second.update(metadata={"a": "b"})), ("a leave", third.leave):
        await finish(cause())
        scene.lap()
        await finish(advance(changes))
        scene.lap(name)


@case(1000, "bytes")
async def messages(scene: Scene, size: int) -> None:
    (here, there), payload, heard = await scene.start(2), bytes(size), list[None]()
    await scene.enter(scene.api.messages(there, "echo", echo))
    await scene.enter(scene.api.messages(there, "news", lambda *_: heard.append(None)))
    peers, news = [await scene.enter(scene.api.messages(here, name)) for name in ("echo", "news")]

    async def publish() -> None:
        for _ in range(BURST):
            news.publish(payload)
        await scene.until(lambda: len(heard) == BURST)
        heard.clear()

    await scene.repeat("call", lambda: peers.call(there.me, payload))
    await scene.repeat("gather", lambda: peers.gather(payload))
    await scene.repeat("publish and handle, in a burst", publish, BURST)


@case(100, "shards")
async def shards(scene: Scene, size: int) -> None:
    (here, there), restored = await scene.start(2), list[object]()
    handlers: dict[str, Callable[..., object]] = {
        "handle": echo,
        "save": lambda _: b"state",
        "restore": lambda _, state: restored.append(state),
    }
    options = {name: scene.adapt(handler) for name, handler in handlers.items()}
    job = await scene.enter(scene.api.singleton(there, name="", exclusive=True, handle=scene.adapt(echo)))
    await finish(job.call(b"", timeout=60))  # waits for the first lease
    job = await scene.enter(scene.api.singleton(here, name="", exclusive=True))
    await scene.repeat("call a singleton", lambda: job.call(b"request"))
    block = await scene.enter(scene.api.shards(here, size, name="", **options))
    await scene.until(lambda: len(restored) == size)
    scene.lap("start, each shard", size)
    other = await scene.enter(scene.api.shards(there, size, name="", **options))
    await scene.until(lambda: other.running and len(block.running) + len(other.running) == size)
    scene.lap("hand-off, each shard", len(other.running))
    assert None not in restored[size:], "a state was lost"
    shard = other.running[0]
    await scene.repeat("call a shard", lambda: block.call(shard, b"request"))


@case(5, "schedules")
async def schedules(scene: Scene, size: int) -> None:
    members, ticks = await scene.start(3), list[None]()
    job = scene.adapt(lambda tick, token: ticks.append(None))
    for member in members:
        for number in range(size):
            await scene.enter(scene.api.schedule(member, job, name=f"job-{number}", every=2))
    await scene.until(lambda: len(ticks) >= size, 0.2)
    ticks.clear()
    scene.lap()
    await scene.until(lambda: len(ticks) >= 2 * size, 0.2)
    scene.lap("a tick among three members", len(ticks))


@case(10, "held", "async", "blocking", "redis-py")
async def locks(scene: Scene, size: int) -> None:
    if scene.interface == "redis-py":
        async with scene:
            return await redis_lock(scene, size)
    members = await scene.start(2)
    both = [await scene.enter(scene.api.locks(member)) for member in members]
    server = members[0].view.leader(name="rapid.locks:")
    remote = both[server.endpoint == members[0].endpoint]
    for number in range(size):
        await scene.enter(remote.hold(str(number)))

    async def hold() -> None:
        if scene.blocks:
            with remote.hold("user:42"):
                return
        async with remote.hold("user:42"):
            return

    return await scene.repeat("acquire and release", hold)


async def redis_lock(scene: Scene, size: int) -> None:
    import redis

    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    server = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE)
    scene.push_async_callback(server.wait)
    scene.callback(server.kill)
    assert server.stdout is not None
    await server.stdout.readuntil(b"Ready to accept")
    client = redis.Redis("127.0.0.1", port)
    for number in range(size):
        client.lock(str(number)).acquire()

    def read_server_cpu() -> float:
        return float(sum(client.info("cpu")[key] for key in ("used_cpu_sys", "used_cpu_user")))

    scene.lap()
    before = read_server_cpu()
    for _ in range(BURST):
        with client.lock("user:42", timeout=10):
            pass
    scene.began -= read_server_cpu() - before
    scene.lap("acquire and release", BURST)


async def request(app: Any, path: str, **scope: object) -> None:
    """Make a GET request to an ASGI application."""
    inbox = asyncio.Queue[object]()
    inbox.put_nowait({"type": "http.request"})

    async def send(message: dict[str, object]) -> None:
        assert message.get("status", 200) == 200, message

    scope |= {"type": "http", "method": "GET", "path": path, "query_string": b"", "scheme": "http"}
    await app(scope | {"headers": [(b"authorization", f"Bearer {TOKEN}".encode())]}, inbox.get, send)


@case(2, "members", "async")
async def integrations(scene: Scene, size: int) -> None:
    import grpc
    from starlette.applications import Starlette
    from starlette.responses import Response
    from starlette.routing import Route

    from rapid.admin import Admin
    from rapid.integrations.asgi import ShardMiddleware
    from rapid.integrations.grpc_channel import FollowingChannel
    from rapid.integrations.prometheus import exposition

    methods = {"Echo": grpc.unary_unary_rpc_method_handler(scene.adapt(echo))}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Test", methods)])
    address = f"127.0.0.1:{server.add_insecure_port(LOCAL)}"
    await server.start()
    first, second, *_ = await scene.start(size, metadata={"grpc": address})
    bare = grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)])
    for name, channel in ("without rapid", bare), ("FollowingChannel", FollowingChannel(first, "grpc")):
        call = (await scene.enter(channel)).unary_unary("/Test/Echo")
        await scene.repeat(f"gRPC call, {name}", lambda: call(b"request"))  # noqa: B023 - awaited here
    await scene.repeat("Prometheus scrape", exposition(first))
    admin = Admin(first, token=TOKEN)
    await scene.repeat("admin, GET /view", lambda: request(admin, "/view"))

    async def serve(member: rapid.Cluster) -> tuple[Starlette, dict[str, Any]]:
        app = Starlette(routes=[Route("/{user}", Response())])
        app.add_middleware(ShardMiddleware, name="http", key="/{user}", timeout=60)
        state, inbox, outbox = {"rapid_cluster": member}, asyncio.Queue[Any](), asyncio.Queue[Any]()
        inbox.put_nowait({"type": "lifespan.startup"})
        lifespan = app({"type": "lifespan", "state": state}, inbox.get, outbox.put)
        scene.callback(asyncio.create_task(lifespan).cancel)
        assert (await outbox.get())["type"] == "lifespan.startup.complete"
        return app, state

    (app, state), (_, other) = await serve(first), await serve(second)
    await scene.until(lambda: (block := other["shards"]).running and block.running)
    user = next(n for n in count() if other["shards"].shard_of(str(n)) in other["shards"].running)
    await scene.repeat("ASGI, a forwarded request", lambda: request(app, f"/{user}", state={**state}))
    command = await asyncio.create_subprocess_exec(
        sys.executable, "-Pm", "rapid", "members", str(first.endpoint), stdout=subprocess.DEVNULL
    )
    assert await command.wait() == 0
    scene.results["the command rapid members"] = sum(os.times()[2:4])


@case(500, "lines", "async")
async def seed_file(scene: Scene, size: int) -> None:
    with tempfile.NamedTemporaryFile("w") as file:
        print(*(f"127.0.0.1:{port + 1}" for port in range(size)), sep="\n", file=file, flush=True)
        await scene.repeat("first look-up", lambda: rapid.discovery.file(file.name)())
        await scene.repeat("further look-up", rapid.discovery.file(file.name))


@case(5, "members", "virtual time")
async def test_kit(scene: Scene, size: int) -> None:
    from rapid.testing import VirtualNetwork

    async def run(network: VirtualNetwork) -> None:
        scene.lap()
        await network.start(size)
        scene.lap("start")
        await asyncio.sleep(60)
        scene.lap("an idle second", 60)

    VirtualNetwork().run(run)


async def main(name: str, interface: str, size: str) -> None:
    rapid.preload()
    await CASES[name][0](scene := Scene(interface), int(size))
    print(json.dumps(scene.results), flush=True)
    os._exit(0)  # leaving would only take time


if __name__ == "__main__":
    if sys.argv[2] in ("blocking", "virtual time"):
        main(*sys.argv[1:]).send(None)
    else:
        asyncio.run(main(*sys.argv[1:]))
