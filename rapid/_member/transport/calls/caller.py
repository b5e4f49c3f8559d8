"""Sends calls: the links from this member to the members that it calls."""

import asyncio
import contextlib
from functools import partial
from typing import Any, override

from rapid._base.concurrency.mailbox import Mailbox
from rapid._base.concurrency.originals import Lock
from rapid._base.grpc_import import grpc
from rapid._member.transport.calls.frames import (
    ABSENT,
    ADDRESSEE,
    CLOSE,
    FAILED,
    NODE_ID,
    OVERLOADED,
    REFUSED,
    REQUEST,
    RESPONSE,
    SENDER,
    Inbox,
    Message,
    Outbox,
    Payload,
)
from rapid._member.transport.calls.service import Budget, Service
from rapid._member.transport.calls.turns import Turns
from rapid._member.transport.failures import TIMED_OUT, read_connection_failure, read_details
from rapid._member.transport.grpc_options import call_channel_options
from rapid._member.transport.handshake import CLOSED_UNEXPLAINED, is_closure
from rapid._member.transport.outbound_stream import (
    CONNECT_TIMEOUT,
    CONNECT_TIMEOUT_BUSY,
    await_greeting,
    has_connected,
    read_error,
    resolve,
)
from rapid._member.transport.resolver import LOOKUP_TIMEOUTS
from rapid._member.transport.streams import CALLS_METHOD, ENDED
from rapid.errors import CallError, NotExecuted, OutcomeUnknown, Overloaded, ServiceAbsent, WireError
from rapid.overlay.member import Endpoint
from rapid.settings import stretch
lazy from rapid._member.transport.calls.server import CallServer
lazy from rapid._member.transport.transport import Transport

CALLER_CALLS_LIMIT = 1024
"""The most calls in flight from this member to one service of one peer."""
CALLER_BYTES_LIMIT = 128 * 1024 * 1024
"""The most bytes in the requests that are in flight to one service of one peer."""
RECONNECT_PAUSE = 0.02
"""Seconds between the end of a link and the next connection to its peer, which prevents a busy loop."""

_TIMED_OUT = "the connection timed out"
_ERRORS: dict[int, type[CallError]] = {
    REFUSED: NotExecuted,
    ABSENT: ServiceAbsent,
    OVERLOADED: Overloaded,
    FAILED: OutcomeUnknown,
}


class Displaced(NotExecuted):
    """The receiver has closed the stream before it read the request. Callers see a plain ``NotExecuted``."""


class Call(Message):
    """A request, and the future that its caller awaits."""

    __slots__ = ("future", "is_background", "link", "mailbox", "to")

    def __init__(
        self,
        call_id: int,
        to: Endpoint,
        name: bytes,
        payload: bytes,
        max_wait: float,
        mailbox: Mailbox,
        head: bytes = b"",
    ) -> None:
        super().__init__(REQUEST, call_id, payload, name, max_wait, head)
        self.to = to
        self.mailbox = mailbox
        self.future: asyncio.Future[Payload | CallError] = mailbox.loop.create_future()
        self.link: Link | None = None
        self.is_background = False

    def settle(self, outcome: Payload | CallError) -> None:
        """Wake the caller, unless it has stopped waiting. Thread-safe."""
        if not self.mailbox.is_here:
            self.mailbox.post(self.settle, outcome)
        elif not self.future.done():
            self.future.set_result(outcome)

    def error(self, kind: type[CallError], reason: str) -> CallError:
        verdict = "was not executed" if issubclass(kind, NotExecuted) else "may have been executed"
        return kind(f"the call to {self.to} {verdict}: {reason}")


