"""A peer that closes a connection is blamed for its TLS only if it speaks TLS."""

import asyncio
import socket
from contextlib import ExitStack

import pytest

from rapid import Endpoint
from rapid._member.transport import transport
from rapid._member.transport.handshake import CLOSED, is_tls_mismatch
from tests.member.transport.test_transport import peer
from tests.support.library_loop import on_library_loop
from tests.support.waiting import until


async def reason_for(dialler, address):
    dialler.say(address)
    await until(lambda: dialler.failures)
    return dialler.transport.last_error(address)


@pytest.mark.parametrize("is_secure", [False, True])
@pytest.mark.parametrize("reads", [0, 65536])
@on_library_loop
async def test_a_proxy_without_a_process(authority, is_secure, reads):
    async def close(reader, writer):
        await reader.read(reads)
        writer.close()

    proxy = await asyncio.start_server(close, "127.0.0.1", 0)
    async with proxy, peer(tls=authority.tls() if is_secure else None) as a:
        assert (await reason_for(a, Endpoint(*proxy.sockets[0].getsockname()))).text.startswith(CLOSED.text)
        assert not a.stats["handshakes_failed"]


@pytest.mark.parametrize("is_secure", [False, True])
@on_library_loop
async def test_a_seed_at_its_limit_of_connections(authority, monkeypatch, is_secure):
    options, tls = transport.server_options, authority.tls() if is_secure else None
    monkeypatch.setattr(transport, "server_options", lambda settings, _: options(settings, 2))
    async with peer(tls=tls) as seed, peer(tls=tls) as joiner:
        with ExitStack() as stack:
            for _ in range(4):
                stack.enter_context(socket.create_connection((seed.me.host, seed.me.port)))
            assert (await reason_for(joiner, seed.me)).text.startswith(CLOSED.text)


@on_library_loop
async def test_a_seed_with_tls(authority):
    async with peer(tls=authority.tls()) as seed, peer() as joiner:
        assert is_tls_mismatch(await reason_for(joiner, seed.me))


@pytest.mark.parametrize("is_planned", [False, True])
@on_library_loop
async def test_a_planned_stop_is_announced_and_still_counts_as_a_refusal(is_planned):
    async with peer() as a, peer(echo=True) as b:
        a.say(b.me)
        await until(lambda: a.messages)
        await b.transport.close(is_planned_stop=is_planned)
        await until(lambda: a.failures)
        assert a.failures == [(b.me, True)]
        assert [a.transport.outages.take_stop(b.me) for _ in range(2)] == [is_planned, False]
