"""A client that starts tasks of its own at its first use survives the work that has used it first."""

import asyncio
import json
import struct
from contextlib import AsyncExitStack, suppress
from functools import reduce
from importlib import import_module

import bson
import nats
import pytest
from pymongo import AsyncMongoClient
from pymongo.errors import AutoReconnect

import rapid
from rapid._features.work.library_tasks import STARTERS
from tests.support.waiting import until

from .counters import forever
from .test_cancellation import as_lock, as_singleton

HELLO = bson.encode({"ok": 1, "ismaster": True, "minWireVersion": 0, "maxWireVersion": 25})
OP_REPLY, OP_QUERY = 1, 2004


async def answer_as_mongodb(reader, writer):
    while True:
        size, request, _, kind = struct.unpack("<iiii", await reader.readexactly(16))
        await reader.readexactly(size - 16)
        kind, flags = (OP_REPLY, struct.pack("<iqii", 0, 0, 0, 1)) if kind == OP_QUERY else (kind, bytes(5))
        writer.write(struct.pack("<iiii", 16 + len(flags + HELLO), 0, request, kind) + flags + HELLO)


async def answer_as_nats(reader, writer):
    """Acknowledge each published message to the subscription that its reply subject matches."""
    writer.write(b'INFO {"max_payload": 1000, "headers": true}\r\n')
    subscriptions, ack = {}, json.dumps({"stream": "orders", "seq": 1}).encode()
    while True:
        match (await reader.readuntil(b"\r\n")).split():
            case [b"PING"]:
                writer.write(b"PONG\r\n")
            case [b"SUB", subject, number]:
                subscriptions[subject] = number
            case [b"PUB", _, reply, _]:
                number = subscriptions[reply.rpartition(b".")[0] + b".*"]
                writer.write(b"MSG %b %b %d\r\n%b\r\n" % (reply, number, len(ack), ack))


@pytest.fixture
async def stack():
    async with AsyncExitStack() as stack:
        yield stack


async def serve(stack, answer):
    """Start a server, and return its port and a function that drops its connections."""
    writers = []

    async def handle(reader, writer):
        writers.append(writer)
        with suppress(EOFError, OSError):
            await answer(reader, writer)

    def drop():
        for writer in writers:
            writer.close()

    server = await stack.enter_async_context(await asyncio.start_server(handle, "127.0.0.1", 0))
    stack.callback(drop)
    return server.sockets[0].getsockname()[1], drop


async def use_first_in_work(use, kind=as_singleton):
    results = []

    async def body():
        results.append(await use())
        await forever()

    async with rapid.Cluster("127.0.0.1:0") as member:
        work = asyncio.create_task(kind(member, body, cancel_tasks=True))
        await until(lambda: results)
        work.cancel()
        await asyncio.wait([work])
    return results[0]


@pytest.mark.first_case
@pytest.mark.parametrize("kind", [as_singleton, as_lock])
async def test_pymongo_reconnects(stack, kind):
    port, drop = await serve(stack, answer_as_mongodb)
    client = await stack.enter_async_context(AsyncMongoClient("127.0.0.1", port))
    await use_first_in_work(lambda: client.admin.command("ping"), kind)
    drop()
    with pytest.raises(AutoReconnect):
        await client.admin.command("ping")
    assert (await client.admin.command("ping"))["ok"]


@pytest.mark.slow
async def test_nats_gets_replies_but_the_subscriptions_of_the_work_end(stack):
    port, _ = await serve(stack, answer_as_nats)
    client = await stack.enter_async_context(await nats.connect(f"nats://127.0.0.1:{port}"))
    stream = client.jetstream()

    async def ask():
        await client.request("orders", timeout=20)
        await asyncio.wait_for(await stream.publish_async("orders"), 20)

    async def use():
        await ask()
        before = asyncio.all_tasks()
        await client.subscribe("work", cb=forever)
        return asyncio.all_tasks() - before

    [subscriber] = await use_first_in_work(use)
    assert subscriber.done()
    await ask()


@pytest.mark.parametrize(("function", "module"), STARTERS.items())
def test_each_listed_function_exists(function, module):
    found = reduce(getattr, function.split("."), import_module(module))
    assert (found.__code__.co_qualname, found.__module__) == (function, module)
