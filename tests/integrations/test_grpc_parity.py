"""A FollowingChannel behaves like gRPC's own channel: each test runs on both, with generated stubs."""

import asyncio
import json
import os
import pickle
import signal
import sys
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from uuid import uuid4

import grpc
import pytest

import rapid
from rapid.integrations.grpc_channel import FollowingChannel
from tests.support.ports import free_port
from tests.support.processes import run_command, started_on_loop
from tests.support.waiting import until

from .clusters import ANY, LOCAL
from .echo_backend import serve

HERE = Path(__file__).parent
Code = grpc.StatusCode
KINDS = "UnaryUnary", "UnaryStream", "StreamUnary", "StreamStream"
RETRY_SOON = [(f"grpc.{name}_reconnect_backoff_ms", 100) for name in ("initial", "max")]
# without a view, only pings show that a backend is frozen
PINGS = [
    ("grpc.keepalive_time_ms", 100),
    ("grpc.keepalive_timeout_ms", 2000),
    ("grpc.http2.ping_timeout_ms", 2000),
    ("grpc.http2.max_pings_without_data", 0),
]


@pytest.fixture(scope="module")
def generated(tmp_path_factory):
    folder = tmp_path_factory.mktemp("generated")
    outputs = f"--python_out={folder}", f"--grpc_python_out={folder}"
    # in a process of its own, because its copy of protobuf collides with that of OR-tools
    run_command(sys.executable, "-m", "grpc_tools.protoc", f"-I{HERE}", *outputs, "echo.proto")
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        return SimpleNamespace(
            folder=folder, Text=import_module("echo_pb2").Text, services=import_module("echo_pb2_grpc")
        )


class Passing(grpc.aio.UnaryUnaryClientInterceptor):
    async def intercept_unary_unary(self, continuation, details, request):
        return await continuation(details, request)


class PassingStreams(grpc.aio.StreamStreamClientInterceptor):
    async def intercept_stream_stream(self, continuation, details, requests):
        return await continuation(details, requests)


class Deadline(grpc.aio.UnaryUnaryClientInterceptor):
    async def intercept_unary_unary(self, continuation, details, request):
        return await continuation(details._replace(timeout=0.05), request)


class Client:
    """A member with one kind of channel."""

    def __init__(self, way, cluster, generated):
        self.way, self.cluster, self.generated = way, cluster, generated
        self.is_plain = way == "plain"

    def serve(self, port=0):
        return serve(self.generated.services, self.cluster.endpoint, port)

    @asynccontextmanager
    async def connect(self, port, options=(), interceptors=()):
        options = [("grpc.enable_http_proxy", 0), *RETRY_SOON, *options]
        interceptors = [*interceptors, *[Passing(), PassingStreams()] * (self.way == "intercepted")]
        if self.is_plain:
            self.channel = grpc.aio.insecure_channel(f"127.0.0.1:{port}", options, interceptors=interceptors)
        else:
            self.channel = FollowingChannel(
                self.cluster, "grpc", grace=0.05, options=options, interceptors=interceptors
            )
        async with self.channel as channel:
            self.stub = self.generated.services.EchoStub(channel.keyed(7) if self.way == "keyed" else channel)
            yield

    def call(self, kind, text, **options):
        request = self.generated.Text(text=text)
        return getattr(self.stub, kind)(request if kind.startswith("Unary") else iter([request]), **options)

    def call_each(self, text, **options):
        return [self.call(kind, text, **options) for kind in KINDS]

    async def hang(self, **options):
        """Return a call of each kind that the backend has received, and never answers."""
        calls = self.call_each(text := f"hang {uuid4()}", **options)

        async def have_arrived():
            return await finish(self.call("UnaryUnary", f"count {text}")) == str(len(calls))

        await until(have_arrived)
        return calls


