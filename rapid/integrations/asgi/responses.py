"""Buffers the response to an ordinary request, until it is complete or turns out to be a stream.

Only the response decides whether to stream, because a client must not choose its own timeout and limits.
"""

import asyncio
from collections.abc import Awaitable, Callable

from rapid.errors import LeaseLost, StateError
from rapid.integrations.asgi.messages import (
    EVENT_STREAM,
    Message,
    Send,
    encode_response,
    encode_unknown,
    header,
)

type BeginStream = Callable[[bool], Awaitable[Send | None]]
"""Starts a stream, given whether it is an event stream. Returns its ``send``, or None if refused."""


class Recorder:
    """Provides ``receive`` and ``send`` for an ordinary request, and buffers the application's response.

    ``gone`` is set once nobody waits for the response. ``watch`` is called whenever the application waits for
    the client's disconnect.
    """

    def __init__(
        self,
        body: bytes,
        limit: int,
        gone: asyncio.Event,
        watch: Callable[[], None],
        begin: BeginStream,
    ) -> None:
        self.start: Message = {}
        self.body = bytearray()
        self.is_complete = False
        self.stream: Send | None = None
        self._unread: list[Message] = [{"type": "http.request", "body": body, "more_body": False}]
        self._limit = limit
        self._gone = gone
        self._watch = watch
        self._begin = begin

    async def receive(self) -> Message:
        if self._unread:
            return self._unread.pop()
        # Once the client is gone, return without awaiting, because is_disconnected() cancels any wait.
        if not self._gone.is_set():
            self._watch()
            await self._gone.wait()
        return {"type": "http.disconnect"}

    async def send(self, message: Message) -> None:
        if self.stream is not None:
            await self.stream(message)
        elif message["type"] == "http.response.start":
            self.start = {**message, "headers": list(message.get("headers", ()))}
            self.body.clear()  # the answer to an exception replaces an unfinished response
            if self._has_events:
                await self._try_stream()
        elif message["type"] == "http.response.body":
            await self._add(message.get("body", b""), has_more=message.get("more_body", False))

    @property
    def can_answer(self) -> bool:
        return self.stream is None and not self.is_complete

    def is_routine(self, error: Exception) -> bool:
        is_disconnect = self._gone.is_set() and isinstance(error, ConnectionResetError)
        return not self.is_complete and (is_disconnect or isinstance(error, LeaseLost))

    def require_end(self) -> None:
        """Raise :class:`StateError` if a client still waits for the end of a buffered response."""
        if self.can_answer and not self._gone.is_set():
            raise StateError("the application returned without finishing its response")

    def encode(self) -> bytes:
        """Return the encoded response after the application has ended, or a 504 if it is incomplete."""
        if self.is_complete:
            return encode_response(self.start["status"], self.start["headers"], bytes(self.body))
        return encode_unknown()

    @property
    def _has_events(self) -> bool:
        return header(self.start, b"content-type").startswith(EVENT_STREAM)

    async def _add(self, piece: bytes, *, has_more: bool) -> None:
        if len(self.body) + len(piece) > self._limit:
            if not (has_more and await self._try_stream()):
                raise StateError(
                    f"the response exceeds body_limit={self._limit}: raise it, or mark it with stream="
                )
            await self.send({"type": "http.response.body", "body": piece, "more_body": True})
            return
        self.body += piece
        if not has_more:
            self.is_complete = True
            self._gone.set()
        elif self._has_events and not header(self.start, b"content-length"):
            raise StateError("this response is a stream: mark its request with stream=")
        elif self._gone.is_set():
            raise ConnectionResetError("the client has disconnected")

    async def _try_stream(self) -> bool:
        """Switch from buffering to streaming, unless the length is fixed. Return whether that succeeded."""
        if header(self.start, b"content-length"):
            return False
        self.stream = await self._begin(self._has_events)
        if self.stream is None:
            return False
        await self.stream(self.start)
        if body := bytes(self.body):
            self.body.clear()
            await self.stream({"type": "http.response.body", "body": body, "more_body": True})
        return True
