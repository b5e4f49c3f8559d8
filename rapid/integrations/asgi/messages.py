"""Turns ASGI requests and responses into the payloads of calls, and back.

A payload is one line of JSON, followed by the body. Bytes in the JSON are decoded as Latin-1.
"""

import json
from collections.abc import Awaitable, Callable, Iterable, MutableMapping
from typing import Any

from rapid.errors import WireError

type Scope = MutableMapping[str, Any]
type Message = MutableMapping[str, Any]
type Receive = Callable[[], Awaitable[Message]]
type Send = Callable[[Message], Awaitable[None]]
type Application = Callable[[Scope, Receive, Send], Awaitable[None]]
type Headers = Iterable[tuple[bytes, bytes]]
type Missing = dict[str, dict[str, bool]]
"""For ``scope`` and ``state``, the names of the values that do not travel, and whether each is None."""

EVENT_STREAM = b"text/event-stream"
NOT_EXECUTED = ((b"rapid-outcome", b"not-executed"), (b"retry-after", b"1"))
UNKNOWN = ((b"rapid-outcome", b"unknown"),)
DENIAL = "websocket.http.response"
"""The one extension of ASGI that is forwarded."""
STREAM = b"stream "
"""Starts a call's result, followed by the owner's address, if the response follows in the tunnel."""
_PLAIN = ("type", "http_version", "method", "scheme", "path", "root_path", "client", "server", "subprotocols")
_BINARY = ("raw_path", "query_string")
FORWARDED_KEYS = frozenset((*_PLAIN, *_BINARY, "headers"))
_FORWARDING = {"tunnel": int, "sender": str, "shard": str, "route": str, "trace": dict, "missing": dict}
_IDENTITY = ("user", "auth", "session")
_INCOMPLETE = "rapid.incomplete"
"""Replaces the key ``rapid`` if a state or an identity is missing, so that 0.15.0 refuses the request.

That release would serve it with default values.
"""


def header(message: Message, name: bytes) -> bytes:
    """Return a header of a scope or a response; it is empty when absent."""
    return b", ".join(value for key, value in message.get("headers") or () if key.lower() == name)


def announced_size(scope: Scope) -> int:
    """Return the length that a request announces for its body, or 0."""
    announced = header(scope, b"content-length")
    return int(announced[:30]) if announced.isdigit() else 0


async def read_body(receive: Receive, limit: int) -> bytes | None:
    """Return a request's body, or None when the client has gone. Reading stops beyond the limit."""
    body, more = bytearray(), True
    while more and len(body) <= limit:
        message = await receive()
        if message["type"] == "http.disconnect":
            return None
        body += message.get("body", b"")
        more = message.get("more_body", False)
    return bytes(body)


def encode_request(scope: Scope, body: bytes, **forwarding: Any) -> bytes:
    """Return the payload of a request. The owner finds ``forwarding`` in the scope, under ``rapid``."""
    head = {name: scope[name] for name in _PLAIN if name in scope}
    head |= {name: scope[name].decode("latin-1") for name in _BINARY if scope.get(name) is not None}
    if DENIAL in (scope.get("extensions") or ()):
        head["extensions"] = {DENIAL: {}}
    missing = forwarding.get("missing", {})
    is_incomplete = "state" in missing or any(key in missing.get("scope", ()) for key in _IDENTITY)
    return _encode({**head, _INCOMPLETE if is_incomplete else "rapid": forwarding}, scope["headers"], body)


def decode_request(payload: bytes) -> tuple[Scope, bytes]:
    """Return the scope and the body of a request, or raise :class:`WireError`."""
    scope, body = _decode(payload)
    try:
        scope |= {name: scope[name].encode("latin-1") for name in _BINARY if name in scope}
        scope |= {name: tuple(scope[name]) for name in ("client", "server") if scope.get(name)}
    except (AttributeError, TypeError, ValueError) as error:
        raise WireError("call") from error
    forwarding = scope.setdefault("rapid", scope.pop(_INCOMPLETE, None))
    if not (isinstance(scope.get("path"), str) and "headers" in scope and isinstance(forwarding, dict)):
        raise WireError("call")
    if any(not isinstance(forwarding[key], kind) for key, kind in _FORWARDING.items() if key in forwarding):
        raise WireError("call")
    if not 0 <= forwarding.get("tunnel", -1) < 1 << 64:
        raise WireError("call")
    for headers in forwarding.get("trace", {}).values():
        if not (isinstance(headers, dict) and all(isinstance(text, str) for text in headers.values())):
            raise WireError("call")
    if not all(isinstance(names, dict) for names in forwarding.get("missing", {}).values()):
        raise WireError("call")
    return {"type": "http", **scope, "asgi": {"version": "3.0", "spec_version": "2.3"}}, body


def encode_message(message: Message) -> bytes:
    """Encode an ASGI message as a payload. Its ``body``, ``bytes`` or ``text`` becomes the body."""
    head = {name: value for name, value in message.items() if name != "headers"}
    for name in ("body", "bytes", "text"):
        if (content := head.get(name)) is not None:
            del head[name]
            head["content"] = name
            body = content.encode(errors="surrogatepass") if name == "text" else content
            return _encode(head, message.get("headers"), body)
    return _encode(head, message.get("headers"), b"")


def decode_message(payload: bytes) -> Message:
    """Return the message in a payload, or raise :class:`WireError`."""
    message, body = _decode(payload)
    name = message.pop("content", None)
    if not isinstance(message.get("type"), str) or name not in (None, "body", "bytes", "text"):
        raise WireError("call")
    if name is not None:
        try:
            message[name] = body.decode(errors="surrogatepass") if name == "text" else body
        except UnicodeError as error:
            raise WireError("call") from error
    return message


def encode_response(status: int, headers: Headers, body: bytes) -> bytes:
    return _encode({"status": status}, headers, body)


def encode_unknown() -> bytes:
    """Return the encoded 504 response for a request that the owner began but cannot finish."""
    return encode_response(504, UNKNOWN, b"The request may have been executed.")


async def replay_response(payload: bytes, send: Send) -> None:
    head, body = _decode(payload)
    await send({"type": "http.response.start", **head})
    await send({"type": "http.response.body", "body": body})


async def respond(scope: Scope, send: Send, status: int, text: str, headers: Headers = ()) -> None:
    """Answer a request, or the handshake of a WebSocket, with plain text."""
    kind = "http.response"
    if scope["type"] == "websocket":
        kind = DENIAL
        if kind not in (scope.get("extensions") or ()):  # this server can only refuse, with 403
            await send({"type": "websocket.close"})
            return
    body = text.encode()
    own = [(b"content-type", b"text/plain; charset=utf-8"), (b"content-length", b"%d" % len(body))]
    await send({"type": f"{kind}.start", "status": status, "headers": [*own, *headers]})
    await send({"type": f"{kind}.body", "body": body})


def _encode(head: dict[str, Any], headers: Headers | None, body: bytes) -> bytes:
    if headers is not None:
        head["headers"] = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in headers]
    return json.dumps(head).encode() + b"\n" + body


def _decode(payload: bytes) -> tuple[dict[str, Any], bytes]:
    line, _, body = payload.partition(b"\n")
    try:
        head = {**json.loads(line)}
        if "headers" in head:
            head["headers"] = [
                (key.encode("latin-1"), text.encode("latin-1")) for key, text in head["headers"]
            ]
    except (AttributeError, TypeError, ValueError, RecursionError) as error:
        raise WireError("call") from error
    return head, body
