"""A keyed request fails only if its endpoint reads a value that a wrapper has set, on whichever replica."""

import asyncio
import json
from contextlib import asynccontextmanager

import httpx2
import pytest
from fastapi import FastAPI, Request, WebSocket
from fastapi.responses import JSONResponse, StreamingResponse
from starlette.authentication import SimpleUser, UnauthenticatedUser
from starlette.requests import HTTPConnection

import rapid
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.asgi.messages import encode_request
from rapid.integrations.asgi.missing import find_missing, mark_missing
from rapid.integrations.fastapi import lifespan
from rapid.testing import virtual

from .test_asgi import Connection

READS = {
    "request.state.tenant": lambda request: request.state.tenant,
    "request.state.began": lambda request: getattr(request.state, "began", "default"),
    "request.state.plan": lambda request: request.scope["state"].get("plan", "default"),
    "scope['user']": lambda request: request.user,
    "scope['auth']": lambda request: request.auth,
    "scope['session']": lambda request: request.session,
    "scope['region']": lambda request: request.scope.get("region", "default"),
}


def identify(app, seen):
    """Wrap an application as middleware for authentication, sessions and timing does."""

    async def serve(scope, receive, send):
        if scope["type"] == "lifespan":
            return await app(scope, receive, send)
        scope.update(user=SimpleUser("ann"), auth=object(), session={}, region="eu")
        scope["state"].update(tenant="acme", began=1.0, plan="gold")
        scope["headers"] = [*scope["headers"], (b"x-user", b"ann")]
        try:
            return await app(scope, receive, send)
        finally:
            seen.append((scope["user"].username, scope["state"]["tenant"], scope["state"]["began"]))

    return serve


def read(request, name):
    if name == "header":
        return request.headers["x-user"]
    try:
        READS[name](request)
    except rapid.StateError as error:
        return str(error).partition(" does not reach")[0]
    return "no error"


def create_app(member, inner=None):
    @asynccontextmanager
    async def live(app):
        async with lifespan(member)(app) as state:
            yield state | {"tenant": "default"}

    app = FastAPI(lifespan=live)
    if inner:
        app.middleware("http")(inner)
    app.add_middleware(ShardMiddleware, name="web", key="/keys/{key}", shards=1)

    @app.get("/keys/{key}/tenant")
    @app.get("/unkeyed")
    async def tenant(request: Request):
        return request.state.tenant

    @app.get("/keys/{key}/stream")
    async def stream(request: Request, name: str):
        return StreamingResponse(_yield(read(request, name)), media_type="text/event-stream")

    @app.get("/keys/{key}")
    async def plain(request: Request, name: str):
        return read(request, name)

    @app.websocket("/keys/{key}")
    async def talk(websocket: WebSocket):
        await websocket.accept()
        await websocket.send_json([read(websocket, name) for name in ("header", *READS)])
        await websocket.close()

    @app.exception_handler(Exception)
    async def answer(request, error):
        return JSONResponse(type(error).__name__, 500)

    return app


async def _yield(text):
    yield text


def connect(server):
    transport = httpx2.ASGITransport(server, raise_app_exceptions=False)
    return httpx2.AsyncClient(transport=transport, base_url="http://web")


@virtual
async def test_only_a_read_fails_on_the_owner_and_on_another_replica(network):
    seen = []
    for server in await network.serve(2, lambda member: identify(create_app(member), seen)):
        client = connect(server)
        assert (await client.get("/unkeyed")).json() == "acme"
        for name in ("header", *READS):
            expected = "ann" if name == "header" else name
            assert (await client.get("/keys/a", params={"name": name})).json() == expected
            events = {"Accept": "text/event-stream"}
            assert (
                await client.get("/keys/a/stream", params={"name": name}, headers=events)
            ).text == expected
        failed = await client.get("/keys/a/tenant")
        assert (failed.status_code, failed.json()) == (500, "StateError")

        scope = {"type": "websocket", "path": "/keys/a", "query_string": b"", "headers": []}
        socket = Connection(server, scope, "websocket.connect")
        assert (await socket.next())["type"] == "websocket.accept"
        assert json.loads((await socket.next())["text"]) == ["ann", *READS]
        await asyncio.wait_for(socket.task, 40)
    assert seen == [("ann", "acme", 1.0)] * 38, "the wrapper keeps its own values, also after an exception"


@virtual
async def test_inner_middleware_may_set_the_value_again(network):
    async def set_tenant(request, call_next):
        request.state.tenant = request.headers["x-user"]
        return await call_next(request)

    for server in await network.serve(2, lambda member: identify(create_app(member, set_tenant), [])):
        assert (await connect(server).get("/keys/a/tenant")).json() == "ann"


@virtual
async def test_a_value_is_still_missing_behind_a_second_set_of_shards(network):
    def create(member):
        app = create_app(member)
        app.add_middleware(ShardMiddleware, name="outer", key="/keys/{key}", shards=1)
        return identify(app, [])

    for server in await network.serve(2, create):
        for name in READS:
            assert (await connect(server).get("/keys/a", params={"name": name})).json() == name


def mark(**values):
    return mark_missing({"type": "http", "state": {}}, find_missing(values, {}))


@pytest.mark.parametrize(
    "use",
    [
        *(bool, str, hash, list, json.dumps, lambda user: f"{user}", lambda user: user == "ann"),
        *(lambda user: getattr(user, "name", "default"), lambda user: isinstance(user, UnauthenticatedUser)),
    ],
    ids=range(9),
)
def test_a_copy_of_the_scope_raises_when_the_value_is_used(use):
    scope = mark(user=SimpleUser("ann"), state={"tenant": "acme"})
    for value in (dict(scope)["user"], {**scope["state"]}["tenant"]):
        with pytest.raises(rapid.StateError):
            use(value)
    assert "outside of ShardMiddleware" in repr(scope), "a log may show the scope"


def test_none_travels_so_that_an_anonymous_user_stays_anonymous():
    scope = mark(user=None, state={"user": None})
    assert dict(scope)["user"] is HTTPConnection(scope).state.user is None


def test_a_tracer_finds_a_user_without_attributes():
    sentry = {"__name__": "sentry_sdk.integrations.starlette", "scope": mark(user=SimpleUser("ann"))}
    assert eval("getattr(scope['user'], 'id', None), getattr(scope.get('user'), 'id', 0)", sentry) == (
        None,
        0,
    )


def test_the_keys_of_libraries_are_only_absent():
    assert find_missing({"app": 1, "datadog": {}, "starlette.max_body_size": 1, "path": "/"}, {}) == {}


@pytest.mark.parametrize(
    ("values", "is_served"), [({"user": 1}, False), ({"state": {"tenant": 1}}, False), ({"region": 1}, True)]
)
def test_an_owner_of_the_last_release_gets_no_request_that_it_would_have_refused(values, is_served):
    request = encode_request({"path": "/", "headers": []}, b"", tunnel=1, missing=find_missing(values, {}))
    assert ("rapid" in json.loads(request)) == is_served
