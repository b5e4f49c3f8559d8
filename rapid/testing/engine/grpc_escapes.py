"""Stops gRPC before it reaches its core, whose threads and sockets Python does not see.

It is too late to refuse the thread that ``grpc.aio`` starts: the core is half set up by then, and crashes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from importlib import import_module
from typing import Any

from rapid.grpc_import import grpc
from rapid.runtime.services.environment import environment
from rapid.testing.engine.escapes import refuse, replaced


@contextmanager
def refusing_grpc() -> Iterator[None]:
    """Refuse the channels, calls and servers of gRPC in virtual processes. Other threads may use them."""
    with ExitStack() as patches:
        for owner, name, how in _list_entrances():
            patches.enter_context(replaced(owner, name, _guard(vars(owner)[name], how)))
        yield


@cache
def _list_entrances() -> list[tuple[object, str, str]]:
    # the classes, because programs import functions such as insecure_channel() by name
    channels = import_module("grpc.aio._channel")
    found: list[tuple[object, str, str]] = [
        (channels.Channel, "__init__", "a channel of grpc.aio"),
        (import_module("grpc.aio._server").Server, "__init__", "a server of grpc.aio"),
        (grpc.aio, "init_grpc_aio", "grpc.aio"),
        (import_module("grpc._server")._Server, "start", "a server of gRPC"),
    ]
    # a blocking channel is harmless until it is called, and any channel may be older than the run
    for module in (channels, import_module("grpc._channel")):
        for name, owner in vars(module).items():
            if name.endswith("MultiCallable"):
                methods = [one for one in ("__call__", "with_call", "future") if one in vars(owner)]
                found += [(owner, method, "a call of gRPC") for method in methods]
    return found


def _guard(function: Callable[..., object], how: str) -> Callable[..., object]:
    def guarded(*arguments: Any, **options: Any) -> object:
        process: Any = environment()
        if process.is_virtual:
            refuse(process.scheduler, "the core of gRPC", how)
        return function(*arguments, **options)

    return guarded
