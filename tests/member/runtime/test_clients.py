"""Clients over real gRPC: TLS, limits, bad input and threads."""

import asyncio
import gc
import os
import secrets
import signal
import socket
import sys
from contextlib import AsyncExitStack, ExitStack
from datetime import timedelta

import psutil
import pytest
from cryptography.x509.oid import ExtendedKeyUsageOID

import rapid
from rapid._base.grpc_import import grpc
from rapid._member.transport import capacity, introduction, resolver
from rapid._member.transport.streams import CALLS_METHOD, FOLLOW_METHOD
from rapid.testing import Network
from tests.member.transport.authority import CertificateAuthority
from tests.support.processes import started_on_loop
from tests.support.waiting import until

LOCAL = "127.0.0.1:0"


def create(server=None, listen=LOCAL, **options):
    role = {} if server is None else {"seeds": [server.endpoint], "client": True}
    return rapid.Cluster(listen, **{"settings": rapid.Settings.local(), **role, **options})


def refused(server, **options):
    return create(server, settings=rapid.Settings.local(join_timeout=2), **options).start()


def list_ports():
    return {one.laddr.port for one in psutil.Process().net_connections() if one.status == "LISTEN"}


async def echo(sender, payload):
    return payload


@pytest.mark.parametrize("kind", ["none", "secret", "certificates", "verify_address"])
async def test_a_client_follows_and_calls_without_a_port(kind, tmp_path):
    tls = rapid.TLS.from_secret(secrets.token_hex(32)) if kind == "secret" else None
    if kind in ("certificates", "verify_address"):
        tls = CertificateAuthority(tmp_path).tls(verify_address=kind == "verify_address")
    async with create(tls=tls) as server, rapid.messages(server, "echo", echo):
        ports = list_ports()
        # the servers' own address, as a shared configuration would give it
        async with (
            create(server, server.endpoint, tls=tls) as client,
            rapid.messages(client, "echo") as peers,
        ):
            assert list_ports() == ports
            assert await peers.call(server.me, b"request") == b"request"
            view = await server.update(set={"a": "b"})
            assert (
                await client.wait_for(predicate=lambda one: one.version == view.version, timeout=10) == view
            )
            assert (server.status.clients, client.status.client, view.size) == (1, True, 1)
        await until(lambda: not server.status.clients)


@pytest.mark.parametrize(("kind", "cause"), [("other secret", "secret"), ("no secret", "TLS")])
async def test_a_stranger_gets_no_view(kind, cause):
    async with create(tls=rapid.TLS.from_secret(secrets.token_hex(32))) as server:
        tls = rapid.TLS.from_secret(secrets.token_hex(32)) if kind == "other secret" else None
        with pytest.raises(rapid.JoinError, match=cause):
            await refused(server, tls=tls)


async def test_verify_address_refuses_a_client_that_claims_another_host(tmp_path):
    tls = CertificateAuthority(tmp_path).tls(verify_address=True)
    async with create(tls=tls) as server:
        with pytest.raises(rapid.JoinError, match="and not the sender, other.example"):
            await refused(server, tls=tls, advertise="other.example:0")


async def test_a_view_larger_than_a_frame_arrives_whole():
    async with AsyncExitStack() as stack:
        server = await stack.enter_async_context(create())
        early = await stack.enter_async_context(create(server))
        members = [create(seeds=[server.endpoint], metadata={"n": str(n) * 15_000}) for n in range(6)]
        await asyncio.gather(*map(stack.enter_async_context, members))
        await server.wait_for(7, timeout=30)
        late = await stack.enter_async_context(create(server))
        await until(lambda: early.view == late.view == server.view)


@pytest.mark.slow
@pytest.mark.linux
async def test_clients_give_back_the_descriptors_that_the_application_takes(monkeypatch):
    limit = max(map(int, os.listdir("/dev/fd"))) + 150
    monkeypatch.setattr(capacity, "descriptor_limit", lambda: limit)
    async with AsyncExitStack() as stack:
        server = await stack.enter_async_context(create())
        clients = [await stack.enter_async_context(create(server)) for _ in range(12)]
        assert server.status.clients == 12
        with ExitStack() as files:
            while files.enter_context(socket.socket()).fileno() < limit + 50:  # also those that get free
                pass
            await until(lambda: server.status.clients < 12 and server.stats["client_polls"])
            view = await server.update(set={"a": "b"})
            await until(lambda: all(client.view == view for client in clients))
        await until(lambda: server.status.clients == 12)


