"""Behind ShardMiddleware a connection behaves alike on its owner and through any other replica."""

import asyncio
import struct
from collections import Counter
from contextlib import asynccontextmanager
from enum import Enum
from typing import Annotated
from uuid import UUID

import pytest
from fastapi import APIRouter, Depends, FastAPI, Request, WebSocket, WebSocketDisconnect
from fastapi.responses import JSONResponse, StreamingResponse
from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.routing import Mount, Route

import rapid
from rapid._features.work.assignment import fingerprint
from rapid._member.runtime.services import services_of
from rapid.integrations.asgi import ShardMiddleware, accepts_events
from rapid.integrations.asgi.tunnels import WINDOW
from rapid.testing import virtual
from tests.features.work.test_leftovers import find_warnings

from .test_asgi import Connection, replicas

EVENTS = [(b"accept", b"text/event-stream")]
CHUNK = 64 * 1024


def add_routes(replica):  # noqa: C901 - one function for each route
    app, events = replica.app, replica.events
    replica.produced = 0

    @app.exception_handler(Exception)
    async def answer(request, error):
        return JSONResponse([replica.name, repr(error)], 418)

    @app.websocket("/t/{key}/ws/echo")
    async def echo(websocket: WebSocket):
        await websocket.accept(websocket.scope["subprotocols"][-1], [(b"x-owner", replica.name.encode())])
        try:
            while (data := await websocket.receive_bytes()) != b"bye":
                await websocket.send_bytes(data or b"%d" % (1 // len(data)))
            await websocket.close(4001, "asked")
        except WebSocketDisconnect as end:
            events.append(end.code)

    @app.websocket("/t/{key}/ws/deaf")
    async def deaf(websocket: WebSocket):
        await websocket.accept()
        await asyncio.Future()

    @app.websocket("/t/{key}/ws/undecided")
    async def undecided(websocket: WebSocket):
        events.append("handshake")
        await asyncio.Future()

    @app.websocket("/t/{key}/ws/denied")
    async def denied(websocket: WebSocket):
        await websocket.send_denial_response(JSONResponse("no", 401))

    @app.get("/t/{key}/x/flood")
    async def flood():
        async def chunks():
            while True:
                replica.produced += CHUNK
                yield bytes(CHUNK)

        async def note():
            events.append("flood ended")

        return StreamingResponse(chunks(), background=BackgroundTask(note))

    @app.get("/t/{key}/x/wait")
    async def wait(seconds: float):
        events.append("begun")
        await asyncio.sleep(seconds)
        events.append("ended")

    @app.get("/t/{key}/x/ticks")
    async def ticks(count: int, fails: bool = False, kind: str = "text/event-stream", delay: int = 0):
        async def send():
            for _ in range(count):
                events.append("tick")
                yield b"data: 1\n\n"
                await asyncio.sleep(1)
            assert not fails

        await asyncio.sleep(delay)
        return StreamingResponse(send(), media_type=kind or None)

    @app.websocket("/t/{key}/ws/refused")
    async def refused(websocket: WebSocket):
        await websocket.close()
        events.append((await websocket._receive())["type"])

    @app.get("/t/{key}/x/poll")
    async def poll(request: Request):
        events.append("polling")
        while not await request.is_disconnected():  # noqa: ASYNC110 - as applications do
            await asyncio.sleep(0.01)
        events.append("client gone")


@asynccontextmanager
async def pair(network, **options):
    async with replicas(network, redirect=False, routes=add_routes, **options) as (a, b):
        yield a, b, f"/t/{b.key}"


def connect(replica, kind, path, headers=(), window=0, **more):
    scope = {"type": kind, "method": "GET", "path": path, "query_string": b"", "headers": headers}
    scope |= {"subprotocols": ["one", "two"], "extensions": {"websocket.http.response": {}}, **more}
    first = "websocket.connect" if kind == "websocket" else "http.request"
    return Connection(replica._serve, scope, first, window)


@virtual
async def test_websockets_pass_whole_and_in_order(network):
    async with pair(network) as (a, b, path):
        for replica in (a, b):
            socket = connect(replica, "websocket", f"{path}/ws/echo")
            accept = await socket.next()
            assert (accept["subprotocol"], accept["headers"]) == ("two", [(b"x-owner", b"b")])
            sent = [b"%d\n" % number * (1 if number % 50 else 200_000) for number in range(300)]
            for data in [*sent, b"bye"]:
                socket.inbox.put_nowait({"type": "websocket.receive", "bytes": data})
            assert [(await socket.next())["bytes"] for _ in sent] == sent
            assert await socket.next() == {"type": "websocket.close", "code": 4001, "reason": "asked"}
            await socket.task

            b.events.clear()
            socket = connect(replica, "websocket", f"{path}/ws/echo")
            await socket.next()
            socket.inbox.put_nowait({"type": "websocket.disconnect", "code": 1001})
            await socket.task
            assert b.events == [1001]
            assert (await connect(replica, "websocket", f"{path}/ws/denied").next())["status"] == 401

            socket = connect(replica, "websocket", f"{path}/ws/echo")
            socket.inbox.put_nowait({"type": "websocket.receive", "bytes": b""})
            assert [(await socket.next()).get("code") for _ in range(2)] == [None, 1011]
            await asyncio.gather(socket.task, return_exceptions=True)

        socket, stream = connect(a, "websocket", path), connect(a, "http", f"{path}/events", EVENTS)
        socket.inbox.put_nowait({"type": "websocket.receive", "text": "hä\n"})
        assert [(await socket.next()).get("text") for _ in range(2)] == [None, "b hä\n"]
        assert [(await stream.next()).get("body") for _ in range(2)] == [None, b"data: b\n\n"]
        await b.stop()
        assert (await socket.next())["code"] == 1012
        assert await stream.next() == {"type": "http.response.body"}


@virtual
async def test_a_handshake_that_loses_its_owner_gets_a_status_that_clients_retry(network):
    async with pair(network) as (a, b, path):
        sockets = [connect(replica, "websocket", f"{path}/ws/undecided") for replica in (a, b)]
        await network.until(lambda: b.events.count("handshake") == 2)
        await b.stop()
        assert [(await socket.next()).get("status") for socket in sockets] == [504, 504]


@virtual
async def test_a_slow_reader_holds_back_its_own_writer_only(network):
    async with pair(network) as (a, b, path):
        slow = connect(a, "http", f"{path}/x/flood", EVENTS, window=1)
        deaf = connect(a, "websocket", f"{path}/ws/deaf")
        for _ in range(100):
            deaf.inbox.put_nowait({"type": "websocket.receive", "bytes": bytes(CHUNK)})
        other = connect(a, "websocket", path)
        await other.next()
        for _ in range(50):
            other.inbox.put_nowait({"type": "websocket.receive", "text": "hello"})
            assert (await other.next())["text"] == "b hello"
        assert WINDOW <= b.produced <= 2 * WINDOW
        assert 0 < (100 - deaf.inbox.qsize()) * CHUNK <= 2 * WINDOW
        for _ in range(100):
            await slow.next()
        slow.task.cancel()
        await network.until(lambda: "flood ended" in b.events)


@virtual
async def test_the_owner_sees_a_disconnect_and_handles_its_own_exceptions(network):
    async with pair(network) as (a, b, path):
        for replica in (a, b):
            for headers in ([], EVENTS):
                b.events.clear()
                request = connect(replica, "http", f"{path}/x/poll", headers)
                await network.until(lambda: b.events)
                request.inbox.put_nowait({"type": "http.disconnect"})
                await network.until(lambda: b.events == ["polling", "client gone"], timeout=5)
                await request.task

                failed = await replica.client.get(f"{path}/bug", headers=headers)
                assert (failed.status_code, failed.json()) == (418, ["b", "KeyError('bug')"])

                async def chunks():
                    yield bytes(600)
                    yield bytes(600)

                for content in (bytes(1001), chunks()):
                    refused = await replica.client.put(f"{path}/echo/x", content=content, headers=headers)
                    assert refused.status_code == 413
                whole = await replica.client.put(f"{path}/echo/x", content=b"\1" * 1000, headers=headers)
                assert whole.status_code == 418


@pytest.mark.slow
@virtual
async def test_a_request_that_accepts_events_is_ordinary_until_it_gets_some(network):
    async with pair(network, timeout=4) as (a, b, path):
        for replica in (a, b):
            began = network.now
            assert (await replica.client.get(f"{path}/x/wait?seconds=6", headers=EVENTS)).status_code == 504
            assert network.now - began < 4.5
            ticks = await replica.client.get(f"{path}/x/ticks?count=200", headers=EVENTS)
            assert ticks.content == b"data: 1\n\n" * 200  # beyond the timeout and the limit

            broken = connect(replica, "http", f"{path}/x/ticks", EVENTS, query_string=b"count=1&fails=1")
            await asyncio.gather(broken.task, return_exceptions=True)
            assert [broken.outbox.get_nowait().get("more_body") for _ in range(2)] == [None, True]
            assert broken.outbox.empty()

        b.events.clear()
        requests = asyncio.gather(
            *(one.client.get(f"{path}/x/wait?seconds=2", headers=EVENTS) for one in (a, b))
        )
        await network.until(lambda: b.events == ["begun"] * 2)
        await b.stop()
        assert [response.status_code for response in await requests] == [200, 200]
        assert b.events[2:5] == ["ended", "ended", "save"]


@pytest.mark.parametrize("headers", [[], EVENTS])
@virtual
async def test_a_request_takes_no_step_after_the_lease_of_its_owner(network, headers):
    async with pair(network) as (a, b, path):
        # the application's own sleep is over when its loop goes on
        route, query = ("ticks", b"count=9") if headers else ("wait", b"seconds=1")
        request = connect(a, "http", f"{path}/x/{route}", headers, query_string=query)
        await network.until(lambda: b.events[-1:] in (["begun"], ["tick"]))
        network.suspend(b.cluster)
        b.events.clear()
        await asyncio.sleep(8)
        network.resume(b.cluster)
        await request.task
        await asyncio.sleep(2)
        assert not {"ended", "tick"} & set(b.events)


@virtual
async def test_a_stream_ends_when_its_owner_crashes(network):
    async with pair(network) as (a, b, path):
        stream = connect(a, "http", f"{path}/events", EVENTS)
        assert [(await stream.next()).get("body") for _ in range(2)] == [None, b"data: b\n\n"]
        network.partition(b.cluster)
        assert await stream.next() == {"type": "http.response.body"}
        network.heal()


@virtual
async def test_a_server_is_not_asked_for_messages_after_a_refusal(network):
    async with pair(network) as (a, b, path):
        for replica in (a, b):
            b.events.clear()
            socket = connect(replica, "websocket", f"{path}/ws/refused")
            await socket.task
            assert (await socket.next())["type"] == "websocket.close"
            await network.until(lambda: b.events)


@virtual
async def test_malformed_frames_are_counted(network, caplog):
    async with pair(network) as (a, b, _):
        credit, name = struct.pack("<QIBI", 1, 0, 1, 1) + b"x", fingerprint("http")
        wrong = [
            ("tunnels", frames) for frames in (b"x", credit, credit[:-1], struct.pack("<QIBI", 1, 0, 9, 0))
        ]
        heads = (
            b"{",
            b"[]",
            b"{}",
            b'{"headers": 1}',
            b'{"headers": [], "path": "/", "rapid": {"tunnel": []}}',
        )
        for service, request in (*wrong, *(("open", head) for head in heads)):
            with pytest.raises(rapid.NotExecuted, match="malformed"):
                await services_of(a.cluster).calls.request(
                    b.cluster.endpoint, f"asgi:{service}:{name}", request
                )
        await network.until(lambda: b.cluster.stats["malformed:call"] == 9)
        assert not [record for record in caplog.records if record.exc_info]


@virtual
async def test_by_default_no_client_learns_the_owners_url(network):
    async with replicas(network) as (a, b):
        assert (await connect(a, "websocket", f"/t/{b.key}").next())["type"] == "websocket.accept"
        assert (await connect(a, "http", f"/t/{b.key}/events", EVENTS).next())["status"] == 200


@virtual
async def test_a_redirect_leads_to_another_server_or_is_not_made(network):
    async with replicas(network, redirect=True) as (a, b):
        path = f"/t/{b.key}"
        rooted = {"root_path": "/my api", "raw_path": f"/my%20api{path}/a%2Fb".encode()}
        start = await connect(a, "http", f"/my api{path}/a/b", EVENTS, **rooted).next()
        assert dict(start["headers"])[b"location"] == f"http://b:8000{path}/a%2Fb".encode()

        async def is_forwarded(headers=(), **more):
            socket = connect(a, "websocket", more.get("root_path", "") + path, headers, **more)
            return (await socket.next())["type"] == "websocket.accept"

        assert not await is_forwarded()
        assert await is_forwarded([(b"origin", b"http://balancer")], root_path="/api")
        assert await is_forwarded([(b"host", b"b:8000")])
        for metadata in ({"url": "http://a:8000"}, {}):
            view = await b.cluster.update(metadata=metadata)
            await a.cluster.wait_for(predicate=lambda seen, view=view: seen.version >= view.version)
            assert await is_forwarded()


@virtual
async def test_a_redirect_replaces_a_wildcard_by_the_owners_host_and_warns_of_loopback(network):
    async with replicas(network, redirect=True) as (a, b):
        path, host = f"/t/{b.key}", b.cluster.endpoint.host

        async def find_location(url):
            view = await b.cluster.update(metadata={"url": url})
            await a.cluster.wait_for(predicate=lambda seen: seen.version >= view.version)
            answer = await connect(a, "websocket", path).next()
            return dict(answer.get("headers", ())).get(b"location", b"").decode()

        assert await find_location("http://0.0.0.0:8000") == f"ws://{host}:8000{path}"
        await a.cluster.update(metadata={"url": "http://[::]:8000"})
        assert not await find_location("http://[::]:8000")
        assert not find_warnings(network, "loopback address")
        for port in (1, 2):
            assert await find_location(f"http://localhost:{port}") == f"ws://localhost:{port}{path}"
        assert len(find_warnings(network, "loopback address")) == 1


@pytest.mark.slow
@virtual
async def test_an_owner_refuses_connections_beyond_its_limit_only(network, monkeypatch):
    monkeypatch.setattr("rapid.integrations.asgi.owner.FORWARDED_LIMIT", 1100)
    async with pair(network) as (a, _, path):
        # more than the calls that may be in flight
        sockets = [connect(a, "websocket", path) for _ in range(1101)]
        answers = Counter([(await socket.next()).get("status") for socket in sockets])
        assert answers == {None: 1100, 503: 1}
        await network.until(lambda: a.cluster.stats["connections_not_forwarded"] == 1)


class Colour(int, Enum):
    RED = 1


def typed_application():
    app, router = FastAPI(), APIRouter(prefix="/u")

    def user(number: int):
        return number

    @router.get("/{number}/int")
    def by_int(number: int): ...

    @router.get("/{number}/dependency")
    def by_dependency(found: Annotated[int, Depends(user)]): ...

    @router.websocket("/{number}/socket")
    async def by_socket(websocket: WebSocket, number: int): ...

    @app.get("/u/{name}/uuid")
    def by_uuid(name: UUID): ...

    @app.get("/u/{name}/enum")
    def by_enum(name: Colour): ...

    @app.get("/u/{name}/text/{page}")
    def by_text(name: str, page: int): ...

    app.include_router(router)
    app.mount("/", Starlette(routes=[Mount("/u", routes=[Route("/{x:float}/mounted", user)])]))
    return app


@pytest.mark.parametrize(
    ("template", "path", "key"),
    [
        ("/u/{id}", "/u/042/int", "42"),
        ("/u/{id}", "/u/ann/int", "ann"),
        ("/u/{id}", "/u/+42/dependency", "42"),
        ("/u/{id}", "/u/042/socket", "42"),
        ("/u/{id}", "/u/042.0/mounted", "42"),
        ("/u/{id}", "/u/01/enum", "1"),
        ("/u/{id}", f"/u/{'AB' * 16}/uuid", str(UUID("ab" * 16))),
        ("/u/{id}", "/u/042/text/042", "042"),
        ("/u/{id}", "/u/042/unknown", "042"),
        ("/u/{id:int}", "/u/042/unknown", "42"),
        ("/u/{id:int}", f"/u/{'9' * 5000}", "9" * 5000),
        ("/u/{id:str}", "/u/042/int", "042"),
    ],
    ids=lambda value: value[:20],
)
def test_a_key_follows_the_type_of_its_route(template, path, key):
    kind = "websocket" if path.endswith("socket") else "http"
    scope = {"type": kind, "method": "GET", "path": f"/api{path}", "root_path": "/api"}
    assert ShardMiddleware(typed_application(), name="http", key=template)._key(scope) == key


def test_an_unknown_converter_is_refused():
    with pytest.raises(rapid.SettingsError, match="unknown converter 'path'"):
        ShardMiddleware(FastAPI(), name="http", key="/u/{id:path}")


@pytest.mark.first_case
@pytest.mark.parametrize("stream", [None, accepts_events])
@virtual
async def test_a_late_or_untyped_stream_needs_its_option_and_the_log_says_so(network, stream, caplog):
    async with pair(network, timeout=4, stream=stream) as (a, b, path):
        for replica in (a, b):
            for query in ("kind=", "kind=application/x-ndjson", "delay=6"):
                response = await replica.client.get(f"{path}/x/ticks?count=6&{query}", headers=EVENTS)
                assert (response.status_code, response.text.count("data:")) == (
                    (200, 6) if stream else (504, 0)
                )
            assert (await replica.client.get(f"{path}/x/wait?seconds=6")).status_code == 504
    assert caplog.text.count("stream=") == (0 if stream else 2)
