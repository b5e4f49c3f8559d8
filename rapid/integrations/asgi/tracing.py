"""Continues a request's trace on its owner, and reports its exception to Sentry and OpenTelemetry there.

Both libraries hook in outside of all middleware, where a forwarded request does not pass. Running the whole
application on the owner would count the request twice, and repeat its outer middleware. Neither library is
imported here: one that the application has not loaded has nothing to report.
"""

import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar, copy_context
from functools import partial
from importlib import import_module
from traceback import walk_tb
from typing import Any

from rapid._base.isolation import find_sentry
from rapid.integrations.asgi.host import TELEMETRY, Host
from rapid.integrations.asgi.messages import Application, Receive, Scope, Send

_SENTRY, _OPENTELEMETRY = "sentry", "opentelemetry"
_SENTRY_ASGI = "sentry_sdk.integrations.asgi"
_OPERATION = "rapid.forwarded"
"""The Sentry operation on the owner. It is not ``http.server``, or Sentry would count the request twice."""


class Trace:
    """Captures the current request's OpenTelemetry span and Sentry scopes, for use on another task."""

    def __init__(self, scope: Scope) -> None:
        self.telemetry = {TELEMETRY: scope[TELEMETRY]} if TELEMETRY in scope else {}
        """FastAPI's telemetry entry, to be added to a copy of the request's scope in this process."""
        self.forwarding: dict[str, Any] = {}
        """The fields sent with a forwarded request, from which :func:`continue_trace` resumes the trace."""
        carrier: dict[str, dict[str, str]] = {}
        self._variables: dict[ContextVar[Any], object] = {}
        self._span: Any = None
        self._context: Any = None
        self._sentry = sentry = find_sentry()
        if sentry is not None:
            self._scopes = sentry.get_isolation_scope(), sentry.get_current_scope()
            if _find_sentry_span(sentry) is not None:  # otherwise the headers would name the process's trace
                carrier[_SENTRY] = dict(sentry.get_current_scope().iter_trace_propagation_headers())
            # while this is set, a mounted application begins no scopes and no transaction of its own
            applied = getattr(sys.modules.get(_SENTRY_ASGI), "_asgi_middleware_applied", None)
            self._applied = applied if isinstance(applied, ContextVar) and applied.get(False) else None
        if api := sys.modules.get("opentelemetry.trace"):
            if (span := api.get_current_span()).get_span_context().is_valid:
                self._span = span
                import_module("opentelemetry.propagate").inject(carrier.setdefault(_OPENTELEMETRY, {}))
            if self._span is not None or self.telemetry:
                self._context = import_module("opentelemetry.context").get_current()
        if carrier:
            self.forwarding["trace"] = carrier

    def needs_route(self) -> bool:
        """Return whether tracing or telemetry is active, and so needs the request's route as a name."""
        return "trace" in self.forwarding or bool(self.telemetry)

    def name(self, scope: Scope, route: str) -> None:
        """Name the request by its route. The router would do that, but it runs only on the owner."""
        self.forwarding["route"] = route
        if _SENTRY in self.forwarding.get("trace", ()):
            self._scopes[1].set_transaction_name(route, source="route")
        is_server = getattr(getattr(self._span, "kind", None), "name", None) == "SERVER"
        if is_server and "http.route" not in (self._span.attributes or ()):
            self._span.update_name(_name_span(scope, route))
            self._span.set_attribute("http.route", route)
        telemetry: Any = scope.get(TELEMETRY)
        if hasattr(telemetry, "route"):
            telemetry.route = route  # the label of FastAPI's own metrics

    @contextmanager
    def resume(self) -> Iterator[None]:
        """Make the span and the scopes current on another task of this process."""
        with ExitStack() as stack:
            if self._sentry is not None:
                stack.enter_context(self._sentry.scope.use_isolation_scope(self._scopes[0]))
                stack.enter_context(self._sentry.scope.use_scope(self._scopes[1]))
                if self._applied is not None:
                    stack.callback(self._applied.reset, self._applied.set(True))
            if self._context is not None:
                context = import_module("opentelemetry.context")
                stack.callback(context.detach, context.attach(self._context))
            yield

    @contextmanager
    def keep_variables(self) -> Iterator[None]:
        """Remember the context variables that the application has set, if it raises."""
        before = copy_context()
        try:
            yield
        except Exception:
            self._variables = {
                variable: value
                for variable, value in copy_context().items()
                if variable not in before or before[variable] is not value
            }
            raise

    def restore_variables(self) -> None:
        """Set the context variables saved by :meth:`keep_variables` on the current task."""
        for variable, value in self._variables.items():
            variable.set(value)

    def record(self, host: Host, error: Exception, scope: Scope) -> None:
        """Report an exception to Sentry and OpenTelemetry after its request has been answered.

        Call this inside :meth:`resume`.
        """
        if self._sentry is not None:
            self._sentry.capture_exception(error)
        if not host.log_exception(error, scope) and self._span is not None and not _is_recorded(error):
            # the request's span has ended
            with host.find_tracer().start_as_current_span("exception after the response") as span:
                _record(host, span, error, scope)


