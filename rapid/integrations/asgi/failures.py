"""Treats the exception of a forwarded request as that of any other, and explains each status 504."""

from __future__ import annotations

import asyncio
import logging
import sys
from math import inf
from typing import Any, Protocol

from rapid.integrations.asgi.messages import Application, Message, Receive, Scope, Send, respond
from rapid.integrations.asgi.tracing import continue_trace
from rapid.log import LOGGER, log

_SERVER_LOGGERS = ("uvicorn.error", "hypercorn.error")
_CONSOLE = "console"
_REPORT_INTERVAL = 10.0
"""Seconds between two messages about status 504."""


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
                await run_error_handler(error, scope, receive, send if channel.can_answer else None)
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


async def run_error_handler(error: Exception, scope: Scope, receive: Receive, send: Send | None) -> None:
    """Have Starlette handle an exception, and raise it again. Its own layer is outside of all middleware.

    Without ``send`` it is too late for an answer. The handler still runs, as it does in Starlette.
    """

    async def fail(scope: Scope, receive: Receive, inner_send: Send) -> None:
        if send is None:
            await inner_send({"type": "http.response.start"})  # so that the layer drops the handler's answer
        raise error

    async def discard(message: Message) -> None:
        pass

    app: Any = scope.get("app")
    kind: Any = getattr(sys.modules.get("starlette.applications"), "Starlette", ())
    if isinstance(app, kind):
        found = [handler for key, handler in app.exception_handlers.items() if key in (500, Exception)]
        layer = sys.modules["starlette.middleware.errors"].ServerErrorMiddleware
        await layer(fail, handler=found[-1] if found else None, debug=app.debug)(
            scope, receive, send or discard
        )


class UnknownOutcomes:
    """Logs why requests get status 504, even where logging is not configured."""

    def __init__(self) -> None:
        self._reported_at = -inf

    def report(self, scope: Scope, reason: str) -> None:
        now = asyncio.get_running_loop().time()
        if now >= self._reported_at + _REPORT_INTERVAL:
            self._reported_at = now
            log.report(
                logging.WARNING,
                "a sharded request got status 504",
                path=scope["path"][:200],
                reason=reason,
                remedy="an owner cancels its requests when its lease lapses; if its warnings or its counter "
                "lease_lapses show that, give it more CPU time or raise settings.lease",
            )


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