@pytest.fixture(params=["plain", "following", "keyed", "intercepted"])
async def client(request, generated):
    async with rapid.Cluster(ANY, settings=LOCAL) as cluster:
        yield Client(request.param, cluster, generated)


async def finish(call):
    if isinstance(call, grpc.aio.UnaryUnaryCall | grpc.aio.StreamUnaryCall):
        return (await call).text
    return "".join([response.text async for response in call])


async def read_each(calls):
    """Return a task for each call, which has begun to wait for it."""
    tasks = [asyncio.create_task(finish(call)) for call in calls]
    await asyncio.sleep(0)
    return tasks


async def expect_failure(calls, code, tasks=None):
    tasks, ended = tasks or await read_each(calls), []
    for call in calls:
        call.add_done_callback(ended.append)
    await asyncio.wait(tasks)
    assert not any(task.cancelled() for task in tasks)
    for call, task in zip(calls, tasks, strict=True):
        assert isinstance(task.exception(), grpc.aio.AioRpcError)
        assert task.exception().code() is await call.code() is code
        assert task.exception().details() == await call.details()
        assert (call.done(), call.cancelled(), call.cancel()) == (True, False, False)
    await until(lambda: set(ended) == set(calls) and len(ended) == len(calls))


async def expect_cancellation(calls, tasks):
    await asyncio.wait(tasks)
    assert all(task.cancelled() for task in tasks)
    await until(lambda: all(call.cancelled() and call.done() for call in calls))
    assert {await call.code() for call in calls} == {Code.CANCELLED}


async def cancel_in_each_way(client, begin):
    for cancelled in ("call", "task", "channel"):
        calls = await begin()
        tasks = await read_each(calls)
        if cancelled == "channel":
            await client.channel.close()
        else:
            assert all(one.cancel() for one in (calls if cancelled == "call" else tasks))
        await expect_cancellation(calls, tasks)


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("wait", [None, True])
async def test_answers_errors_deadlines_and_cancellations(client, wait):
    async with client.serve() as port, client.connect(port):
        await client.cluster.wait_for(2)
        for call in client.call_each("hello", wait_for_ready=wait, metadata=[("given", "1")], timeout=100):
            assert await finish(call) == "hello"
            assert (await call.code(), (await call.trailing_metadata())["given"]) == (Code.OK, "1")
        written = client.stub.StreamStream(None, 100, None, None, wait)
        await written.write(client.generated.Text(text="written"))
        assert (await written.read()).text == "written"
        assert await written.read() is grpc.aio.EOF
        await expect_failure(client.call_each("refuse", wait_for_ready=wait), Code.NOT_FOUND)
        # gRPC itself reports INTERNAL if the deadline passes while it writes the requests
        late = client.call_each("hang", wait_for_ready=wait, timeout=0.3)
        await expect_failure(late, Code.DEADLINE_EXCEEDED)
        await cancel_in_each_way(client, lambda: client.hang(wait_for_ready=wait))


async def test_without_a_backend(client):
    async with client.connect(free_port()):
        for kind in KINDS:
            with pytest.raises(grpc.aio.AioRpcError) as raised:
                await finish(client.call(kind, "hello"))
            for error in (raised.value, pickle.loads(pickle.dumps(raised.value))):
                assert error.code() is Code.UNAVAILABLE
                assert client.is_plain or (isinstance(error, rapid.PlacementError) and "'grpc'" in str(error))
        late = client.call_each("hello", wait_for_ready=True, timeout=0.05)
        assert 0 <= late[1].time_remaining() < 1
        await expect_failure(late, Code.DEADLINE_EXCEEDED)
        await cancel_in_each_way(
            client, lambda: asyncio.sleep(0.01, client.call_each("hello", wait_for_ready=True))
        )


async def retry_at_once(begin, is_over):
    """Return the first answer, or None once ``is_over()``."""
    for _ in range(200_000):
        try:
            return None if is_over() else await finish(begin())
        except grpc.aio.AioRpcError as error:
            if error.code() is not Code.UNAVAILABLE:
                raise
    pytest.fail("the retries keep the event loop from running")


