"""Streams to a peer whose interpreter is behind keep their messages."""

import asyncio
import subprocess
import sys
from contextlib import AsyncExitStack

import pytest

from rapid._member.transport import outbound_stream
from rapid._member.transport.capacity import descriptor_limit
from rapid._member.transport.streams import InboundStream
from rapid.settings import Settings
from tests.support.library_loop import on_library_loop
from tests.support.waiting import until

from .test_transport import peer

BUSY_SEED = """
import ctypes, sys, rapid.blocking
with rapid.blocking.Cluster("127.0.0.1:0") as seed:
    print(seed.view.members[0].endpoint, flush=True)
    ctypes.PyDLL(None).getchar()  # holds the GIL
    sys.stdin.read()
"""


@on_library_loop
async def test_a_connected_peer_may_greet_late(monkeypatch):
    monkeypatch.setattr(outbound_stream, "CONNECT_TIMEOUT", 1.0)
    run = InboundStream.run

    async def run_late(stream):
        await asyncio.sleep(1.5)
        await run(stream)

    monkeypatch.setattr(InboundStream, "run", run_late)
    async with peer() as b, peer(settings=Settings.local()) as a:
        a.say(b.me)
        await until(lambda: b.messages or a.failures)
        assert not a.failures


@pytest.mark.slow
@pytest.mark.skipif(descriptor_limit() < 8192, reason="it needs thousands of sockets")
@on_library_loop
async def test_grpc_cancels_none_of_1500_streams_that_wait_for_a_seed():
    grpc, pipe = outbound_stream.grpc, asyncio.subprocess.PIPE
    seed = await asyncio.to_thread(
        subprocess.Popen, [sys.executable, "-c", BUSY_SEED], stdin=pipe, stdout=pipe
    )
    async with AsyncExitStack() as stack:
        stack.enter_context(seed)
        stack.callback(seed.kill)
        address, calls = seed.stdout.readline().decode().strip(), []
        for _ in range(1500):
            channel = grpc.aio.insecure_channel(address, outbound_stream.channel_options(Settings(), 20))
            await stack.enter_async_context(channel)
            calls.append(channel.stream_stream(outbound_stream.METHOD)())
            await channel.channel_ready()
        assert sum(call.done() for call in calls) == 0
