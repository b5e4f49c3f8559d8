"""The two ends of a WebSocket or a stream: at its client's server, and at the owner of its key."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from rapid.errors import LeaseLost, WireError
from rapid.integrations.asgi.failures import UnknownOutcomes
from rapid.integrations.asgi.messages import (
    DENIAL,
    EVENT_STREAM,
    UNKNOWN,
    Message,
    Receive,
    Scope,
    Send,
    decode_message,
    encode_message,
    header,
    respond,
)
from rapid.integrations.asgi.tunnels import WINDOW, Tunnel

DONE, FAILED, MOVED = b"done", b"failed", b"moved"
"""How the application has ended on the owner: it returned, raised, or was cancelled with its shard."""
MESSAGE_LIMIT = 63 * 1024 * 1024
"""The most bytes in a forwarded WebSocket message, which travels in one call."""
_REFUSALS = ("websocket.close", f"{DENIAL}.start")
_ABNORMAL, _TOO_BIG, _INTERNAL_ERROR, _SERVICE_RESTART = 1006, 1009, 1011, 1012
_CLOSES = {DONE: (1000, ""), FAILED: (_INTERNAL_ERROR, "")}
_PRIVATE_CODES = 3000
"""Added to a close code that the server refuses to send: daphne takes only 1000, and 3000 to 4999."""


class Client:
    """Wraps a client's ASGI connection, to limit the request body and to finish unfinished responses."""

    def __init__(
        self, scope: Scope, receive: Receive, send: Send, body_limit: int, unknown: UnknownOutcomes
    ) -> None:
        self.scope = scope
        self._unknown = unknown
        self._receive = receive
        self._send = send
        self._body_limit = body_limit
        self._size = 0
        self._last: Message = {"type": ""}
        self._is_events = False
        self.is_gone = False
        self._is_refused = False

    @property
    def is_too_large(self) -> bool:
        return self._size > self._body_limit

    async def receive(self) -> Message:
        if self._is_refused:  # servers differ in what follows a refusal, and granian's worker dies of it
            return {"type": "websocket.disconnect", "code": _ABNORMAL}
        if not self.is_too_large:
            message = await self._receive()
            self.is_gone |= message["type"].endswith(".disconnect")
            self._size += len(message.get("body", b""))
            if not self.is_too_large:
                return message
        return {"type": "http.disconnect"}

    async def send(self, message: Message) -> None:
        if self.is_too_large:
            await asyncio.sleep(0)  # an application that keeps sending must not block the event loop
            return
        self._is_refused |= not self._last["type"] and message["type"] in _REFUSALS
        self._last = message
        self._is_events = self._is_events or header(message, b"content-type").startswith(EVENT_STREAM)
        await self._send(message)

    async def finish(self, how: bytes) -> None:
        """Send the error response or the close that the application did not send.

        ``how`` says how the application ended: ``DONE``, ``FAILED``, or anything else if the shard is gone.
        """
        last, kind = self._last, self._last["type"]
        is_open = kind in ("websocket.accept", "websocket.send")
        if self.is_gone or (how == DONE and not (self.is_too_large or is_open)):
            return
        if not kind and self.is_too_large:
            await respond(self.scope, self._send, 413, f"The body is larger than {self._body_limit} bytes.")
        elif not kind and how == FAILED:
            await respond(self.scope, self._send, 500, "Internal Server Error")
        elif not kind:  # also for a WebSocket: closing its handshake means 403, after which clients give up
            await self.answer_unknown("the owner has stopped serving the shard, or does not answer")
        elif is_open:  # also after a return, or daphne would leave it open
            with suppress(OSError, RuntimeError):  # the client has disconnected unnoticed
                await self.close(*_CLOSES.get(how, (_SERVICE_RESTART, "the shard moved")))
        elif self._is_events and how != FAILED and last.get("more_body", kind == "http.response.start"):
            # clients of events reconnect; another response stays unfinished, so its client sees an error
            await self._send({"type": "http.response.body"})

    async def answer_unknown(self, reason: str) -> None:
        """Answer with status 504. The reason goes only to the log, because it may name members."""
        self._unknown.report(self.scope, reason)
        await respond(self.scope, self._send, 504, "The request may have been executed.", UNKNOWN)

    async def close(self, code: int, reason: str = "") -> None:
        """Close an accepted WebSocket with one of the standard codes."""
        self._last = {"type": "websocket.close", "code": code, "reason": reason}
        try:
            await self._send(self._last)
        except Exception as error:
            if "invalid close code" not in str(error):
                raise
            await self._send({**self._last, "code": code + _PRIVATE_CODES})


