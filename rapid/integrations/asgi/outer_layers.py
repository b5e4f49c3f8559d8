"""Refuses middleware outside of ``ShardMiddleware`` whose results a keyed endpoint would silently miss.

Only the HTTP request travels to the owner. A user, a tenant or a context variable can be any object, so the
middleware that sets it has to run on the owner.
"""

from functools import partial
from typing import Any

from rapid.errors import StateError
from rapid.integrations.asgi.messages import Scope

HTTP_ONLY = frozenset(
    (
        "starlette.middleware.cors.CORSMiddleware",
        "starlette.middleware.gzip.GZipMiddleware",
        "starlette.middleware.httpsredirect.HTTPSRedirectMiddleware",
        "starlette.middleware.trustedhost.TrustedHostMiddleware",
    )
)
"""Starlette's own middleware that leaves nothing for an endpoint."""
RESULTS = ("user", "auth", "session")
"""The keys of the scope under which Starlette, Channels and Litestar store the caller's identity."""
_SHARD_STATE = ("shard", "fencing_token")
"""The keys of the state that an outer ``ShardMiddleware`` has set, and an inner one replaces."""


def require_added_last(app: Any, kind: type) -> None:
    """Raise :class:`StateError` if a Starlette application has middleware outside of one of ``kind``."""
    outer: list[str] = []
    for layer in getattr(app, "user_middleware", ()):  # the outermost first
        if not (isinstance(layer.cls, type) and issubclass(layer.cls, kind)):
            if (name := _name(layer.kwargs.get("dispatch") or layer.cls)) not in HTTP_ONLY:
                outer.append(name)
        elif outer:
            raise StateError(
                f"keyed endpoints would not see what {', '.join(outer)} sets: call"
                " app.add_middleware(ShardMiddleware, ...) after all other middleware, including"
                " @app.middleware, or put it first in middleware=[...]"
            )


def require_untouched(scope: Scope, state: Scope) -> None:
    """Raise :class:`StateError` if a request carries more than the lifespan's ``state`` for its endpoint.

    This finds middleware that wraps the whole application, which the start-up cannot see.
    """
    found = [f"scope[{key!r}]" for key in RESULTS if key in scope]
    for key, value in scope.get("state", {}).items():
        if key not in _SHARD_STATE and (key not in state or state[key] is not value):
            found.append(f"request.state.{key}")
    if found:
        raise StateError(
            f"middleware outside of ShardMiddleware has set {', '.join(found)}, which a keyed endpoint would"
            " not see: move that middleware inside, or let it set a header"
        )


def _name(factory: Any) -> str:
    """Return the name of a class or function. Its ``repr`` could show a secret argument."""
    if isinstance(factory, partial):
        return _name(factory.func)
    named = factory if hasattr(factory, "__qualname__") else type(factory)
    return f"{named.__module__}.{named.__qualname__}"
