"""When a member fails, each request that waits for it ends with an error of its own library."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial

import aiohttp
import grpc
import httpx
import httpx2
import pytest

import rapid
from rapid._member.runtime.pool_closing import TRANSIENT_FAILURE
from tests.support.ports import free_port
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


@dataclass(slots=True)
class Wrapper:
    """An application's class around a library's object, such as a stub with its channel."""

    inner: object

    def __getattr__(self, name):
        return getattr(self.inner, name)


def connect_httpx(kind, library):
    limits = library.Limits(max_connections=LIMIT)
    return lambda member: kind(base_url=member.metadata["url"], limits=limits, timeout=None, trust_env=False)


def connect_aiohttp(member):
    return aiohttp.ClientSession(member.metadata["url"], connector=aiohttp.TCPConnector(limit=LIMIT))


@pytest.mark.parametrize(
    ("connect", "error"),
    [
        (connect_httpx(httpx.AsyncClient, httpx), httpx.TransportError),
        (connect_httpx(httpx2.AsyncClient, httpx2), httpx2.TransportError),
        (connect_aiohttp, aiohttp.ClientError),
    ],
    ids=["httpx", "httpx2", "aiohttp"],
)
@pytest.mark.parametrize(("method", "wrap"), [("get", lambda one: one), ("post", Wrapper)])
async def test_http_requests_fail_whether_sent_or_queued(pair, connect, error, method, wrap):
    cluster, backend = pair
    async with cluster.pool(lambda member: wrap(connect(member)), role="web") as pool:
        requests = [asyncio.ensure_future(getattr(pool.pick(), method)("/")) for _ in range(REQUESTS)]
        await backend.fail_after(LIMIT)
        errors = await collect_errors(requests)
    assert all(isinstance(one, error) for one in errors), errors


async def test_a_transport_that_objects_share_works_after_one_is_closed(pair):
    def connect(member):
        return httpx.AsyncClient(base_url=member.metadata["url"], transport=transport, trust_env=False)

    (cluster, backend), transport = pair, httpx.AsyncHTTPTransport()
    backend.released.set()
    for _ in range(2):
        async with cluster.pool(connect, role="web") as pool:
            with pytest.raises(httpx.RemoteProtocolError):  # it was connected
                await pool.pick().get("/")


def connect_grpc(member, library=grpc.aio):
    return library.insecure_channel(member.metadata["grpc"], DIRECT)


@pytest.mark.parametrize("connect", [connect_grpc, lambda member: Wrapper(connect_grpc(member))])
async def test_grpc_calls_of_each_kind_fail(pair, connect):
    async def ask(call):
        return await call

    async def iterate(call):
        return [one async for one in call]

    cluster, backend = pair
    async with cluster.pool(connect, role="web") as pool:
        channel = pool.pick()
        calls = [
            ask(channel.unary_unary("/Shop/Hold")(b"")),
            iterate(channel.unary_stream("/Shop/Hold")(b"")),
            ask(channel.stream_unary("/Shop/Hold")(iter([b""]))),
            channel.stream_stream("/Shop/Hold")().read(),
        ]
        requests = [asyncio.create_task(call) for call in calls]
        await backend.fail_after(len(calls))
        errors = await collect_errors(requests)
    assert all(isinstance(one, grpc.aio.AioRpcError) for one in errors), errors


async def test_an_intercepted_grpc_call_is_not_cancelled(pair):
    class Interceptor(grpc.aio.UnaryUnaryClientInterceptor):
        async def intercept_unary_unary(self, proceed, details, request):
            return await (await proceed(details, request))

    def connect(member):
        return grpc.aio.insecure_channel(member.metadata["grpc"], DIRECT, interceptors=[Interceptor()])

    cluster, backend = pair
    async with cluster.pool(connect, role="web") as pool:
        call = pool.pick().unary_unary("/Shop/Hold")(b"")
        await until(lambda: backend.arrived)
    assert not call.done()
    call.cancel()


@pytest.mark.parametrize(
    ("connect", "ask", "error", "sent"),
    [
        (connect_httpx(httpx.Client, httpx), lambda one: one.get("/"), httpx.TransportError, LIMIT),
        (connect_httpx(httpx2.Client, httpx2), lambda one: one.get("/"), httpx2.TransportError, LIMIT),
        (
            partial(connect_grpc, library=grpc),
            lambda one: one.unary_unary("/Shop/Hold")(b""),
            grpc.RpcError,
            REQUESTS,
        ),
    ],
    ids=["httpx", "httpx2", "grpc"],
)
async def test_requests_on_threads_fail(connect, ask, error, sent):
    cluster, loop = rapid.blocking.Cluster("127.0.0.1:0", settings=FAST), asyncio.get_running_loop()
    await asyncio.to_thread(cluster.start)
    try:
        with ThreadPoolExecutor(REQUESTS) as threads:
            async with serve(cluster.endpoint) as backend:
                await until(lambda: cluster.view.size == 2)
                with cluster.pool(connect, role="web") as pool:
                    requests = [loop.run_in_executor(threads, ask, pool.pick()) for _ in range(REQUESTS)]
                    await backend.fail_after(sent)
                    errors = await collect_errors(requests)
    finally:
        await asyncio.to_thread(cluster.close)
    assert all(isinstance(one, error) for one in errors), errors


async def call_grpc(channel, method):
    """Return the status code of a call on a channel of either kind."""
    call = partial(channel.unary_unary(method), b"", timeout=30)
    try:
        await (call() if isinstance(channel, grpc.aio.Channel) else asyncio.to_thread(call))
    except grpc.RpcError as error:  # pytest.raises would keep the call, and the call its back-off
        return error.code()
    return grpc.StatusCode.OK


@pytest.mark.parametrize("library", [grpc.aio, grpc], ids=["aio", "threads"])
async def test_a_call_finishes_on_a_server_that_has_left_and_stopped_listening(pair, library, monkeypatch):
    monkeypatch.setattr("rapid._member.runtime.pool.INTERVAL", 0.01)
    cluster, backend = pair
    async with cluster.pool(partial(connect_grpc, library=library), role="web") as pool:
        running = asyncio.create_task(call_grpc(channel := pool.pick(), "/Shop/Hold"))
        await until(lambda: backend.arrived)
        stopping = asyncio.create_task(backend.grpc.stop(60))
        while channel._channel.check_connectivity_state(True) != TRANSIENT_FAILURE:
            await call_grpc(channel, "/Shop/Unknown")
        await backend.member.leave()
        await until(lambda: not pool)
        await asyncio.sleep(0.2)  # in which the pool must not close it
        backend.released.set()
        assert await running is grpc.StatusCode.OK
        await stopping


@pytest.mark.parametrize("library", [grpc.aio, grpc], ids=["aio", "threads"])
async def test_a_recovered_member_does_not_inherit_the_back_off_of_its_old_channel(library):
    class Channel(Wrapper):
        def __init__(self, member):
            options = [*DIRECT, ("grpc.initial_reconnect_backoff_ms", 100_000)]
            super().__init__(library.insecure_channel(member.metadata["grpc"], options))

        def close(self):
            closed.append(self)
            return self.inner.close()

    target, server, closed, is_up = f"127.0.0.1:{free_port()}", grpc.aio.server(), [], True
    check = rapid.SelfCheck(lambda: is_up, interval=0.2)
    async with (
        rapid.Cluster("127.0.0.1:0", metadata={"grpc": target}, self_check=check) as cluster,
        cluster.pool(Channel) as pool,
    ):
        await until(lambda: pool)
        assert await call_grpc(pool.pick().inner, "/Shop/Unknown") is grpc.StatusCode.UNAVAILABLE
        is_up = False
        await until(lambda: closed)
        server.add_insecure_port(target)
        await server.start()
        is_up = True
        await until(lambda: pool)
        assert await call_grpc(pool.pick().inner, "/Shop/Unknown") is grpc.StatusCode.UNIMPLEMENTED
    await server.stop(0)
