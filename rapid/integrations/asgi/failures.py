"""Treats the exception of a forwarded request as the server and the framework treat that of any other."""

from __future__ import annotations

import logging
import sys
from typing import Any, Protocol

from rapid.integrations.asgi.messages import Application, Message, Receive, Scope, Send, respond
from rapid.integrations.asgi.tracing import continue_trace
from rapid.log import LOGGER, log

_SERVER_LOGGERS = ("uvicorn.error", "hypercorn.error")
_CONSOLE = "console"


class Channel(Protocol):
    """The ``receive`` and ``send`` of a request whose client is connected to another member."""

    async def receive(self) -> Message: ...

    async def send(self, message: Message) -> None: ...

    @property
    def can_answer(self) -> bool:
        """Whether a response can still begin."""

    def is_routine(self, error: Exception) -> bool:
        """Return whether an exception only says that the client or the lease is gone."""


async def serve_forwarded(
    app: Application, scope: Scope, channel: Channel, forwarding: Scope
) -> Exception | None:
    """Run a request in its trace. Answer and report its exception, and return it."""
    routine: Exception | None = None

    async def run(scope: Scope, receive: Receive, send: Send) -> None:
        nonlocal routine
        try:
            await app(scope, receive, send)
        except Exception as error:
            if channel.is_routine(error):
                routine = error
                return
            try:
                if channel.can_answer:
                    await _run_error_handler(error, scope, receive, send)
            finally:
                if channel.can_answer:
                    await respond(scope, send, 500, "Internal Server Error")
            raise

    try:
        await continue_trace(run, forwarding)(scope, channel.receive, channel.send)
    except Exception as error:
        report(error, scope)
        return error
    return routine


async def _run_error_handler(error: Exception, scope: Scope, receive: Receive, send: Send) -> None:
    """Have Starlette answer an exception, and raise it again. Its own layer is outside of all middleware."""

    async def fail(scope: Scope, receive: Receive, send: Send) -> None:
        raise error

    app: Any = scope.get("app")
    kind: Any = getattr(sys.modules.get("starlette.applications"), "Starlette", ())
    if isinstance(app, kind):
        found = [handler for key, handler in app.exception_handlers.items() if key in (500, Exception)]
        layer = sys.modules["starlette.middleware.errors"].ServerErrorMiddleware
        await layer(fail, handler=found[-1] if found else None, debug=app.debug)(scope, receive, send)


def report(error: BaseException, scope: Scope) -> None:
    """Log an exception that no server will see, once in the library's log and once in the server's.

    If both write to the same place, it appears there once.
    """
    method, path = scope.get("method", "GET"), scope["path"][:200]
    server = next((one for one in map(logging.getLogger, _SERVER_LOGGERS) if _list_outputs(one)), None)
    outputs: set[object] = set()
    if server is None or log.is_configured:
        log.report(logging.ERROR, "a forwarded request failed", method=method, path=path, exc_info=error)
        outputs = _list_outputs(LOGGER) or {_CONSOLE}  # structlog prints by default
    if server is not None and outputs.isdisjoint(_list_outputs(server)):
        server.error("a forwarded request failed method=%r path=%r", method, path, exc_info=error)


def _list_outputs(logger: logging.Logger | None) -> set[object]:
    """Return the console and the other handlers to which a logger writes."""
    found: set[object] = set()
    while logger is not None:
        for handler in logger.handlers:
            if not isinstance(handler, logging.NullHandler):
                is_console = getattr(handler, "stream", None) in (sys.stdout, sys.stderr)
                found.add(_CONSOLE if is_console else handler)
        logger = logger.parent if logger.propagate else None
    return found
