"""Hosts and connections in memory, in real time.

Connections run on the library's thread. Tests call :class:`Switch` from their own thread.
"""

import asyncio
import itertools
from ipaddress import IPv4Address
from typing import Any, override

from rapid._base.grpc_import import grpc
from rapid._member.transport.grpc_options import Options
from rapid._member.transport.virtual import virtual_hosts
from rapid.overlay.member import Endpoint
from rapid.testing.streams import EOF, Server, Stream

# 240.0.0.0/4 is reserved, so no real host has one of these addresses
_addresses = itertools.count(int(IPv4Address("240.0.0.1")))


class Switch:
    """Knows the hosts of one network, and which of them reach each other."""

    def __init__(self) -> None:
        self.hosts: dict[str, InProcessHost] = {}
        self._side_of: dict[InProcessHost, int] = {}
        self._waiting: set[asyncio.Future[None]] = set()

    def add_host(self) -> InProcessHost:
        host = InProcessHost(self, str(IPv4Address(next(_addresses))))
        self.hosts[host.address] = virtual_hosts[host.address] = host
        return host

    def divide(self, side_of: dict[InProcessHost, int]) -> None:
        """Set the partition, given each host's side. Hosts that are not listed form one more side."""
        self._side_of = side_of
        for waiter in self._waiting.copy():
            waiter.get_loop().call_soon_threadsafe(waiter.cancel)

    async def wait_for_route(self, one: InProcessHost, other: InProcessHost) -> None:
        """Return once no partition lies between two hosts."""
        while not self._is_routed(one, other):
            waiter = asyncio.get_running_loop().create_future()
            self._waiting.add(waiter)
            try:
                if not self._is_routed(one, other):  # divide() may have missed the waiter
                    await asyncio.wait([waiter])
            finally:
                self._waiting.discard(waiter)

    def close(self) -> None:
        for address in self.hosts:
            virtual_hosts.pop(address, None)

    def _is_routed(self, one: InProcessHost, other: InProcessHost) -> bool:
        side_of = self._side_of
        return side_of.get(one) == side_of.get(other)


class InProcessHost:
    """One host of a real-time test network: an address and the servers that listen on it."""

    def __init__(self, switch: Switch, address: str) -> None:
        self.switch = switch
        self.address = address
        self.servers: dict[int, Server] = {}
        self.crashed = False
        """While true, the host neither sends nor receives frames. The next member on it resets this."""

    def bind(self, port: int, service: grpc.GenericRpcHandler, options: Options) -> tuple[Server, int]:
        server = Server(self.servers, self.address, port, service, options)
        self.crashed = False
        return server, server.port

    def crash(self) -> None:
        """Drop all frames from now on, and break the connections to this host. Thread-safe."""
        self.crashed = True
        for server in list(self.servers.values()):
            server.loop.call_soon_threadsafe(server.break_connections)

    def dial(self, endpoint: Endpoint, options: Options) -> Connection:
        return Connection(self, endpoint)


class Pipe:
    """One direction of a connection. A partition delays its frames, and its end."""

    def __init__(self, source: InProcessHost, target: InProcessHost) -> None:
        self._source = source
        self._target = target
        self._items: asyncio.Queue[Any] = asyncio.Queue()

    def send(self, item: object) -> None:
        if not (self._source.crashed or self._target.crashed):
            self._items.put_nowait(item)

    def shut(self) -> None:
        self._items.put_nowait(EOF)

    async def write(self, frame: bytes) -> None:
        self.send(frame)
        await asyncio.sleep(0)

    async def read(self) -> Any:
        item = await self._items.get()
        await self._source.switch.wait_for_route(self._source, self._target)
        return item


class Connection(Stream):
    """A stream between two hosts of a switch."""

    def __init__(self, host: InProcessHost, endpoint: Endpoint) -> None:
        super().__init__()
        self._host = host
        self._port = endpoint.port
        self._peer = host.switch.hosts.get(endpoint.host)
        self._requests = Pipe(host, self._peer or host)
        self._responses = Pipe(self._peer or host, host)

    @override
    async def _connect(self) -> str | None:
        if self._peer is None:
            return "no route to host"
        await self._host.switch.wait_for_route(self._host, self._peer)
        server = self._peer.servers.get(self._port)
        if server is None or not server.serving or self._peer.crashed or self._host.crashed:
            return "connection refused"
        self._accept(server)
        return None

    async def write(self, frame: bytes) -> None:
        if self._done:
            raise asyncio.InvalidStateError("the stream has ended")
        await self._requests.write(frame)

    async def close(self) -> None:
        self._requests.shut()

    @override
    def _end(self, code: grpc.StatusCode, details: str) -> None:
        self._status = code, details
        self._responses.shut()
