"""A keyed endpoint sees what the application's middleware has set, or else an error names the remedy."""

from contextlib import asynccontextmanager
from contextvars import ContextVar
from functools import partial

import pytest
from fastapi import FastAPI, Request
from starlette.authentication import AuthCredentials, AuthenticationBackend, SimpleUser
from starlette.middleware import Middleware
from starlette.middleware.authentication import AuthenticationMiddleware
from starlette.middleware.base import BaseHTTPMiddleware
from starlette.middleware.cors import CORSMiddleware
from starlette.middleware.gzip import GZipMiddleware
from starlette.middleware.opentelemetry import OpenTelemetryMiddleware
from starlette.testclient import TestClient

import rapid
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import lifespan

TENANT = ContextVar("tenant", default="default")
SHARDS = Middleware(ShardMiddleware, name="web", key="/keys/{key}")


class Backend(AuthenticationBackend):
    async def authenticate(self, conn):
        return AuthCredentials(), SimpleUser("acme")


async def set_state(request, call_next):
    request.state.tenant = "acme"
    return await call_next(request)


def set_variable(app):
    async def serve(scope, receive, send):
        with TENANT.set("acme" if scope["type"] == "http" else "default"):
            await app(scope, receive, send)

    return serve


LAYERS = {
    "set_state": Middleware(BaseHTTPMiddleware, dispatch=set_state),
    "set_variable": Middleware(set_variable),
    "AuthenticationMiddleware": Middleware(AuthenticationMiddleware, backend=Backend()),
}


def create_app(*middleware):
    """Return an application with this middleware, the outermost first."""

    @asynccontextmanager
    async def live(app):
        async with lifespan(lambda: rapid.Cluster("127.0.0.1:0"))(app) as state:
            yield state | {"tenant": "default"}

    app = FastAPI(lifespan=live, middleware=middleware)

    @app.get("/keys/{key}")
    @app.get("/unkeyed")
    async def read(request: Request) -> list[str]:
        user = request.user.username if "user" in request.scope else "default"
        return [request.state.tenant, TENANT.get(), user]

    return app


@pytest.mark.parametrize("name", LAYERS)
def test_middleware_that_is_added_later_fails_the_start(name):
    app = create_app(Middleware(GZipMiddleware), LAYERS[name], SHARDS)
    with pytest.raises(rapid.StateError, match=f"{name}.*'web'") as caught, TestClient(app):
        pass
    assert "GZip" not in str(caught.value)


def test_the_error_names_a_partial_without_its_secrets():
    def sign(app, secret_key):
        return app

    cors, signing = partial(CORSMiddleware, allow_origins=["*"]), partial(sign, secret_key="hunter2")
    app = create_app(Middleware(cors), Middleware(signing), SHARDS)
    with pytest.raises(rapid.StateError, match=r"\.sign sets") as caught, TestClient(app):
        pass
    assert "hunter2" not in str(caught.value)
    assert "CORS" not in str(caught.value)


def test_middleware_between_two_sets_of_shards_fails_the_start():
    app = create_app(Middleware(ShardMiddleware, name="rooms", key="/{room}"), LAYERS["set_state"], SHARDS)
    with pytest.raises(rapid.StateError, match="set_state"), TestClient(app):
        pass


@pytest.mark.slow
def test_an_endpoint_sees_earlier_middleware_and_cors_may_come_later():
    with TestClient(create_app(Middleware(CORSMiddleware, ["*"]), SHARDS, *LAYERS.values())) as client:
        response = client.get("/keys/a", headers={"Origin": "https://shop.example"})
    assert response.json() == ["acme"] * 3
    assert response.headers["Access-Control-Allow-Origin"] == "*"


@pytest.mark.parametrize("module", ["ddtrace.contrib.internal.asgi", "opentelemetry.instrumentation.asgi"])
def test_the_middleware_of_a_tracer_may_come_later(module):
    def trace(app):
        return app

    trace.__module__ = module
    with TestClient(create_app(Middleware(trace), Middleware(OpenTelemetryMiddleware), SHARDS)) as client:
        assert client.get("/unkeyed").status_code == 200


def test_a_wrapper_starts_as_the_error_advises_if_a_library_adds_middleware():
    app = ShardMiddleware(create_app(LAYERS["set_variable"]), **SHARDS.kwargs)
    with TestClient(app) as client:
        assert client.get("/unkeyed").json()[1] == "acme"