class Link:
    """The calls in flight to one peer. An ended link is never reopened, so no call is sent twice."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        self.pending: dict[int, Call] = {}
        self.ended = False
        self._loop = transport.loop
        self.last_used = self._loop.time()
        self._budgets: dict[bytes, Budget] = {}
        """The number and size of the calls in flight, by service."""
        self._lock = Lock()
        """Guards the calls in flight and their budgets, for the local link."""

    def submit(self, call: Call) -> None:
        """Send a call, or fail it when too many are in flight."""
        with self._lock:
            budget = self._budgets.get(call.name) or Budget(CALLER_CALLS_LIMIT, CALLER_BYTES_LIMIT)
            if fits := budget.acquire(call.size):
                call.link, self.pending[call.id], self._budgets[call.name] = self, call, budget
        if fits:
            self._send(call)
        else:
            call.settle(call.error(Overloaded, str(budget)))

    def forget(self, call_id: int) -> Call | None:
        """Remove and return a call, or return None when it is no longer in flight."""
        with self._lock:
            if (call := self.pending.pop(call_id, None)) is not None:
                (budget := self._budgets[call.name]).release(call.size)
                if not budget.calls:
                    del self._budgets[call.name]
        return call

    def end(
        self, reason: str, *, sent: type[CallError] = OutcomeUnknown, unsent: type[CallError] = NotExecuted
    ) -> None:
        """Fail all calls in flight: with the error ``sent`` if they were sent, and else with ``unsent``."""
        self.ended = True
        self.last_used = self._loop.time()
        with self._lock:
            pending, self.pending = self.pending, {}
        for call in pending.values():
            call.settle(call.error(sent if self._was_sent(call) else unsent, reason))

    def _was_sent(self, call: Call) -> bool:
        return call.take() is None

    def _send(self, call: Call) -> None:
        raise NotImplementedError

    def _complete(self, call_id: int, kind: int, payload: Payload) -> None:
        if (call := self.forget(call_id)) is None:
            return
        if kind == RESPONSE:
            call.settle(payload)
        else:
            call.settle(call.error(_ERRORS[kind], str(payload, errors="replace")))


class LocalLink(Link):
    """The calls of this member to itself. Thread-safe.

    They have the same limits as the others, and need neither a connection nor the library's thread.
    """

    def __init__(self, transport: Transport, server: CallServer) -> None:
        super().__init__(transport)
        self._server = server

    @override
    def _send(self, call: Call) -> None:
        if self.transport.closed:  # checked once the call is pending, so that a later close fails it
            self._complete(call.id, REFUSED, b"this member is closed")
            return
        if (payload := call.take()) is None:
            return
        admitted = self._server.admit(call.name, call.size)
        if isinstance(admitted, Service):
            admitted.dispatch(
                call.to, call.head + payload, call.max_wait, partial(self._reply, call, admitted)
            )
        else:
            self._complete(call.id, *admitted)

    def _reply(self, call: Call, service: Service, kind: int, payload: bytes) -> None:
        service.release(call.size, len(payload))
        self._complete(call.id, kind, payload)


class RemoteLink(Link):
    """The calls to another member, on a connection of their own so that probes never queue behind them.

    It runs on the library's thread.
    """

    def __init__(
        self, transport: Transport, turns: Turns, node_id: bytes, peer: Endpoint, not_before: float
    ) -> None:
        super().__init__(transport)
        self.node_id = node_id
        """The node id with which this member has identified itself to the peer."""
        self._peer = peer
        self._outbox = Outbox()
        self._inbox = Inbox(self._admit)
        self._channel: grpc.aio.Channel | None = None
        self._turn: asyncio.Future[bool] = self._loop.create_future()
        """Done when the link may connect: True after waiting for a turn, False after :meth:`hurry`."""
        self._tasks = [transport.spawn(self._run(turns, not_before))]

    @override
    def end(
        self, reason: str, *, sent: type[CallError] = OutcomeUnknown, unsent: type[CallError] = NotExecuted
    ) -> None:
        if self.ended:
            return
        super().end(reason, sent=sent, unsent=unsent)
        self._outbox.clear()
        # a task keeps the stream alive, and the stream keeps its connection open
        tasks, self._tasks = self._tasks, []
        for task in tasks:
            if task is not asyncio.current_task():
                task.cancel()
        if self._channel is not None:
            self.transport.spawn(self._channel.close())
            self._channel = None

    def notify(self, notice: Message) -> None:
        """Send a message that gets no reply."""
        self.last_used = self._loop.time()
        self._outbox.put(notice)
        self.hurry()

    def hurry(self) -> None:
        """Connect without waiting for a turn."""
        if not self._turn.done():
            self._turn.set_result(False)

    @override
    def _was_sent(self, call: Call) -> bool:
        return call is not self._outbox.partial and super()._was_sent(call)

    @override
    def _send(self, call: Call) -> None:
        self.last_used = self._loop.time()
        self._outbox.put(call)
        if not call.is_background:
            self.hurry()

    async def _run(self, turns: Turns, not_before: float) -> None:
        try:
            if (pause := not_before - self._loop.time()) > 0:
                await asyncio.sleep(pause)
            turns.request(self._turn)
            try:
                is_unneeded = await self._turn and not self.pending
                stream = None if is_unneeded else await self._connect()
            finally:
                turns.release(self._turn)
            if stream is not None:
                self._tasks.append(self.transport.spawn(self._write(stream)))
                await self._read(stream)
        except TimeoutError:
            self.transport.outages.failed(self._peer, TIMED_OUT)
            self.end(_TIMED_OUT)
        except OSError as error:
            self.transport.outages.failed(self._peer, read_error(error))
            self.end(str(error))
        except WireError:
            self.transport.stats["malformed:call"] += 1
            self.end("it sent a malformed reply")
        except ENDED:
            pass
        finally:
            self.end("the connection broke")

    async def _connect(self) -> Any:
        """Open and return a gRPC stream to the peer. If that fails, fail all calls and return None.

        Requests wait until the peer accepts the stream, so a peer that is gone or refuses has received none.
        """
        transport = self.transport
        timeout = max(CONNECT_TIMEOUT, transport.settings.probe_interval)
        longest = max(timeout, stretch(CONNECT_TIMEOUT_BUSY, transport.settings))
        addresses = await resolve(transport.resolver, self._peer.host, LOOKUP_TIMEOUTS * timeout)
        self._channel = transport.dial(self._peer, addresses, call_channel_options(longest))
        metadata = ((SENDER, str(transport.me).encode()), (NODE_ID, bytes(self.node_id)))
        addressee = ADDRESSEE, str(self._peer).encode()
        stream = self._channel.stream_stream(CALLS_METHOD)(
            metadata=(*metadata, addressee, *transport.introduction)
        )
        self._tasks.append(watch := transport.spawn(self._watch_opening(addresses, timeout)))
        greeting = await await_greeting(stream, longest)
        watch.cancel()
        if greeting:
            transport.outages.reached(self._peer)
            return stream
        transport.resolver.forget(self._peer.host)
        code, details = await stream.code(), str(await stream.details() or "")
        if code is grpc.StatusCode.UNAVAILABLE:
            transport.outages.failed(self._peer, read_connection_failure(details))
        if code is grpc.StatusCode.UNIMPLEMENTED:
            self.end("it serves no calls: it has not entered a context that takes them", unsent=ServiceAbsent)
        elif code is grpc.StatusCode.UNAVAILABLE and is_closure(details):
            self.end(str(CLOSED_UNEXPLAINED))
        else:
            self.end(
                str(read_details(details)),
                unsent=Overloaded if code is grpc.StatusCode.RESOURCE_EXHAUSTED else NotExecuted,
            )
        return None

    async def _watch_opening(self, addresses: tuple[str, ...], seconds: float) -> None:
        """Fail the waiting calls every ``seconds``, but keep the attempt while a process listens there.

        That process is only slow, and another handshake would add to its load.
        """
        while not self.ended:
            await asyncio.sleep(seconds)
            self.transport.outages.failed(self._peer, TIMED_OUT)
            for call in list(self.pending.values()):
                call.take()
                self._complete(call.id, REFUSED, _TIMED_OUT.encode())
            with contextlib.suppress(OSError):
                if has_connected(self._channel) or await self.transport.listens(addresses, self._peer.port):
                    continue
            self.end(_TIMED_OUT)

    async def _write(self, stream: Any) -> None:
        # after a failed write the reader ends the link: it may still find replies, and the peer's CLOSE
        with contextlib.suppress(*ENDED):
            try:
                await self._outbox.write_to(stream)
            except TimeoutError:
                self.end("it does not read its requests")

    async def _read(self, stream: Any) -> None:
        while not self.ended and (frame := await stream.read()) is not grpc.aio.EOF:
            self._receive(frame)
            del frame  # the next one may be long in coming

    def _receive(self, frame: bytes) -> None:
        for kind, call_id, payload in self._inbox.unpack(frame):
            if kind == CLOSE:
                self.end("it closed the connection first", sent=Displaced, unsent=Displaced)
                return
            self._complete(call_id, kind, payload)

    def _admit(self, kind: int, call_id: int, name: bytes, size: int, max_wait: float) -> bool:
        if kind not in (RESPONSE, CLOSE) and kind not in _ERRORS:
            raise WireError("call")
        return kind == CLOSE or call_id in self.pending
