"""Hosts and connections in memory. They implement the part of ``grpc.aio`` that the transport uses.

Connections live on the library's thread. Tests call :class:`Switch` from their own.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Sequence
from ipaddress import IPv4Address
from types import SimpleNamespace
from typing import Any, NoReturn

from rapid.errors import BindError
from rapid.overlay.member import Endpoint
from rapid.transport.grpc_import import grpc
from rapid.transport.grpc_options import Options
from rapid.transport.transport import virtual_hosts

Metadata = Sequence[tuple[str, str | bytes]]

# 240.0.0.0/4 is reserved, so no real host has one of these addresses
_addresses = itertools.count(int(IPv4Address("240.0.0.1")))


class Switch:
    """Knows the hosts of one network, and which of them reach each other."""

    def __init__(self) -> None:
        self.hosts: dict[str, Host] = {}
        self._side_of: dict[Host, int] = {}
        self._waiting: set[asyncio.Future[None]] = set()

    def add_host(self) -> Host:
        host = Host(self, str(IPv4Address(next(_addresses))))
        self.hosts[host.address] = virtual_hosts[host.address] = host
        return host

    def divide(self, side_of: dict[Host, int]) -> None:
        """Replace the partition. Hosts without a side share one."""
        self._side_of = side_of
        for waiter in self._waiting.copy():
            waiter.get_loop().call_soon_threadsafe(waiter.cancel)

    async def wait_for_route(self, one: Host, other: Host) -> None:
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

    def _is_routed(self, one: Host, other: Host) -> bool:
        side_of = self._side_of
        return side_of.get(one) == side_of.get(other)


class Host:
    """One address of a network."""

    def __init__(self, switch: Switch, address: str) -> None:
        self.switch = switch
        self.address = address
        self.servers: dict[int, Server] = {}
        self.crashed = False
        """While true, the host neither sends nor receives frames. The next member on it resets this."""

    def bind(self, port: int, service: grpc.GenericRpcHandler, options: Options) -> tuple[Server, int]:
        port = port or next(free for free in itertools.count(49152) if free not in self.servers)
        if port in self.servers:
            raise BindError(f"cannot listen on {self.address}:{port}: Address already in use")
        self.crashed = False
        self.servers[port] = Server(self, port, service)
        return self.servers[port], port

    def crash(self) -> None:
        """Drop all frames from now on, and break the connections to this host. Thread-safe."""
        self.crashed = True
        for server in list(self.servers.values()):
            server.loop.call_soon_threadsafe(server.break_connections)

    def dial(self, endpoint: Endpoint, options: Options) -> Connection:
        return Connection(self, endpoint)


class Server:
    """A listening port, in place of ``grpc.aio.Server``."""

    def __init__(self, host: Host, port: int, service: grpc.GenericRpcHandler) -> None:
        self.service = service
        self.loop = asyncio.get_running_loop()
        self.serving = False
        self.handlers: set[asyncio.Task[None]] = set()
        self._host = host
        self._port = port

    async def start(self) -> None:
        self.serving = True

    async def stop(self, grace: float) -> None:
        self.serving = False
        if self._host.servers.get(self._port) is self:
            del self._host.servers[self._port]
        self.break_connections()
        if self.handlers:
            await asyncio.wait(self.handlers)

    def break_connections(self) -> None:
        for handler in self.handlers:
            handler.cancel()


class Pipe:
    """One direction of a connection. A partition delays its frames, and its end."""

    def __init__(self, source: Host, target: Host) -> None:
        self._source = source
        self._target = target
        self._items: asyncio.Queue[Any] = asyncio.Queue()

    def put(self, item: object) -> None:
        if item is grpc.aio.EOF or not (self._source.crashed or self._target.crashed):
            self._items.put_nowait(item)

    async def get(self) -> Any:
        item = await self._items.get()
        await self._source.switch.wait_for_route(self._source, self._target)
        return item


class Connection:
    """The client's end, in place of a ``grpc.aio.Channel`` and its only call."""

    def __init__(self, host: Host, endpoint: Endpoint) -> None:
        self._host = host
        self._port = endpoint.port
        self._peer = host.switch.hosts.get(endpoint.host)
        self._requests = Pipe(host, self._peer or host)
        self._responses = Pipe(self._peer or host, host)
        self._method = ""
        self._metadata: Metadata = ()
        self._status = grpc.StatusCode.UNAVAILABLE, "socket closed"
        self._done = False

    def stream_stream(self, method: str) -> Callable[..., Connection]:
        def call(metadata: Metadata = ()) -> Connection:
            self._method, self._metadata = method, metadata
            return self

        return call

    async def initial_metadata(self) -> Metadata:
        """Connect, and return the server's greeting; it is empty when the stream was refused."""
        if self._peer is None:
            return self._refuse(grpc.StatusCode.UNAVAILABLE, "no route to host")
        await self._host.switch.wait_for_route(self._host, self._peer)
        server = self._peer.servers.get(self._port)
        if server is None or not server.serving or self._peer.crashed or self._host.crashed:
            return self._refuse(grpc.StatusCode.UNAVAILABLE, "connection refused")
        handler = server.service.service(SimpleNamespace(method=self._method))
        if handler is None:
            return self._refuse(grpc.StatusCode.UNIMPLEMENTED, "method not found")
        context = Context(self._metadata, self._requests, self._responses, self._end)
        task = asyncio.create_task(handler.stream_stream(None, context))
        server.handlers.add(task)
        task.add_done_callback(server.handlers.discard)
        task.add_done_callback(self._handler_ended)
        greeting = await self.read()
        return () if greeting is grpc.aio.EOF else tuple(greeting)

    async def read(self) -> Any:
        item = await self._responses.get()
        self._done = item is grpc.aio.EOF
        return item

    async def write(self, frame: bytes) -> None:
        if self._done:
            raise asyncio.InvalidStateError("the stream has ended")
        self._requests.put(frame)
        await asyncio.sleep(0)

    def done(self) -> bool:
        return self._done

    async def code(self) -> grpc.StatusCode:
        return self._status[0]

    async def details(self) -> str:
        return self._status[1]

    async def close(self) -> None:
        self._requests.put(grpc.aio.EOF)

    def _refuse(self, code: grpc.StatusCode, details: str) -> Metadata:
        self._status, self._done = (code, details), True
        return ()

    def _end(self, code: grpc.StatusCode, details: str) -> None:
        self._status = code, details
        self._responses.put(grpc.aio.EOF)

    def _handler_ended(self, task: asyncio.Task[None]) -> None:
        self._responses.put(grpc.aio.EOF)
        if not task.cancelled() and not isinstance(task.exception(), grpc.aio.AbortError):
            task.result()  # the loop logs an unexpected exception


class Context:
    """The server's end, in place of ``grpc.aio.ServicerContext``."""

    def __init__(
        self, metadata: Metadata, requests: Pipe, responses: Pipe, end: Callable[[grpc.StatusCode, str], None]
    ) -> None:
        self._metadata = metadata
        self._requests = requests
        self._responses = responses
        self._end = end

    def invocation_metadata(self) -> Metadata:
        return self._metadata

    async def send_initial_metadata(self, metadata: Metadata) -> None:
        self._responses.put(metadata)

    async def read(self) -> Any:
        return await self._requests.get()

    async def write(self, frame: bytes) -> None:
        self._responses.put(frame)
        await asyncio.sleep(0)

    async def abort(self, code: grpc.StatusCode, details: str) -> NoReturn:
        self._end(code, details)
        raise grpc.aio.AbortError(details)
