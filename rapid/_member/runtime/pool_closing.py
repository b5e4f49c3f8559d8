"""Closes a pool's object so that its waiting requests fail, with an error of their own library.

A plain close would cancel the callers of ``grpc.aio`` and those in aiohttp's queue. It would leave httpx's
queue and its threads waiting. This module only changes what a close does, and leaves the call to the object:
a wrapper may share its channel or session with others, and keep it open.
"""

import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from gc import get_referents
from math import inf
from socket import SHUT_RDWR, socket
from typing import Any, Never

REASON = "the pool has closed this member's connections"
TRANSIENT_FAILURE = 3
"""The number of this channel state in gRPC's core. The public enum would import gRPC for every pool."""


def close(one: Any, *names: str) -> object:
    """Call the first of these methods that the object has, and return the result, which may be awaitable."""
    for channel in _find_parts(one, "grpc.aio._channel", "Channel"):
        channel._close = partial(_abort_grpc, channel)
    for session in _find_parts(one, "aiohttp", "ClientSession"):
        if session.connector is not None:
            _precede(session.connector, "close", _abort_aiohttp)
    for library, core in (("httpx", "httpcore"), ("httpx2", "httpcore2")):
        for kind, method in (("AsyncClient", "aclose"), ("Client", "close")):
            for client in _find_parts(one, library, kind):
                if type(connections := getattr(client._transport, "_pool", None)).__module__ == core:
                    _precede(connections, method, partial(_abort_httpx, sys.modules[core].ConnectError))
    return next((getattr(one, name)() for name in names if hasattr(one, name)), None)


def is_backing_off(one: object) -> bool:
    """Return whether the object's gRPC channels only wait to reconnect. New channels would share that wait.

    A server that drains its calls has stopped listening, so a channel can back off while calls run.
    """
    aio, blocking = (_find_parts(one, module, "Channel") for module in ("grpc.aio._channel", "grpc._channel"))
    if any(channel._active_calls for channel in aio) or any(map(_has_blocking_calls, blocking)):
        return False
    with suppress(ValueError):  # it is closed
        return TRANSIENT_FAILURE in (part._channel.check_connectivity_state(False) for part in aio + blocking)
    return False


def _has_blocking_calls(channel: Any) -> bool:
    # the core keeps them in a dict and a set, which Cython gives no attribute
    return any(part for part in get_referents(*get_referents(channel._channel)) if type(part) in (dict, set))


def _find_parts(one: object, module: str, name: str) -> list[Any]:
    """Return the instances of a class among the object and its attributes, which may be slots."""
    parts = one, *get_referents(one), *getattr(one, "__dict__", {}).values()
    return [part for part in parts if isinstance(part, getattr(sys.modules.get(module), name, ()))]


def _precede(part: object, method: str, abort: Callable[[Any], None]) -> None:
    """Make a method of this one instance call ``abort`` first."""

    def call(**options: object) -> object:
        abort(part)
        return getattr(type(part), method)(part, **options)

    setattr(part, method, call)


async def _abort_grpc(channel: Any, grace: object) -> None:
    for call in [call for call in channel._active_calls if hasattr(call, "_cython_call")]:
        call._cython_call = _AbortedCall(call._cython_call)
    await type(channel)._close(channel, inf)  # interceptors hide their calls, and this waits for them


class _AbortedCall:
    """Cancels a call in gRPC's core, but denies that, so that gRPC raises an error with the status."""

    def __init__(self, call: Any) -> None:
        self._call, self.is_locally_cancelled = call, lambda: False
        call.cancel(REASON)

    def __getattr__(self, name: str) -> object:
        return getattr(self._call, name)


def _abort_aiohttp(connector: Any) -> None:
    for queue in connector._waiters.values():
        for waiter in [waiter for waiter in queue if not waiter.done()]:
            waiter.set_exception(sys.modules["aiohttp"].ClientConnectionError(REASON))


def _abort_httpx(error: type[Exception], connections: Any) -> None:
    class Refusal:
        def handle_request(self, request: object) -> Never:
            raise error(REASON)

        handle_async_request = handle_request

    for request in [request for request in connections._requests.copy() if request.is_queued()]:
        request.assign_to_connection(Refusal())
    for connection in connections.connections:
        with suppress(AttributeError, OSError):  # it is not connected
            if isinstance(own := connection._connection._network_stream.get_extra_info("socket"), socket):
                socket.shutdown(own, SHUT_RDWR)  # an SSLSocket's own method would first turn TLS off