async def relay(client: Client, tunnel: Tunnel) -> None:
    """Pass the messages of a client to the owner, and those of the owner back, until either ends."""

    async def upload() -> None:
        try:
            while True:
                message = await client.receive()
                if not await _send(tunnel, message) or message["type"].endswith(".disconnect"):
                    return
        except _TooBigError:
            await client.close(_TOO_BIG)
            tunnel.close()
        except Exception:
            tunnel.close()
            raise

    uploading = asyncio.create_task(upload())
    try:
        await download(client, tunnel, uploading.done)
    finally:
        tunnel.close()
        uploading.cancel()


async def download(client: Client, tunnel: Tunnel, is_over: Callable[[], bool]) -> None:
    """Relay the owner's messages to a client, until the tunnel ends or the client disconnects.

    ``is_over`` returns whether the client has disconnected.
    """
    try:
        while (message := await _receive(tunnel)) is not None:
            try:
                await client.send(message)
            except RuntimeError:
                # a server refuses messages once it has reported the disconnect, which the owner learns later
                if not is_over():
                    raise
        await client.finish(tunnel.reason or MOVED)
    except OSError:
        return  # the client has gone


class Remote:
    """The ``receive`` and ``send`` of an application whose client is connected to another member."""

    def __init__(self, scope: Scope, tunnel: Tunnel) -> None:
        self.has_answered = False
        """Whether a whole HTTP response was sent."""
        self._has_sent = False
        self._tunnel = tunnel
        self._is_websocket = scope["type"] == "websocket"
        self._disconnect: Message | None = None
        self._reading = asyncio.Lock()

    @property
    def can_answer(self) -> bool:
        return not (self._is_websocket or self._has_sent)

    def is_routine(self, error: Exception) -> bool:
        is_gone = self._disconnect is not None or self._tunnel.reason is not None
        return isinstance(error, LeaseLost) or (is_gone and isinstance(error, ConnectionResetError))

    async def receive(self) -> Message:
        async with self._reading:
            if self._disconnect is not None:
                return self._disconnect
            message = await _receive(self._tunnel)
            if message is None and self._is_websocket:
                message = {"type": "websocket.disconnect", "code": _ABNORMAL}
            elif message is None:
                message = {"type": "http.disconnect"}
            if message["type"].endswith(".disconnect"):
                self._disconnect = message
            return message

    async def send(self, message: Message) -> None:
        self._has_sent = True
        self.has_answered = message["type"] == "http.response.body" and not message.get("more_body")
        if self._disconnect is None and await _send(self._tunnel, message):
            return
        if self._is_websocket:
            raise ConnectionResetError("the client has disconnected")
        await asyncio.sleep(0)  # an application that keeps sending must not block the event loop


class _TooBigError(ValueError):
    pass


async def _receive(tunnel: Tunnel) -> Message | None:
    """Return the next message, or None at the end of the tunnel."""
    while (data := await tunnel.receive()) is not None:
        if data:  # an empty one only opens the tunnel of an ordinary request
            try:
                return decode_message(data)
            except WireError:
                tunnel.reject()
    return None


async def _send(tunnel: Tunnel, message: Message) -> bool:
    """Send an ASGI message to the peer, splitting a long body. Return False if the tunnel has ended."""
    body = message.get("body", b"")
    last = max(0, len(body) - 1) // WINDOW * WINDOW
    for start in range(0, last, WINDOW):
        piece = {**message, "body": body[start : start + WINDOW], "more_body": True}
        if not await tunnel.send(encode_message(piece)):
            return False
    data = message.get("bytes") or b""
    if len(data) <= MESSAGE_LIMIT:  # encoding copies it
        data = encode_message({**message, "body": body[last:]} if last else message)
    if len(data) > MESSAGE_LIMIT:
        raise _TooBigError(f"a forwarded message has {len(data)} bytes, and the limit is {MESSAGE_LIMIT}")
    return await tunnel.send(data)