@pytest.mark.each_value
@pytest.mark.parametrize("kind", ["UnaryUnary", "UnaryStream"])
async def test_a_retry_without_a_pause_reaches_a_backend_that_starts_on_the_same_loop(client, kind):
    async with client.connect(port := free_port()):
        retrying = asyncio.create_task(retry_at_once(lambda: client.call(kind, "hello"), lambda: False))
        async with client.serve(port):
            assert await retrying == "hello"


async def test_after_such_retries_a_missing_backend_is_reported_at_once_again(generated):
    async with rapid.Cluster(ANY, settings=LOCAL) as cluster:
        client = Client("following", cluster, generated)
        async with client.connect(free_port()):
            for kind in KINDS:
                begin = partial(client.call, kind, "hello")
                await retry_at_once(begin, asyncio.create_task(asyncio.sleep(0)).done)
                with pytest.raises(rapid.PlacementError):
                    begin()


async def test_the_channel_of_one_member_is_like_that_of_grpc(generated):
    async with rapid.Cluster(ANY, settings=LOCAL) as cluster, FollowingChannel(cluster, "grpc") as channel:
        for choose in (channel.pick, channel.keyed(7).pick, partial(channel.owner, 7)):
            with pytest.raises(rapid.PlacementError) as raised:
                choose()
            assert not isinstance(raised.value, grpc.RpcError), "no call was made"
        await cluster.update(metadata={"grpc": str(free_port())})
        stub = generated.services.EchoStub(picked := channel.pick())
        for kind in KINDS:
            assert isinstance(getattr(stub, kind), getattr(grpc.aio, f"{kind}MultiCallable"))
        await picked.abandon()
        other_work = asyncio.create_task(asyncio.sleep(0))
        await retry_at_once(lambda: stub.UnaryUnary(generated.Text()), other_work.done)


@pytest.mark.each_value
@pytest.mark.parametrize("before", ["no backend", "a backend that is down"])
async def test_wait_for_ready_waits_for_a_backend(client, before):
    port = free_port()
    async with client.connect(port):
        if before != "no backend":
            await client.cluster.update(metadata={"grpc": str(port)})
        calls = client.call_each("hello", wait_for_ready=True, timeout=100)
        written = client.stub.StreamUnary(wait_for_ready=True)
        writing = asyncio.create_task(written.write(client.generated.Text(text="hello")))
        tasks = await read_each([*calls, written])
        assert not (await asyncio.wait(tasks, timeout=0.1))[0]
        async with client.serve(port):
            assert await asyncio.gather(*tasks) == ["hello"] * 5
            await asyncio.gather(writing, return_exceptions=True)  # the answer may overtake its end


@pytest.mark.each_value
@pytest.mark.parametrize("source", ["interceptor", "service config"])
async def test_a_deadline_of_the_channel_limits_the_wait_for_a_backend_that_is_down(client, source):
    port = free_port()
    config = json.dumps({"methodConfig": [{"name": [{}], "timeout": "0.05s"}]})
    given = (
        {"interceptors": [Deadline()]}
        if source == "interceptor"
        else {"options": [("grpc.service_config", config)]}
    )
    await client.cluster.update(metadata={"grpc": str(port)})
    async with client.connect(port, **given), asyncio.timeout(10):
        await expect_failure(
            [client.call("UnaryUnary", "hello", wait_for_ready=True)], Code.DEADLINE_EXCEEDED
        )


async def test_close_gives_its_grace_to_a_call_that_was_just_made(client):
    async with client.serve() as port, client.connect(port):
        await client.cluster.wait_for(2)
        call = client.call("UnaryUnary", "last", wait_for_ready=True)
        await client.channel.close(grace=100)
        assert not call.cancelled()
        assert await finish(call) == "last"


