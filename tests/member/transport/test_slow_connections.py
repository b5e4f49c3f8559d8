"""An overloaded member does not discard a connection that opens slowly."""

import asyncio

from rapid._member.transport import outbound_stream
from rapid.overlay.member import Endpoint
from rapid.settings import Settings
from tests.support.library_loop import on_library_loop
from tests.support.waiting import until

from .test_transport import peer


async def copy(reader, writer):
    try:
        while data := await reader.read(65536):
            writer.write(data)
    finally:
        writer.close()


@on_library_loop
async def test_only_an_overloaded_member_waits_beyond_the_usual_timeout(monkeypatch):
    monkeypatch.setattr(outbound_stream, "CONNECT_TIMEOUT", 0.2)
    fast = Settings.local()
    async with peer(settings=fast) as busy, peer(settings=fast) as idle, peer() as slow:

        async def forward(reader, writer):
            await until(lambda: idle.failures)
            answers, requests = await asyncio.open_connection(slow.me.host, slow.me.port)
            await asyncio.gather(copy(reader, requests), copy(answers, writer), return_exceptions=True)

        proxy = await asyncio.start_server(forward, "127.0.0.1", 0)
        busy.transport.patience = lambda: 100.0
        for sender in (busy, idle):
            sender.say(Endpoint(*proxy.sockets[0].getsockname()))
        await until(lambda: slow.messages or busy.failures)
        proxy.close()
        assert [message.sender for message in slow.messages] == [busy.me]


@on_library_loop
async def test_a_process_that_ends_while_the_connection_opens_counts_as_refusing():
    async def end(reader, writer):
        await reader.read(1)
        server.close()
        writer.close()

    server = await asyncio.start_server(end, "127.0.0.1", 0)
    address = Endpoint(*server.sockets[0].getsockname())
    async with peer() as observer:
        observer.say(address)
        await until(lambda: observer.failures)
        assert observer.failures == [(address, True)]
