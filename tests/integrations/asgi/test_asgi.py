"""ShardMiddleware serves each request on the owner of its key, whichever replica receives it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import httpx2
import pytest
from fastapi import FastAPI, HTTPException, Request, Response, WebSocket
from fastapi.responses import StreamingResponse
from fastapi.testclient import TestClient

import rapid
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import CurrentCluster, lifespan
from rapid.testing import Network
from rapid.testing.fixtures import rapid_network as rapid_network

# patient probes tolerate a busy machine
SETTINGS = rapid.Settings.local(probe_interval=1.0, probe_timeout=1.0)


class Connection:
    """The server's side of one ASGI connection."""

    def __init__(self, app: Any, scope: dict[str, Any], first: str, window: int = 0) -> None:
        self.inbox: asyncio.Queue[Any] = asyncio.Queue()
        self.outbox: asyncio.Queue[Any] = asyncio.Queue(window)
        self.inbox.put_nowait({"type": first})
        self.task = asyncio.create_task(app(scope, self.inbox.get, self.outbox.put))

    async def next(self) -> Any:
        return await asyncio.wait_for(self.outbox.get(), 40)


class Replica:
    """An application with counters in memory, and a server for it."""

    def __init__(self, network: Network, name: str, seeds: list[rapid.Endpoint], **options: Any) -> None:
        self.name, self.state = name, dict[str, Any]()
        self.counters: dict[int, int] = {}
        self.events: list[str] = []
        self.cluster = rapid.Cluster(
            network.address(),
            seeds=seeds,
            bootstrap_expect=1,
            settings=SETTINGS,
            metadata={"url": f"http://{name}:8000"},
        )
        self.app = FastAPI(lifespan=self._live)
        options.pop("routes", lambda _: None)(self)
        options |= {"key": "/t/{key}", "shards": 2, "even": True, "body_limit": 1000}
        self.app.add_middleware(
            ShardMiddleware, name="http", save=self._save, restore=self._restore, **options
        )
        self._add_routes(self.app)
        transport = httpx2.ASGITransport(self._serve, raise_app_exceptions=False)
        self.client = httpx2.AsyncClient(transport=transport, base_url="http://balancer")

    @asynccontextmanager
    async def _live(self, app: FastAPI) -> AsyncIterator[dict[str, Any]]:
        async with lifespan(lambda: self.cluster)(app) as state:
            self.events.append("ready")
            yield {**state, "replica": self.name}
            self.events.append("shutdown")

    async def _save(self, shard: int) -> bytes:
        self.events.append("save")
        return b"%d" % self.counters.pop(shard)

    async def _restore(self, shard: int, state: bytes | None) -> None:
        self.events.append("restore")
        self.counters[shard] = int(state or 0)

    def _add_routes(self, app: FastAPI) -> None:
        @app.post("/t/{key}")
        async def add(request: Request, cluster: CurrentCluster) -> tuple[str, int]:
            assert cluster.lease.valid
            assert request.app is app
            assert isinstance(request.state.fencing_token, rapid.FencingToken)
            self.counters[request.state.shard] += 1
            return request.state.replica, self.counters[request.state.shard]

        @app.put("/t/{key}/echo/{rest}")
        async def echo(request: Request, response: Response) -> Any:
            response.status_code = 201
            response.set_cookie("a", "1")
            response.set_cookie("b", "2")
            body = (await request.body()).hex()
            return [str(request.url), request.headers.getlist("x-twice"), body, request.client]

        @app.get("/t/{key}/{how}")
        async def misbehave(how: str) -> Any:
            async def events() -> AsyncIterator[str]:
                yield f"data: {self.name}\n\n"
                await asyncio.Future()

            if how == "events":
                return StreamingResponse(events(), media_type="text/event-stream")
            if how == "large":
                return "x" * 1001
            if how == "slow":
                await asyncio.sleep(2.0)
            raise HTTPException(404) if how == "missing" else KeyError(how)

        @app.websocket("/t/{key}")
        async def talk(websocket: WebSocket) -> None:
            await websocket.accept()
            async for text in websocket.iter_text():
                await websocket.send_text(f"{self.name} {text}")

        @app.get("/here")
        async def here() -> str:
            return self.name

    async def _serve(self, scope: Any, receive: Any, send: Any) -> None:
        await self.app({**scope, "state": dict(self.state)}, receive, send)

    async def start(self) -> None:
        self._lifespan = Connection(self.app, {"type": "lifespan", "state": self.state}, "lifespan.startup")
        assert await self._lifespan.next() == {"type": "lifespan.startup.complete"}

    async def stop(self) -> None:
        self._lifespan.inbox.put_nowait({"type": "lifespan.shutdown"})
        await self._lifespan.task

    def connect(self, kind: str, path: str, headers: Any = ()) -> Connection:
        scope = {"type": kind, "method": "GET", "path": path, "query_string": b"q=1", "headers": headers}
        extensions: Any = {"extensions": {"websocket.http.response": {}}}
        first = "websocket.connect" if kind == "websocket" else "http.request"
        return Connection(self._serve, scope | extensions, first)

    @property
    def key(self) -> str:
        """A key that this replica owns."""
        block = self.state["shards"]
        return next(k for k in map(str, range(99)) if block.shard_of(k) in block.running)