@pytest.mark.each_value
@pytest.mark.parametrize("backend_is_late", [False, True])
async def test_a_request_can_be_reused_after_one_turn_of_the_loop(client, backend_is_late):
    if client.way == "intercepted" and not backend_is_late:
        pytest.skip("not applicable: gRPC itself serializes a request only after the interceptors")
    port, request, calls = free_port(), client.generated.Text(), []
    async with client.connect(port), AsyncExitStack() as stack:
        if not backend_is_late:
            await stack.enter_async_context(client.serve(port))
            await client.cluster.wait_for(2)
        for request.text in "abc":
            calls.append(client.stub.UnaryUnary(request, wait_for_ready=True))
            await asyncio.sleep(0)
        if backend_is_late:
            await stack.enter_async_context(client.serve(port))
        assert [await finish(call) for call in calls] == list("abc")


async def test_a_call_that_waits_for_a_dead_backend_fails_at_its_removal(generated):
    async with rapid.Cluster(ANY, settings=LOCAL, metadata={"grpc": str(port := free_port())}) as cluster:
        client = Client("following", cluster, generated)
        async with client.connect(port), asyncio.timeout(10):
            calls = client.call_each("hello", wait_for_ready=True)
            await cluster.update(metadata={})
            await expect_failure(calls, Code.UNAVAILABLE)


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.each_value
@pytest.mark.parametrize("fate", ["SIGTERM", "SIGKILL", "SIGSTOP"], ids=["leaves", "dies", "freezes"])
async def test_calls_fail_when_their_backend_goes(client, fate):
    grace = "0.05" if client.is_plain else "3600"
    command = sys.executable, "-P", HERE / "echo_backend.py", str(client.cluster.endpoint), grace
    path = os.pathsep.join([str(client.generated.folder), *sys.path])
    async with (
        started_on_loop(*command, env=os.environ | {"PYTHONPATH": path}, stdout=-1) as backend,
        client.connect(int(await backend.stdout.readline()), PINGS * (fate == "SIGSTOP" and client.is_plain)),
    ):
        await client.cluster.wait_for(2)
        awaited = await client.hang() + await client.hang(wait_for_ready=True)
        unread = await client.hang()
        tasks = await read_each(awaited)
        backend.send_signal(getattr(signal, fate))
        await expect_failure(awaited, Code.UNAVAILABLE, tasks)
        await expect_failure(unread, Code.UNAVAILABLE)


async def test_a_cancellation_that_coincides_with_the_removal_is_kept(generated):
    async with rapid.Cluster(ANY, settings=LOCAL) as cluster:
        client = Client("following", cluster, generated)
        async with client.serve() as port, client.connect(port):
            await cluster.wait_for(2)
            calls = await client.hang()
            tasks = await read_each(calls)
            for call, task in zip(calls, tasks, strict=True):
                call.add_done_callback(lambda _, task=task: task.cancel())
            await client.channel.pick().abandon()
            await asyncio.wait(tasks)
            assert all(task.cancelled() for task in tasks)


async def test_a_writer_that_flow_control_blocks_gets_the_error_too(generated):
    async def flood(call):
        while True:
            await call.write(generated.Text(text="x" * 1_000_000))

    async with rapid.Cluster(ANY, settings=LOCAL) as cluster:
        client = Client("following", cluster, generated)
        async with client.serve() as port, client.connect(port):
            await cluster.wait_for(2)
            owner = client.channel.owner("key")
            stub = generated.services.EchoStub(owner)
            call = stub.StreamStream()
            await call.write(generated.Text(text="hang"))
            writer = asyncio.create_task(flood(call))
            assert not (await asyncio.wait([writer], timeout=0.2))[0]
            await owner.abandon()
            for ended in (writer, call.read(), stub.UnaryUnary(generated.Text())):
                with pytest.raises(grpc.aio.AioRpcError) as raised:
                    await ended
                assert raised.value.code() is Code.UNAVAILABLE
