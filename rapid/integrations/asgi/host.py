"""Gives access to the layers that Starlette and FastAPI put outside of all user middleware.

A forwarded request bypasses those layers on the owner. So the owner itself runs the two that see exceptions,
with the application's configuration: Starlette's error handler and FastAPI's telemetry.
"""

import inspect
import logging
import sys
from collections.abc import Callable
from typing import Any

from rapid._base.log import log
from rapid.integrations.asgi.messages import Application, Message, Receive, Scope, Send

TELEMETRY = "fastapi.telemetry"
"""The scope key of FastAPI's telemetry for a request. If it is set, a mounted application starts no other."""


class Host:
    """Runs the error handler and the telemetry of the Starlette or FastAPI application ``app``.

    ``app`` is None if the middleware wraps the application from outside.
    """

    def __init__(self, app: Any) -> None:
        self._app = app
        self._instrumentation = _find_instrumentation(app)
        self._telemetry: Any = None
        self._log_exception: Callable[..., None] | None = None
        # FastAPI turns its own telemetry off beside OpenTelemetry's instrumentation
        has_telemetry = TELEMETRY in sys.modules and isinstance(app, sys.modules["fastapi"].FastAPI)
        if has_telemetry and self._instrumentation is None:
            try:
                self._adopt_telemetry()
            except (AttributeError, KeyError, TypeError) as error:
                log.report(
                    logging.WARNING, "FastAPI's telemetry misses forwarded requests", reason=repr(error)
                )

    def _adopt_telemetry(self) -> None:
        own, log_exception = self._app._native_telemetry, sys.modules["fastapi.telemetry._asgi"]._exception
        inspect.signature(own).bind(app=None, scope=None, receive=None, send=None)
        inspect.signature(log_exception).bind(scope=None, exc=None)
        self._is_enabled, self._provider = own.enabled, own.config["tracer_provider"]
        # the receiving replica has the server span and the metrics
        self._telemetry = type(own)({**own.config, "tracing": False, "metrics": False})
        self._log_exception = log_exception

    def find_tracer(self) -> Any:
        """Return a tracer of the provider that gets the application's server spans."""
        if self._instrumentation is not None:
            return self._instrumentation.tracer
        provider = self._provider if self._telemetry is not None else None
        return (provider or sys.modules["opentelemetry.trace"]).get_tracer("rapid")

    async def observe(self, app: Application, scope: Scope, receive: Receive, send: Send) -> None:
        """Run a forwarded request under FastAPI's telemetry, if that is on."""
        if self._telemetry is None or not self._is_enabled():
            await app(scope, receive, send)
        else:
            scope[TELEMETRY] = None  # it stays None without a provider of logs
            await self._telemetry(app=app, scope=scope, receive=receive, send=send)

    def log_exception(self, error: Exception, scope: Scope) -> bool:
        """Log an exception through FastAPI's telemetry, once. Return False if that has no logger."""
        if self._log_exception is None or getattr(scope.get(TELEMETRY), "logger", None) is None:
            return False
        self._log_exception(scope=scope, exc=error)
        return True

    async def handle_error(self, error: Exception, scope: Scope, receive: Receive, send: Send | None) -> None:
        """Run Starlette's error handler for an exception. Starlette then raises the exception again.

        ``send`` is None if it is too late for a response. The handler still runs, as it does in Starlette.
        """

        async def fail(scope: Scope, receive: Receive, inner_send: Send) -> None:
            if send is None:  # so that the layer drops the handler's answer
                await inner_send({"type": "http.response.start"})
            raise error

        async def discard(message: Message) -> None:
            pass

        self.log_exception(error, scope)  # the handler may raise another one
        app = self._app
        if hasattr(app, "user_middleware"):  # OpenTelemetry replaces Starlette's class with a subclass
            found = [handler for key, handler in app.exception_handlers.items() if key in (500, Exception)]
            layer = sys.modules["starlette.middleware.errors"].ServerErrorMiddleware
            await layer(fail, handler=found[-1] if found else None, debug=app.debug)(
                scope, receive, send or discard
            )


def _find_instrumentation(app: Any) -> Any:
    """Return OpenTelemetry's middleware if it is among the outer layers, or None."""
    kind: Any = getattr(sys.modules.get("opentelemetry.instrumentation.asgi"), "OpenTelemetryMiddleware", ())
    layer = getattr(app, "middleware_stack", None)
    while layer is not None and not isinstance(layer, kind):
        layer = getattr(layer, "app", None)
    return layer
