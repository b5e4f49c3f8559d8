"""Closes a pool's object so that its waiting requests fail, with an error of their own library.

A plain close would cancel the callers of ``grpc.aio`` and those in aiohttp's queue. It would leave httpx's
queue and its threads waiting.
"""

import sys
from contextlib import suppress
from functools import partial
from math import inf
from socket import SHUT_RDWR, socket
from types import SimpleNamespace
from typing import Any, Never

REASON = "the pool has closed this member's connections"
TRANSIENT_FAILURE = 3
"""The number of this channel state in gRPC's core. The public enum would import gRPC for every pool."""


def close(one: Any, *names: str) -> object:
    """Call the first of these methods that the object has, and return the result, which may be awaitable."""
    for channel in _find_channels(one, "grpc.aio._channel"):
        channel._close = partial(_abort_grpc, channel)  # a wrapper may close it, or share it
    if _is(one, "aiohttp", "ClientSession") and one.connector_owner and (connector := one.connector):
        for queue in connector._waiters.values():
            for waiter in [waiter for waiter in queue if not waiter.done()]:
                waiter.set_exception(sys.modules["aiohttp"].ClientConnectionError(REASON))
    connections = getattr(getattr(one, "_transport", None), "_pool", None)
    if (core := type(connections).__module__.partition(".")[0]) in ("httpcore", "httpcore2"):
        _abort_httpx(connections, sys.modules[core].ConnectError)
    return next((getattr(one, name)() for name in names if hasattr(one, name)), None)


def is_backing_off(one: object) -> bool:
    """Return whether the object has a gRPC channel that waits to reconnect. New channels share that wait."""
    with suppress(ValueError):  # it is closed
        for channel in _find_channels(one, "grpc.aio._channel") + _find_channels(one, "grpc._channel"):
            if channel._channel.check_connectivity_state(False) == TRANSIENT_FAILURE:
                return True
    return False


def _find_channels(one: object, module: str) -> list[Any]:
    return [part for part in (one, *getattr(one, "__dict__", {}).values()) if _is(part, module, "Channel")]


def _is(one: object, module: str, name: str) -> bool:
    return isinstance(one, getattr(sys.modules.get(module), name, ()))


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


def _abort_httpx(connections: Any, error: type[Exception]) -> None:
    def refuse(*_: object, **__: object) -> Never:
        raise error(REASON)

    connections._network_backend = SimpleNamespace(connect_tcp=refuse, connect_unix_socket=refuse)
    for connection in connections.connections:
        with suppress(AttributeError, OSError):  # it is not connected
            if isinstance(own := connection._connection._network_stream.get_extra_info("socket"), socket):
                socket.shutdown(own, SHUT_RDWR)  # an SSLSocket's own method would first turn TLS off
