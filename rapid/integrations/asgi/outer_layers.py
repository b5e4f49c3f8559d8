"""Refuses middleware outside of ``ShardMiddleware``, whose context variables a keyed endpoint would miss."""

from functools import partial
from typing import Any

from rapid.errors import StateError

HTTP_ONLY = frozenset(
    (
        "starlette.middleware.cors.CORSMiddleware",
        "starlette.middleware.gzip.GZipMiddleware",
        "starlette.middleware.httpsredirect.HTTPSRedirectMiddleware",
        "starlette.middleware.trustedhost.TrustedHostMiddleware",
    )
)
"""Starlette's own middleware that leaves nothing for an endpoint."""
TRACERS = ("ddtrace.", "opentelemetry.", "sentry_sdk.", "starlette.middleware.opentelemetry.")
"""The modules of tracers. Their middleware belongs on the receiving replica, and some add it themselves."""


def require_added_last(app: Any, kind: type) -> None:
    """Raise :class:`StateError` if a Starlette application has middleware outside of one of ``kind``."""
    outer: list[str] = []
    for layer in getattr(app, "user_middleware", ()):  # the outermost first
        if not (isinstance(layer.cls, type) and issubclass(layer.cls, kind)):
            name = _name(layer.kwargs.get("dispatch") or layer.cls)
            if name not in HTTP_ONLY and not name.startswith(TRACERS):
                outer.append(name)
        elif outer:
            raise StateError(
                f"keyed endpoints would not see what {', '.join(outer)} sets, because it runs outside of the"
                f" ShardMiddleware {layer.kwargs.get('name')!r}: add it earlier, or list it later in"
                " middleware=[...]. If a library adds it, wrap the application instead:"
                " app = ShardMiddleware(app, ...). If it must run on the receiving replica, wrap the"
                " application in it, and pass its results in headers"
            )


def _name(factory: Any) -> str:
    """Return the name of a class or function. Its ``repr`` could show a secret argument."""
    if isinstance(factory, partial):
        return _name(factory.func)
    named = factory if hasattr(factory, "__qualname__") else type(factory)
    return f"{named.__module__}.{named.__qualname__}"
