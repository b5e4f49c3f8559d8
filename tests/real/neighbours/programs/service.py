"""service.py LISTEN SEEDS: a sharded FastAPI service that also has gRPC servers and clients of its own."""

import asyncio
import gc
import os
import socket
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import grpc
import setups
import uvicorn
from fastapi import FastAPI, WebSocket

import rapid
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import lifespan

LISTEN, *SEEDS = sys.argv[1:]
SETTINGS = rapid.Settings(lease=os.environ.get("LEASE", "2s"))

app = FastAPI(lifespan=lifespan(lambda: rapid.Cluster(LISTEN, seeds=SEEDS, settings=SETTINGS)))
app.add_middleware(ShardMiddleware, name="http", key="/tenants/{tenant}", timeout=100)


@app.get("/tenants/{tenant}")
async def tenants(tenant: str):
    return os.getpid()


@app.post("/tenants/{tenant}/orders")
async def order(tenant: str, body: dict):
    setups.set_user(tenant)
    await asyncio.sleep(0.05)  # other requests name their users meanwhile
    raise RuntimeError(f"planted for {tenant} in {os.getpid()}")


@app.websocket("/tenants/{tenant}/feed")
async def feed(tenant: str, websocket: WebSocket):
    await websocket.accept()
    setups.set_user(tenant)
    raise RuntimeError(f"planted for {tenant} in {os.getpid()}")


@app.get("/handlers")
async def handlers():
    """Have one call and one message name a user, and the next of each report an error."""

    async def handle(_, payload, *__):
        if payload == b"name":
            setups.set_user("alice")
        else:
            setups.capture(RuntimeError(f"planted for nobody in {payload.decode()}"))
        return b""

    async with (
        rapid.Cluster("127.0.0.1:0") as cluster,
        rapid.messages(cluster, "orders", handle) as peers,
        rapid.shards(cluster, 1, name="", handle=handle) as shards,
    ):
        for send, kind in ((partial(shards.call, 0), b"shard"), (partial(peers.call, cluster.me), b"call")):
            await send(b"name")
            await send(kind)
        peers.publish(b"name")
        peers.publish(b"message")
        await peers.flush()
        await peers.call(cluster.me, b"name")


@app.get("/planted")
async def planted():
    raise RuntimeError("planted")


def add_echo(server, method, echo):
    handlers = {method: grpc.unary_unary_rpc_method_handler(echo)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("shop.Echo", handlers)])
    return f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"


@app.get("/own_grpc")
async def own_grpc():
    async def echo(data, context):
        return data

    server = grpc.aio.server()
    address = add_echo(server, "Async", echo)
    await server.start()
    async with grpc.aio.insecure_channel(address) as channel:
        answer = await channel.unary_unary("/shop.Echo/Async")(b"hello")
    await server.stop(5)

    server = grpc.server(ThreadPoolExecutor(1))
    address = add_echo(server, "Threaded", lambda data, context: data)
    server.start()
    with grpc.insecure_channel(address) as channel:
        answer = channel.unary_unary("/shop.Echo/Threaded")(answer)
    server.stop(5)
    return answer.decode()


@app.get("/objects")
async def count_objects():
    gc.collect()
    return Counter({str(kind): number for kind, number in Counter(map(type, gc.get_objects())).items()})


@app.get("/growth")
async def growth(calls: int):
    """Run two members inside the span of a request, and return the objects that their calls leave behind."""
    objects = []
    async with (
        rapid.Cluster("127.0.0.1:0") as a,
        rapid.Cluster("127.0.0.1:0", seeds=[a.endpoint]) as b,
        rapid.messages(a, "echo", lambda _, data: data),
        rapid.messages(b, "echo") as peers,
    ):
        for batch in (10, calls):
            for _ in range(batch):
                await peers.call(a.endpoint, b"hello")
            objects.append(await count_objects())
    return objects[1] - objects[0]


async def serve(scope, receive, send):
    await (setups.wrap(app) if setups.wrap else app)(scope, receive, send)


class Server(uvicorn.Server):
    async def startup(self, sockets):
        await super().startup(sockets)
        print(sockets[0].getsockname()[1], flush=True)
        self.config.loaded_app = serve  # New Relic, if set up just now, hides the earlier value


with socket.create_server(("127.0.0.1", 0)) as listener, suppress(KeyboardInterrupt):
    asyncio.run(Server(uvicorn.Config(serve, log_level="warning", lifespan="on")).serve([listener]))
