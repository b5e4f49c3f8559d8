"""A member observes its server's signals, and leaves their handlers as it found them."""

import asyncio
import signal
import sys
from math import inf

import pytest
import uvicorn

import rapid
from rapid._member.runtime.services import services_of
from rapid._member.runtime.services.stop import Stop
from rapid.integrations.fastapi import lifespan
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="SIGTERM cannot be handled")


async def test_the_lifespan_notes_sigterm_and_keeps_the_servers_handler():
    class Server:
        signals = 0

        def handle(self, number, frame):
            self.signals += 1

    server = Server()
    before = signal.signal(signal.SIGTERM, server.handle)
    try:
        async with lifespan(lambda: rapid.Cluster("127.0.0.1:0"))(None) as state:
            stop = services_of(state["rapid_cluster"]).shared(Stop)
            assert (stop.asked_at, signal.getsignal(signal.SIGTERM)) == (inf, server.handle)
            signal.raise_signal(signal.SIGTERM)
            await until(lambda: stop.asked_at <= stop.clock())
            assert server.signals == 1
        assert signal.getsignal(signal.SIGTERM) == server.handle
    finally:
        signal.signal(signal.SIGTERM, before)


@pytest.mark.first_case
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
async def test_a_member_under_uvicorn_hands_off_without_the_librarys_lifespan(number):
    server, working, saved = (
        uvicorn.Server(uvicorn.Config(None, log_config=None)),
        asyncio.Event(),
        asyncio.Event(),
    )

    async def work(token):
        working.set()
        await asyncio.Future()

    async def save():
        saved.set()

    before = {each: signal.signal(each, server.handle_exit) for each in (signal.SIGTERM, signal.SIGINT)}
    try:
        async with (
            rapid.Cluster("127.0.0.1:0", settings=rapid.Settings.local(stop_timeout=1)) as cluster,
            rapid.singleton(cluster, work, name="work", save=save),
            asyncio.timeout(60),
        ):
            await working.wait()
            signal.raise_signal(number)
            await saved.wait()
        assert server.should_exit
    finally:
        for each, handler in before.items():
            signal.signal(each, handler)


async def test_applications_that_end_in_any_order_restore_the_handlers():
    before = signal.getsignal(signal.SIGINT)
    lives = [lifespan(lambda: rapid.Cluster("127.0.0.1:0"))(None) for _ in range(2)]
    for live in lives:
        await live.__aenter__()
    for live in lives:
        await live.__aexit__(None, None, None)
    assert signal.getsignal(signal.SIGINT) is before
