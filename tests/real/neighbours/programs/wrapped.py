"""wrapped.py LISTEN SEEDS: a sharded Starlette or FastAPI service inside a wrapper for authentication."""

import asyncio
import os
import socket
import sys
from contextlib import suppress

import uvicorn
from fastapi import FastAPI
from starlette.applications import Starlette
from starlette.authentication import AuthCredentials, AuthenticationBackend, SimpleUser
from starlette.middleware import Middleware
from starlette.middleware.authentication import AuthenticationMiddleware
from starlette.responses import JSONResponse
from starlette.routing import Route

import rapid
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import lifespan

LISTEN, *SEEDS = sys.argv[1:]


class SignedIn(AuthenticationBackend):
    async def authenticate(self, connection):
        return AuthCredentials(), SimpleUser("ann")


async def tenants(request):
    return JSONResponse(os.getpid())


async def user(request):
    return JSONResponse(request.user.username)


async def answer(request, error):
    return JSONResponse(type(error).__name__)


app = {"starlette": Starlette, "fastapi": FastAPI}[os.environ["FRAMEWORK"]](
    routes=[Route("/tenants/{tenant}", tenants), Route("/tenants/{tenant}/user", user)],
    middleware=[Middleware(ShardMiddleware, name="http", key="/tenants/{tenant}", timeout=100)],
    exception_handlers={Exception: answer},
    lifespan=lifespan(lambda: rapid.Cluster(LISTEN, seeds=SEEDS, settings=rapid.Settings(lease="2s"))),
)


class Server(uvicorn.Server):
    async def startup(self, sockets):
        await super().startup(sockets)
        print(sockets[0].getsockname()[1], flush=True)


config = uvicorn.Config(AuthenticationMiddleware(app, SignedIn()), log_level="warning", lifespan="on")
with socket.create_server(("127.0.0.1", 0)) as listener, suppress(KeyboardInterrupt):
    asyncio.run(Server(config).serve([listener]))
