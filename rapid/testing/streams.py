"""In-memory stand-ins for the parts of ``grpc.aio`` that the transport uses. Networks supply the pipes."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any, NoReturn, Protocol

from rapid._base.grpc_import import grpc
from rapid._member.transport.grpc_options import Options
from rapid.errors import BindError

type Metadata = Sequence[tuple[str, str | bytes]]

EOF = grpc.aio.EOF
BROKEN = grpc.StatusCode.UNAVAILABLE, "socket closed"
"""The gRPC status of a stream that has ended without an explicit status."""


class Frames(Protocol):
    """The interface for passing messages in one direction of an in-memory connection."""

    def send(self, item: object) -> None: ...
    def shut(self) -> None: ...
    async def write(self, frame: bytes) -> None: ...
    async def read(self) -> Any: ...


class Server:
    """A listening port, in place of ``grpc.aio.Server``. It adds itself to its host's ``servers``."""

    def __init__(
        self, servers: dict[int, Server], address: str, port: int, service: Any, options: Options
    ) -> None:
        self.port = port or next(free for free in range(49152, 65536) if free not in servers)
        if self.port in servers:
            raise BindError(f"cannot listen on {address}:{port}: Address already in use")
        self.service = service
        self.options = dict(options)
        self.loop = asyncio.get_running_loop()
        self.serving = False
        # a dict keeps them in order, so that a run in virtual time repeats
        self.handlers: dict[asyncio.Task[None], None] = {}
        self._servers = servers
        servers[self.port] = self

    async def start(self) -> None:
        self.serving = True

    async def stop(self, grace: float) -> None:
        self.serving = False
        if self._servers.get(self.port) is self:  # after a crash, the next process may have the port
            del self._servers[self.port]
        self.break_connections()
        if self.handlers:
            await asyncio.wait(self.handlers)

    def break_connections(self) -> None:
        for handler in self.handlers:
            handler.cancel()


class Stream(ABC):
    """The client's end of an in-memory stream. It replaces a ``grpc.aio.Channel`` and its only call."""

    _requests: Frames
    _responses: Frames

    def __init__(self) -> None:
        self._method = ""
        self._metadata: Metadata = ()
        self._status = BROKEN
        self._done = False

    def stream_stream(self, method: str) -> Callable[..., Stream]:
        def call(metadata: Metadata = ()) -> Stream:
            self._method, self._metadata = method, metadata
            return self

        return call

    async def initial_metadata(self) -> Metadata:
        """Connect, and return the server's greeting; it is empty when the stream was refused."""
        if (refusal := await self._connect()) is not None:
            self._status, self._done = (grpc.StatusCode.UNAVAILABLE, refusal), True
            return ()
        greeting = await self.read()
        return () if greeting is EOF else tuple(greeting)

    async def read(self) -> Any:
        item = await self._responses.read()
        self._done = item is EOF
        return item

    def done(self) -> bool:
        return self._done

    async def code(self) -> grpc.StatusCode:
        return self._status[0]

    async def details(self) -> str:
        return self._status[1]

    @abstractmethod
    async def _connect(self) -> str | None:
        """Start connecting, which leads to :meth:`_accept`. Return the reason if that fails, else None."""

    @abstractmethod
    def _end(self, code: grpc.StatusCode, details: str) -> None:
        """End the stream at the server, with a status."""

    def _accept(self, server: Server) -> None:
        """Start the server's handler, on its loop."""
        if not server.serving:
            self._end(*BROKEN)
        elif (handler := server.service.service(SimpleNamespace(method=self._method))) is None:
            self._end(grpc.StatusCode.UNIMPLEMENTED, "method not found")
        else:
            context = Context(self._metadata, self._requests, self._responses, self._end)
            task = server.loop.create_task(handler.stream_stream(None, context))
            server.handlers[task] = None
            task.add_done_callback(server.handlers.pop)
            task.add_done_callback(self._handler_ended)

    def _handler_ended(self, task: asyncio.Task[None]) -> None:
        self._responses.shut()
        if not task.cancelled() and not isinstance(task.exception(), grpc.aio.AbortError):
            task.result()  # the loop reports an unexpected exception, which fails a run in virtual time


class Context:
    """The server's end, in place of ``grpc.aio.ServicerContext``."""

    def __init__(
        self,
        metadata: Metadata,
        requests: Frames,
        responses: Frames,
        end: Callable[[grpc.StatusCode, str], None],
    ) -> None:
        self._metadata = metadata
        self._responses = responses
        self._end = end
        self.read, self.write = requests.read, responses.write

    def invocation_metadata(self) -> Metadata:
        return self._metadata

    async def send_initial_metadata(self, metadata: Metadata) -> None:
        self._responses.send(metadata)

    async def abort(self, code: grpc.StatusCode, details: str) -> NoReturn:
        self._end(code, details)
        raise grpc.aio.AbortError(details)
