"""What the options of gRPC do on the wire.

test_limits.py and test_transport.py cover the limits on sizes, streams and connections, and the timeouts for
handshakes and unused connections.
"""

import asyncio
import os
import re
import socket
import sys
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest

from rapid._member.transport import grpc_options
from rapid._member.transport.streams import METHOD
from rapid.overlay.member import Endpoint
from rapid.settings import Settings
from tests.support.library_loop import on_library_loop
from tests.support.markers import SLOW
from tests.support.processes import run_command
from tests.support.waiting import until

from .test_limits import PREFACE, closed, http2
from .test_transport import peer

SETTINGS, PING = 4, 6
INITIAL_WINDOW_SIZE = b"\0\4"


class Relay:
    """Forwards connections, counts the client's pings, and can go silent while TCP stays up."""

    def __init__(self, to: Endpoint) -> None:
        self.to = self.at = to
        self.silent = False
        self.connections = 0
        self.pings: Counter[str] = Counter()
        self.ended: set[str] = set()
        self.writers: list[asyncio.StreamWriter] = []
        self.first_frame = b""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        upstream = await asyncio.open_connection(*self.to)
        self.writers += writer, upstream[1]
        await asyncio.gather(
            self._pump("client", reader, upstream[1]), self._pump("server", upstream[0], writer)
        )

    async def _pump(self, side: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            if side == "client":
                writer.write(await reader.readexactly(24))
            while True:
                header = await reader.readexactly(9)
                frame = header + await reader.readexactly(int.from_bytes(header[:3]))
                self.first_frame = self.first_frame or (frame if side == "client" else b"")
                self.pings[side] += header[3:5] == bytes([PING, 0])
                if not self.silent:
                    writer.write(frame)
        self.ended.add(side)


@asynccontextmanager
async def relay(to: Endpoint) -> AsyncIterator[Relay]:
    made = Relay(to)
    server = await asyncio.start_server(made.serve, "127.0.0.1", 0)
    made.at = Endpoint(*server.sockets[0].getsockname())
    try:
        yield made
    finally:
        server.close()
        for writer in made.writers:
            writer.close()


@pytest.mark.parametrize(
    ("side", "timeouts"),
    [
        pytest.param("client", ["KEEPALIVE"], marks=SLOW),
        ("server", ["SERVER_KEEPALIVE", "SERVER_PING_TIMEOUT"]),
    ],
)
@on_library_loop
async def test_an_unanswered_ping_ends_a_connection(
    monkeypatch: pytest.MonkeyPatch, side: str, timeouts: list[str]
) -> None:
    """gRPC's default of a minute is beyond the patience of ``until``."""
    for name in timeouts:
        monkeypatch.setattr(grpc_options, name, 0.3)
    async with peer() as a, peer() as b, relay(b.me) as link:
        a.say(link.at)
        await until(lambda: b.messages or a.failures)
        link.silent = True
        await until(lambda: side in link.ended)
        if side == "client":
            await until(lambda: a.failures)
            assert a.failures == [(link.at, False)], "silence does not show that the process has ended"


@pytest.mark.slow
@on_library_loop
async def test_an_idle_stream_is_pinged_for_ever_and_survives(monkeypatch: pytest.MonkeyPatch) -> None:
    """By default a client stops after two pings without data, and a server hangs up on the third."""
    monkeypatch.setattr(grpc_options, "KEEPALIVE", 1.0)
    async with peer() as a, peer() as b, relay(b.me) as link:
        a.say(link.at)
        await until(lambda: link.pings["client"] >= 6 or a.failures)
        assert not a.failures


@on_library_loop
async def test_no_ping_falls_between_slow_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(grpc_options, "KEEPALIVE", 1.0)
    slow, quick = Settings.lan(probe_interval=20), Settings.local()
    async with peer(settings=slow) as a, peer(settings=quick) as b, relay(b.me) as to_b, relay(a.me) as to_a:
        a.say(to_b.at)
        await until(lambda: b.messages)
        b.say(to_a.at)
        await until(lambda: to_a.pings["client"] >= 2)
        assert not to_b.pings["client"]


@on_library_loop
async def test_each_channel_has_its_own_connection_and_ignores_proxies(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with peer() as a, peer() as b, peer() as c, relay(c.me) as link, relay(c.me) as proxy:
        monkeypatch.setenv("grpc_proxy", f"http://{proxy.at}")
        for name in ("no_grpc_proxy", "no_proxy"):
            monkeypatch.delenv(name, raising=False)
        a.say(link.at)
        b.say(link.at)
        await until(lambda: len(c.messages) == 2 or proxy.connections)
        assert (link.connections, proxy.connections) == (2, 0)


@on_library_loop
async def test_a_channel_for_calls_has_a_large_window() -> None:
    async with peer() as a, peer() as b, relay(b.me) as link:
        options = grpc_options.call_channel_options(5.0)
        async with a.transport.dial(link.at, [link.at.host], options) as channel:
            call = channel.stream_stream(METHOD)()
            await call.initial_metadata()
            call.cancel()
        assert INITIAL_WINDOW_SIZE + grpc_options.CALL_WINDOW.to_bytes(4) in link.first_frame


@on_library_loop
async def test_the_connect_timeout_is_grpcs_own_too() -> None:
    """By default gRPC waits 20 s for a peer that accepts the connection and says nothing."""
    with socket.create_server(("127.0.0.1", 0)) as mute:
        at = Endpoint(*mute.getsockname())
        async with (
            peer() as a,
            a.transport.dial(at, [at.host], grpc_options.channel_options(Settings(), 0.2)) as channel,
        ):
            assert (await channel.stream_stream(METHOD)(timeout=15).code()).name == "UNAVAILABLE"


@pytest.mark.slow
@on_library_loop
async def test_a_server_pings_a_connection_without_streams(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, seconds in (("SERVER_KEEPALIVE", 0.3), ("SERVER_PING_TIMEOUT", 0.3), ("UNUSED_TIMEOUT", 600.0)):
        monkeypatch.setattr(grpc_options, name, seconds)
    async with peer() as b:
        reader, writer = await asyncio.open_connection(*b.me)
        writer.write(PREFACE + http2(SETTINGS, 1, 0))
        async with asyncio.timeout(45):
            await closed(reader)
        writer.close()


@pytest.mark.skipif(not hasattr(socket, "SO_REUSEPORT"), reason="this system cannot share ports")
@on_library_loop
async def test_no_other_process_can_share_the_port() -> None:
    async with peer() as b:
        with pytest.raises(OSError, match="in use"):
            socket.create_server(b.me, reuse_port=True).close()


def test_grpc_knows_the_experiment_that_the_agent_disables() -> None:
    # read from the source, because the oldest environment has none of the agent's extras
    source = (Path(grpc_options.__file__).parents[2] / "cli" / "agent.py").read_text(encoding="utf-8")
    (experiments,) = re.findall(r'^FEWER_THREADS = "(.*)"', source, re.MULTILINE)
    variables = {"GRPC_EXPERIMENTS": f"{experiments},-no_such_name", "GRPC_VERBOSITY": "ERROR"}
    command = [sys.executable, "-c", "import grpc; grpc.insecure_channel('ipv4:127.0.0.1:1').close()"]
    done = run_command(*command, env=os.environ | variables)
    assert re.findall(r"Unknown experiment: (\w+)", done.stderr) == ["no_such_name"]