@asynccontextmanager
async def replicas(network: Network, **options: Any) -> AsyncIterator[tuple[Replica, Replica]]:
    async with AsyncExitStack() as stack:
        a = Replica(network, "a", [], **options)
        await a.start()
        stack.push_async_callback(a.stop)
        b = Replica(network, "b", [a.cluster.endpoint], **options)
        await b.start()
        stack.push_async_callback(b.stop)
        await network.until(lambda: len(a.state["shards"].running) == len(b.state["shards"].running) == 1)
        yield a, b


async def test_requests_reach_the_owner_whole_and_follow_its_state(rapid_network: Network) -> None:
    async with replicas(rapid_network) as (a, b):
        path = f"/t/{b.key}"
        assert [(await one.client.post(path)).json() for one in (a, b)] == [["b", 1], ["b", 2]]
        assert [(await one.client.get("/here")).json() for one in (a, b)] == ["a", "b"]

        url, twice = f"http://balancer{path}/echo/x?q=%C3%A4", [(b"x-twice", b"1"), (b"x-twice", b"\xff")]
        echo = await a.client.put(url, content=b"\n\0\xff", headers=twice)
        assert (echo.status_code, dict(echo.cookies)) == (201, {"a": "1", "b": "2"})
        assert echo.json() == [url, ["1", "\xff"], "0a00ff", ["127.0.0.1", 123]]

        async def chunks() -> AsyncIterator[bytes]:
            yield bytes(600)
            yield bytes(600)

        for content in (bytes(1001), chunks()):
            assert (await a.client.put(url, content=content)).status_code == 413
        for how, status in {"missing": 404, "bug": 500, "large": 500, "events": 500}.items():
            assert (await a.client.get(f"{path}/{how}")).status_code == status

        await b.stop()
        assert (await a.client.post(path)).json() == ["a", 3]
        assert b.events == ["ready", "restore", "save", "shutdown"]


@pytest.mark.slow
async def test_websockets_and_streams_go_to_the_owner_and_end_with_its_shard(rapid_network: Network) -> None:
    async with replicas(rapid_network, redirect=True) as (a, b):
        path, accept = f"/t/{b.key}", [(b"accept", b"text/event-stream")]
        for refused, location in (
            (a.connect("websocket", path), f"ws://b:8000{path}?q=1"),
            (a.connect("http", f"{path}/events", accept), f"http://b:8000{path}/events?q=1"),
        ):
            start = await refused.next()
            assert (start["status"], dict(start["headers"])[b"location"]) == (307, location.encode())

        socket, stream = b.connect("websocket", path), b.connect("http", f"{path}/events", accept)
        socket.inbox.put_nowait({"type": "websocket.receive", "text": "hello"})
        assert [(await socket.next()).get("text") for _ in range(2)] == [None, "b hello"]
        assert [(await stream.next()).get("body") for _ in range(2)] == [None, b"data: b\n\n"]
        await b.stop()
        assert (await socket.next())["code"] == 1012
        assert await stream.next() == {"type": "http.response.body"}


@pytest.mark.slow
async def test_the_status_says_whether_a_failed_request_may_have_run(rapid_network: Network) -> None:
    async with replicas(rapid_network, timeout=1.5) as (a, b):
        key = b.key
        slow = await b.client.get(f"/t/{key}/slow")
        # no partition, because a request on a connection that the hand-off has left open may have run
        await rapid_network.crash(b.cluster)
        unsent = await a.client.post(f"/t/{key}")
    assert not any(b.counters.values())
    assert (unsent.status_code, unsent.headers["rapid-outcome"]) == (503, "not-executed")
    assert (slow.status_code, slow.headers["rapid-outcome"]) == (504, "unknown")


@pytest.mark.parametrize(
    ("template", "path", "root", "key"),
    [
        ("/t/{k}", "/t/ann", "", "ann"),
        ("/t/{k}/", "/t/ann/orders/1", "", "ann"),
        ("/t/{k}", "/api/t/ann", "/api", "ann"),
        ("/t/{k}", "/t/ann", "/api", "ann"),
        ("/t/{k}/cart", "/t/ann/cart", "", "ann"),
        ("/t/{k}/cart", "/t/ann/cartoons", "", None),
        ("/t/{k}", "/t/", "", None),
        ("/t/{k}", "/x/t/ann", "", None),
    ],
)
def test_a_template_finds_the_key(template: str, path: str, root: str, key: str | None) -> None:
    assert (
        ShardMiddleware(FastAPI(), name="http", key=template)._key({"path": path, "root_path": root}) == key
    )


@pytest.mark.parametrize(
    "wrong",
    [
        {"key": asyncio.sleep},
        {"stream": asyncio.sleep},
        {"key": "/t"},
        {"key": "/{a}/{b}"},
        {"key": None},
        {"timeout": 0},
        {"body_limit": 1 << 30},
    ],
)
def test_a_wrong_argument_is_named(wrong: dict[str, Any]) -> None:
    arguments: dict[str, Any] = {"key": "/t/{key}"} | wrong
    with pytest.raises(rapid.SettingsError, match=f"^{next(iter(wrong))}"):
        ShardMiddleware(FastAPI(), name="http", **arguments)


def test_a_missing_cluster_or_lifespan_is_named() -> None:
    app = FastAPI()
    app.add_middleware(ShardMiddleware, name="http", key="/t/{key}")
    with pytest.raises(rapid.StateError, match="enable the server's lifespan"):
        TestClient(app).get("/t/ann")
    with pytest.raises(rapid.StateError, match="found no cluster"), TestClient(app):
        pass
