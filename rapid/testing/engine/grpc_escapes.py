"""Refuses gRPC in virtual time, before its C core starts threads and sockets that Python cannot see.

It is too late to refuse the thread that ``grpc.aio`` starts: the core is half set up by then, and crashes.
"""

import logging
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import cache
from pkgutil import resolve_name
from typing import Any
from unittest.mock import patch

from rapid._base.grpc_import import grpc
from rapid._base.log import log
from rapid._member.process.environment import environment
from rapid.testing.engine.escapes import refuse

# Patch the classes, because programs import functions such as insecure_channel() by name.
_ENTRANCES = {
    "grpc.aio._channel:Channel.__init__": "a channel of grpc.aio",
    "grpc.aio._server:Server.__init__": "a server of grpc.aio",
    "grpc:aio.init_grpc_aio": "grpc.aio",
    "grpc._server:_Server.start": "a server of gRPC",
}


@contextmanager
def refusing_grpc() -> Iterator[None]:
    """Refuse the channels, calls and servers of gRPC in virtual processes. Other threads may use them."""
    with ExitStack() as patches:
        for owner, name, how in _list_entrances():
            patches.enter_context(patch.object(owner, name, _guard(vars(owner)[name], how)))
        yield


@cache
def _list_entrances() -> list[tuple[object, str, str]]:
    """Return the owner, name and description of each gRPC function to guard. Warn of missing ones."""
    wanted, missing = dict(_ENTRANCES), []
    # a blocking channel is harmless until it is called, and any channel may be older than the run
    for module in ("grpc.aio._channel", "grpc._channel"):
        calls = [
            f"{module}:{name}.{method}"
            for name, owner in _find_attributes(f"{module}:").items()
            if name.endswith("MultiCallable")
            for method in ("__call__", "with_call", "future")
            if method in vars(owner)
        ]
        wanted |= dict.fromkeys(calls or [f"{module}:_UnaryUnaryMultiCallable.__call__"], "a call of gRPC")
    found: list[tuple[object, str, str]] = []
    for path, how in wanted.items():
        owner, _, name = path.rpartition(".")
        if name in _find_attributes(owner):
            found.append((resolve_name(owner), name, how))
        else:
            missing.append(path.replace(":", "."))
    if missing:
        reason = f"gRPC {grpc.__version__} lacks {', '.join(missing)}"
        log.report(logging.WARNING, "virtual time cannot refuse every use of gRPC", reason=reason)
    return found


def _find_attributes(path: str) -> Mapping[str, Any]:
    try:
        return dict(vars(resolve_name(path)))
    except ImportError, AttributeError:
        return {}


def _guard(function: Callable[..., object], how: str) -> Callable[..., object]:
    def guarded(*arguments: Any, **options: Any) -> object:
        process: Any = environment()
        if process.is_virtual:
            refuse(process.scheduler, "the core of gRPC", how)
        return function(*arguments, **options)

    return guarded