async def test_a_closed_client_has_closed_its_connections_before_any_collection():
    def count_connections():
        connections = psutil.Process().net_connections()
        return sum(one.raddr[1:] == (server.endpoint.port,) for one in connections)

    async with create() as server, rapid.messages(server, "echo", echo):
        gc.disable()
        try:
            async with create(server) as client, rapid.messages(client, "echo") as peers:
                await peers.call(server.me, b"")
                assert count_connections() == 2
            await until(lambda: not count_connections())
        finally:
            gc.enable()


@pytest.mark.parametrize("options", [{}, {"verify_address": True}, {"server_name": "shop.example"}])
async def test_a_client_needs_no_address_and_a_certificate_for_client_use_alone(tmp_path, options):
    authority = CertificateAuthority(tmp_path)
    files = authority.issue("client", ("batch.example",), usages=(ExtendedKeyUsageOID.CLIENT_AUTH,))
    tls, own = authority.tls(hosts=("127.0.0.1", "shop.example"), **options), rapid.TLS(**files, **options)
    async with (
        create(tls=tls) as server,
        rapid.messages(server, "echo", echo),
        rapid.Cluster(seeds=[server.endpoint], client=True, tls=own) as client,
        rapid.messages(client, "echo") as peers,
    ):
        assert await peers.call(server.me, b"request") == b"request"
        assert client.endpoint == ("0.0.0.0", 0)
    with pytest.raises(rapid.TLSError, match="only for clients"):
        await create(tls=own).start()


def test_a_certificate_for_client_use_must_come_from_the_authority(tmp_path):
    (tmp_path / "other").mkdir()
    files = CertificateAuthority(tmp_path / "other").issue(usages=(ExtendedKeyUsageOID.CLIENT_AUTH,))
    with pytest.raises(rapid.TLSError, match="is not valid under"):
        rapid.TLS(**files | {"ca": CertificateAuthority(tmp_path).ca})


def test_only_a_client_may_omit_its_address():
    with pytest.raises(rapid.SettingsError, match="listen"):
        rapid.Cluster(seeds=["127.0.0.1:1"])


@pytest.mark.linux
async def test_each_address_of_a_seed_is_tried_although_the_first_one_answers(tmp_path, monkeypatch):
    async def look_up(host, port):
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (f"127.0.0.{n}", port)) for n in (1, 2)]

    monkeypatch.setattr(resolver, "getaddrinfo", look_up)
    tls = CertificateAuthority(tmp_path).tls(hosts=("127.0.0.1", "127.0.0.2", "shop.example"))
    async with create(listen="127.0.0.2:0", tls=tls) as server, AsyncExitStack() as stack:
        joining = create(listen=f"127.0.0.1:{server.endpoint.port}", tls=tls)
        stack.push_async_callback(joining.close)
        await joining.bind()
        for _ in range(4):
            async with create(seeds=[f"shop.example:{server.endpoint.port}"], client=True, tls=tls) as client:
                assert client.view == server.view


@pytest.mark.slow
async def test_a_client_that_reads_nothing_delays_nobody_and_then_skips_to_the_newest_view():
    async with create() as server, create(server) as client:
        small_window = [("grpc.http2.bdp_probe", 0)]
        async with grpc.aio.insecure_channel(str(server.endpoint), small_window) as channel:
            call = channel.stream_stream(FOLLOW_METHOD)(
                metadata=[introduction.introduce(server.me, "", "", 0, 1)]
            )
            await call.initial_metadata()
            for number in range(300):
                view = await server.update(set={"n": f"{number:015000}"})
            await until(lambda: client.view == view)
            received = 0
            while b"0000299" not in (frame := await call.read()):
                received += len(frame)
            assert received < 100 * 15_000


async def test_streams_that_end_as_they_open_log_no_error(caplog):
    async with create() as server, grpc.aio.insecure_channel(str(server.endpoint)) as channel:
        metadata = [introduction.introduce(server.me, "", "", 0, 1)]
        for _ in range(100):
            call = channel.stream_stream(FOLLOW_METHOD)(metadata=metadata, timeout=10)
            await call.done_writing()
            while await call.read() is not grpc.aio.EOF:
                pass
            assert await call.code() is grpc.StatusCode.OK
    assert not [record for record in caplog.records if record.name.startswith("grpc")]


