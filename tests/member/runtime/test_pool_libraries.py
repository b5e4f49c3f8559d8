"""The pool with real client libraries: a failure ends each plain request, and nothing else cuts one."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import aiohttp
import grpc
import httpx
import httpx2
import pytest

import rapid
from tests.support.waiting import until

DIRECT = [("grpc.enable_http_proxy", 0)]
FAST = rapid.Settings.local()
LIMIT, REQUESTS = 2, 5
"""So that some requests wait for a connection."""


class Backend:
    """A member whose servers accept requests and answer none, as on a frozen host."""

    def __init__(self):
        self.arrived, self.released, self.grpc = 0, asyncio.Event(), grpc.aio.server()

    async def hold(self, *_):
        self.arrived += 1
        await self.released.wait()
        return b""

    async def hold_http(self, reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        await self.hold()
        writer.write(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
        writer.close()

    async def fail_after(self, requests):
        await until(lambda: self.arrived == requests)
        await self.member.close()


@asynccontextmanager
async def serve(seed):
    server = (backend := Backend()).grpc
    methods = {"Hold": grpc.stream_unary_rpc_method_handler(backend.hold)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Shop", methods)])
    target = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    async with AsyncExitStack() as stack:
        stack.push_async_callback(server.stop, 0)
        http = await stack.enter_async_context(await asyncio.start_server(backend.hold_http, "127.0.0.1", 0))
        stack.callback(backend.released.set)
        metadata = {
            "role": "web",
            "grpc": target,
            "url": f"http://127.0.0.1:{http.sockets[0].getsockname()[1]}",
        }
        member = rapid.Cluster("127.0.0.1:0", seeds=[seed], metadata=metadata, votes=False, settings=FAST)
        backend.member = await stack.enter_async_context(member)
        yield backend


@pytest.fixture
async def pair():
    async with rapid.Cluster("127.0.0.1:0", settings=FAST) as cluster, serve(cluster.endpoint) as backend:
        await cluster.wait_for(2)
        yield cluster, backend


async def collect_errors(requests):
    async with asyncio.timeout(30):
        return await asyncio.gather(*requests, return_exceptions=True)


def connect_httpx(kind, library):
    limits = library.Limits(max_connections=LIMIT)
    return lambda member: kind(base_url=member.metadata["url"], limits=limits, timeout=None, trust_env=False)


def connect_aiohttp(member):
    return aiohttp.ClientSession(member.metadata["url"], connector=aiohttp.TCPConnector(limit=LIMIT))


class Interceptor(grpc.aio.UnaryUnaryClientInterceptor):
    async def intercept_unary_unary(self, proceed, details, request):
        return await (await proceed(details, request))


def connect_grpc(member, library=grpc.aio, **options):
    return library.insecure_channel(member.metadata["grpc"], DIRECT, **options)


async def get(session):
    async with session.get("/") as response:
        return response.status


async def iterate(channel):
    return [response async for response in channel.unary_stream("/Shop/Hold")(b"")]


def call(channel):
    return channel.unary_unary("/Shop/Hold")(b"")


each_library = pytest.mark.parametrize(
    ("connect", "send", "sent"),
    [
        (connect_httpx(httpx.AsyncClient, httpx), lambda client: client.get("/"), LIMIT),
        (connect_httpx(httpx2.AsyncClient, httpx2), lambda client: client.get("/"), LIMIT),
        (connect_aiohttp, get, LIMIT),
        (connect_grpc, call, REQUESTS),
        (connect_grpc, iterate, REQUESTS),
        (partial(connect_grpc, interceptors=[Interceptor()]), call, REQUESTS),
    ],
    ids=["httpx", "httpx2", "aiohttp", "grpc", "grpc stream", "grpc interceptor"],
)


def begin(pool, send):
    async def request():
        async with pool.use() as client:
            await send(client)

    return [asyncio.create_task(request()) for _ in range(REQUESTS)]


@each_library
async def test_a_failure_ends_requests_whether_sent_or_queued(pair, connect, send, sent):
    cluster, backend = pair
    async with cluster.pool(connect, role="web") as pool:
        requests = begin(pool, send)
        await backend.fail_after(sent)
        assert [type(error) for error in await collect_errors(requests)] == REQUESTS * [ConnectionError]
    assert not cluster.stats["callbacks_failed"]


@each_library
async def test_requests_finish_through_an_update_and_a_leave(pair, connect, send, sent):
    cluster, backend = pair
    async with cluster.pool(connect, role="web") as pool:
        requests = begin(pool, send)
        await until(lambda: backend.arrived == sent)
        await backend.member.update(set={"load": "1"})
        await until(lambda: all("load" in member.metadata for member in pool))
        requests += begin(pool, send)
        await until(lambda: backend.arrived == 2 * sent)
        await backend.member.leave()
        await until(lambda: not pool)
        backend.released.set()
        assert await collect_errors(requests) == 2 * REQUESTS * [None]


@each_library
async def test_a_generator_that_yields_in_the_block_finishes_despite_a_failure(pair, connect, send, sent):
    async def stream():
        async with pool.use() as client:
            yield "begun"
            await send(client)
            yield "answered"

    async def read():
        return [line async for line in stream()]

    cluster, backend = pair
    async with cluster.pool(connect, role="web") as pool:
        readers = [asyncio.create_task(read()) for _ in range(REQUESTS)]
        await backend.fail_after(sent)
        await until(lambda: not pool)
        await asyncio.sleep(0.05)  # for an interruption or a close, which must not come
        backend.released.set()
        assert await collect_errors(readers) == REQUESTS * [["begun", "answered"]]


@pytest.mark.parametrize(
    ("connect", "send"),
    [
        (connect_httpx(httpx.Client, httpx), lambda client: client.get("/")),
        (partial(connect_grpc, library=grpc), call),
    ],
    ids=["httpx", "grpc"],
)
async def test_a_request_on_a_thread_gets_its_answer_despite_a_failure(pair, connect, send):
    def request():
        with pool.use() as client:
            send(client)

    cluster, backend = pair
    async with cluster.pool(connect, role="web") as pool:
        running = asyncio.create_task(asyncio.to_thread(request))
        await backend.fail_after(1)
        await until(lambda: not pool)
        await asyncio.sleep(0.05)  # for a close, which must not come
        backend.released.set()
        assert (await collect_errors([running]), backend.arrived) == ([None], 1)
