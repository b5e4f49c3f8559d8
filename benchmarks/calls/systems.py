"""The systems that are compared. Each echoes bytes: one process serves, and another one calls."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial

type Call = Callable[[bytes], Awaitable[bytes]]


@asynccontextmanager
async def serve_grpc() -> AsyncIterator[str]:
    import grpc

    async def echo(payload: bytes, context: object) -> bytes:
        return payload

    methods = {"Echo": grpc.unary_unary_rpc_method_handler(echo)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Bench", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    yield f"127.0.0.1:{port}"
    await server.stop(None)


@asynccontextmanager
async def call_grpc(address: str) -> AsyncIterator[Call]:
    import grpc

    async with grpc.aio.insecure_channel(f"ipv4:{address}", [("grpc.enable_http_proxy", 0)]) as channel:
        yield channel.unary_unary("/Bench/Echo")


@asynccontextmanager
async def serve_rapid() -> AsyncIterator[str]:
    import rapid

    async def echo(shard: int, payload: bytes, token: rapid.FencingToken) -> bytes:
        return payload

    async with (
        rapid.Cluster("127.0.0.1:0") as cluster,
        rapid.shards(cluster, range(1), name="echo", handle=echo),
    ):
        yield str(cluster.endpoint)


@asynccontextmanager
async def call_rapid(address: str) -> AsyncIterator[Call]:
    import rapid

    # a block without functions owns nothing, so every call crosses to the other process
    async with (
        rapid.Cluster("127.0.0.1:0", seeds=[address]) as cluster,
        rapid.shards(cluster, range(1), name="echo") as block,
    ):
        yield partial(block.call, 0)