@pytest.mark.parametrize("method", [FOLLOW_METHOD, CALLS_METHOD])
@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"\xff",
        b"{}",
        b"[" * 5000,
        b'["x", "00", {}, "", "", 0]',
        b'["a:0", "zz", {}, "", "", 0]',
        b'["a:0", "%s", {"a": 1}, "", "", 0]' % (b"00" * 16),
        b'["a:0", "%s", {"a": "\\ud800"}, "", "", 0]' % (b"00" * 16),
    ],
    ids=range(8),
)
async def test_a_malformed_introduction_is_refused(method, text):
    async with create() as server, rapid.messages(server, "echo", echo):
        async with grpc.aio.insecure_channel(str(server.endpoint)) as channel:
            call = channel.stream_stream(method)(metadata=[(introduction.KEY, text)])
            assert await call.code() is grpc.StatusCode.INVALID_ARGUMENT
        assert server.status.is_ready


async def test_a_client_finds_its_servers_in_a_directory_without_registering(tmp_path):
    seeds = rapid.discovery.directory(tmp_path)
    async with create(seeds=seeds, cluster_name="shop") as server:
        files = set(tmp_path.iterdir())
        async with create(seeds=seeds, cluster_name="shop", client=True) as client:
            assert client.view == server.view
            assert set(tmp_path.iterdir()) == files


@pytest.mark.slow
def test_a_blocking_client_follows_and_calls():
    blocking, joined = rapid.blocking, []
    with (
        blocking.Cluster(LOCAL) as server,
        blocking.messages(server, "echo", lambda sender, payload: payload),
        blocking.shards(server, 4, handle=lambda shard, payload, token: payload, name="s"),
        blocking.Cluster("0.0.0.0:0", seeds=[server.endpoint], client=True) as client,
        blocking.messages(client, "echo") as peers,
        blocking.shards(client, 4, name="s") as shards,
    ):
        client.watch(joined=joined.append)
        assert next(client.views()).endpoints == (server.endpoint,)
        assert peers.call(server.endpoint, b"member") == b"member"
        assert shards.call(1, b"shard") == b"shard"
        with pytest.raises(rapid.StateError, match="votes=False"), blocking.locks(client):
            pass
        with pytest.raises(rapid.StateError, match="votes=False"):
            peers.publish(b"")
    assert [one.endpoint for one in joined] == [server.endpoint]


async def test_the_in_process_network_runs_crashes_and_restarts_clients():
    async with Network() as network:
        server, address = await network.add(), network.address()
        await network.crash(await network.add(address, client=True))
        await network.until(lambda: not server.status.clients)
        clients = await network.add(address, client=True), *await network.start(2, client=True)
        await network.add()
        await network.until(lambda: all(one.view.size == 2 for one in clients))


BLOCKING_CLIENT = """
import sys, threading, rapid
with rapid.blocking.Cluster("127.0.0.1:0", seeds=sys.argv[-1:], client=True):
    threading.Event().wait()
"""


@pytest.mark.first_case
@pytest.mark.linux
@pytest.mark.parametrize(
    ("program", "status"),
    [(["-m", "rapid", "agent", "--client", "--seed"], 0), (["-c", BLOCKING_CLIENT], -signal.SIGTERM)],
    ids=["agent", "blocking"],
)
async def test_the_process_of_a_client_ends_at_sigterm(program, status):
    async with create() as server, started_on_loop(sys.executable, *program, str(server.endpoint)) as client:
        await until(lambda: server.status.clients)
        client.terminate()
        assert await client.wait() == status
        await until(lambda: not server.status.clients)
        assert server.view.version == 1


async def test_a_client_counts_its_expiring_certificate(tmp_path):
    tls = rapid.TLS(**CertificateAuthority(tmp_path).issue(lasts=timedelta(days=20_000)))  # its authority's
    async with create(tls=tls) as server, create(server, tls=tls) as client:
        assert server.stats["certificates_expiring"]
        assert client.stats["certificates_expiring"]
