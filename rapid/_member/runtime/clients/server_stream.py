"""The stream on which a client reads the views of one server. Runs on the library's thread."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import closing, suppress
from traceback import clear_frames
from typing import NoReturn

from rapid._base.grpc_import import grpc
from rapid._member.runtime.clients import LONGEST_POLL, NO_QUORUM, POLL_AFTER, SILENCE
from rapid._member.runtime.clients.search import Search
from rapid._member.transport.failures import read_connection_failure, read_details
from rapid._member.transport.grpc_options import channel_options
from rapid._member.transport.handshake import CLOSED_UNEXPLAINED, is_closure
from rapid._member.transport.outbound_stream import await_greeting, has_connected, resolve
from rapid._member.transport.streams import ENDED, FOLLOW_METHOD
from rapid._member.transport.transport import Transport
from rapid.errors import WireError
from rapid.overlay.member import Endpoint
from rapid.proto.frames import FrameReader
from rapid.protocol.messages import Message
from rapid.protocol.reasons import Reason


class Unusable(Exception):
    """A server gives this client no current view."""

    def __init__(self, reason: Reason) -> None:
        super().__init__(str(reason))
        self.reason = reason


class NoQuorum(Unusable):
    """The server has lost its quorum."""


class Unexplained(Unusable):
    """The server has closed the connection at once, and was not asked why."""


class ServerStream:
    """The newest attempt of a search to follow a server."""

    def __init__(self, transport: Transport, server: Endpoint, search: Search) -> None:
        self._transport, self._server, self._search = transport, server, search
        self._rotation, self._timeout = search.rotation(server), search.timeout
        self._channel: grpc.aio.Channel | None = None
        self.poll_after: float | None = None
        """The seconds after which to ask again, if the server has no room to keep this stream."""

    @property
    def has_connected(self) -> bool:
        """Whether the stream is under way, and has its connection."""
        return has_connected(self._channel)

    async def read(self) -> AsyncGenerator[Message]:
        """Open the stream, and yield its messages until it fails.

        Raises :class:`Unusable`, :class:`WireError` or OSError, which includes a timeout.
        """
        transport, server, greeting = self._transport, self._server, {}
        settings, metadata = transport.settings, transport.introduction
        addresses = await resolve(transport.resolver, server.host, self._timeout)
        first = self._rotation % len(addresses)
        addresses = addresses[first:] + addresses[:first]
        options = channel_options(settings, 2 * self._timeout)
        channel = self._channel = transport.dial(server, addresses, options)
        try:
            call = channel.stream_stream(FOLLOW_METHOD)(metadata=metadata)
            with closing(FrameReader(settings.message_limit)) as reader, suppress(*ENDED):
                greeting = dict(await await_greeting(call, self._timeout))
                if POLL_AFTER in greeting:
                    self.poll_after = _read_pause(greeting[POLL_AFTER])
                while greeting:
                    async with asyncio.timeout(SILENCE):
                        frame = await call.read()
                    if frame is grpc.aio.EOF:
                        break
                    for messages in reader.steps(reader.open(frame), _raise):
                        for message in messages:
                            yield message
                        await asyncio.sleep(0)
            code, details = await call.code(), str(await call.details() or "")
        except BaseException as error:
            clear_frames(error.__traceback__)  # they refer to the call, and a cancelled task keeps them
            raise
        finally:
            call = self._channel = None  # a call keeps its connection open, even after its channel is closed
            transport.spawn(channel.close())
        transport.resolver.forget(server.host)
        if code.name == NO_QUORUM:
            raise NoQuorum(Reason(details))
        if code is grpc.StatusCode.UNIMPLEMENTED:
            raise Unusable(Reason("it is starting, or is no member"))
        if code is not grpc.StatusCode.UNAVAILABLE:
            raise Unusable(read_details(details))
        if (
            not greeting
            and is_closure(details)
            and not self._search.may_diagnose(server, transport.loop.time())
        ):
            raise Unexplained(CLOSED_UNEXPLAINED)
        problem = None if greeting else await transport.explain_handshake(details, addresses, server.port)
        raise Unusable(problem or read_connection_failure(details))


def _read_pause(milliseconds: str) -> float:
    try:
        return min(max(int(milliseconds), 0), 1000 * LONGEST_POLL) / 1000
    except ValueError:
        raise WireError("client") from None


def _raise(error: WireError) -> NoReturn:
    raise error