def continue_trace(host: Host, app: Application, forwarding: Scope) -> Application:
    """Wrap ``app`` so that a forwarded request continues its trace, in a new span and new Sentry scopes."""
    carrier = forwarding.get("trace", {})
    if _OPENTELEMETRY in carrier and "opentelemetry.trace" in sys.modules:
        app = _in_span(host, app, carrier[_OPENTELEMETRY], forwarding.get("route"))
    else:
        app = partial(host.observe, app)
    if find_sentry() is not None:
        app = _in_scopes(app, carrier.get(_SENTRY, {}))
    return app


def _in_span(host: Host, app: Application, headers: dict[str, str], route: str | None) -> Application:
    async def run(scope: Scope, receive: Receive, send: Send) -> None:
        async def record(scope: Scope, receive: Receive, send: Send) -> None:
            try:
                await app(scope, receive, send)
            except Exception as error:
                if not _is_recorded(error):
                    _record(host, span, error, scope)
                raise

        context = import_module("opentelemetry.context")
        token = context.attach(import_module("opentelemetry.propagate").extract(headers))
        try:
            # not a second server span, which would count the request twice
            attributes = {"url.path": scope["path"]} | ({"http.route": route} if route else {})
            with host.find_tracer().start_as_current_span(
                _name_span(scope, route),
                attributes=attributes,
                record_exception=False,
                set_status_on_exception=False,
            ) as span:
                await host.observe(record, scope, receive, send)
        finally:
            context.detach(token)

    return run


def _in_scopes(app: Application, headers: dict[str, str]) -> Application:
    async def run(scope: Scope, receive: Receive, send: Send) -> None:
        async def restore(scope: Scope, receive: Receive, send: Send) -> None:
            scope["headers"] = original
            if headers and (span := _find_sentry_span(find_sentry())) is not None:
                if hasattr(span, "op"):  # a transaction of Sentry 2
                    span.op = _OPERATION
                else:
                    span.set_attribute("sentry.op", _OPERATION)
            await app(scope, receive, send)

        # Sentry reads the parent from the headers, but the application must see those of the client
        original, added = scope["headers"], {key.encode(): text.encode() for key, text in headers.items()}
        scope["headers"] = [*(one for one in original if one[0] not in added), *added.items()]
        middleware = import_module(_SENTRY_ASGI).SentryAsgiMiddleware
        await middleware(restore, mechanism_type="rapid")(scope, receive, send)

    return run


def _find_sentry_span(sentry: Any) -> Any:
    # Sentry 2 keeps the spans of trace_lifecycle="stream" apart
    return sentry.get_current_span() or getattr(sentry.get_current_scope(), "streamed_span", None)


def _is_recorded(error: Exception) -> bool:
    """Return whether OpenTelemetry's FastAPI instrumentation has already seen this exception.

    That is the case for the exception of a background task.
    """
    modules = (frame.f_globals.get("__name__") for frame, _ in walk_tb(error.__traceback__))
    return "opentelemetry.instrumentation.fastapi" in modules


def _record(host: Host, span: Any, error: Exception, scope: Scope) -> None:
    if not host.log_exception(error, scope):
        span.record_exception(error)
    span.set_status(sys.modules["opentelemetry.trace"].StatusCode.ERROR, f"{type(error).__name__}: {error}")


def _name_span(scope: Scope, route: str | None) -> str:
    return " ".join(filter(None, (scope.get("method"), route))) or scope["type"]


def find_route(routes: Iterable[Any], scope: Scope) -> str | None:
    """Return the path template of the Starlette or FastAPI route that matches a request, or None."""
    # FastAPI keeps included routers nested
    for route in getattr(sys.modules.get("fastapi.routing"), "iter_route_contexts", iter)(routes):
        if not hasattr(route, "path_regex") and not hasattr(route, "host_regex"):
            continue  # of another framework
        match, inner = route.matches({**scope})
        if match.name == "FULL":
            path: str = getattr(route, "path", None) or ""
            below = find_route(getattr(route, "routes", None) or (), {**scope, **inner})
            return path + (below or "") or None
    return None
