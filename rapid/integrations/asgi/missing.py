"""Raises an error when an endpoint reads a value that a wrapper has set on the receiving replica.

Only the HTTP request travels to the owner, because a user or a tenant can be any object. The names of the
other values travel with it, so that no endpoint takes a default in their place. They are missing on the
receiving replica's own shards too, or a service would work only until it gets a second replica.
"""

import sys
from typing import Any, NoReturn, override

from rapid.errors import StateError
from rapid.integrations.asgi.messages import FORWARDED_KEYS, Missing, Scope
from rapid.integrations.asgi.outer_layers import TRACERS

_OWN_KEYS = FORWARDED_KEYS | {
    *("asgi", "extensions", "state"),
    *("app", "app_root_path", "endpoint", "path_params", "path_remaining", "route", "router", "url_route"),
    *("datadog", "fastapi", "fastapi_middleware_astack"),
}
"""The keys of servers, routers and tracers, which work without them. Other libraries' keys have a dot."""
_SHARD_STATE = ("shard", "fencing_token")
"""The keys of the state that an outer ``ShardMiddleware`` has set, and an inner one replaces."""
_OPERATIONS = (
    *("bool", "str", "bytes", "format", "int", "float", "index", "hash", "call", "await", "setattr"),
    *("eq", "lt", "le", "gt", "ge", "add", "radd", "sub", "rsub"),
    *("len", "iter", "contains", "getitem", "setitem", "delitem"),
)


def find_missing(scope: Scope, lifespan_state: Scope) -> Missing:
    """Return the values that wrappers have put into a request's scope and its state."""
    in_scope = {key: value for key, value in scope.items() if key not in _OWN_KEYS and "." not in str(key)}
    in_state = {
        key: value
        for key, value in scope.get("state", {}).items()
        if key not in _SHARD_STATE and (key not in lifespan_state or lifespan_state[key] is not value)
    }
    return {
        place: {str(key): value is None for key, value in values.items()}
        for place, values in (("scope", in_scope), ("state", in_state))
        if values
    }


def mark_missing(scope: Scope, missing: Missing) -> Scope:
    """Return a copy of a scope in which the missing values raise an error, or without any the scope."""
    if not missing:
        return scope
    marked = _mark(scope, missing.get("scope", {}), "scope[{!r}]")
    marked["state"] = _mark(scope["state"], missing.get("state", {}), "request.state.{}")
    return marked


def copy_back(scope: Scope, marked: Scope) -> None:
    """Copy the application's changes into the scope of the outer layers, which keeps its own values."""
    state = {**scope.get("state", {}), **_select_present(marked.get("state", {}))}
    scope.update(_select_present(marked), state=state)


def _mark(values: Scope, names: dict[str, bool], spelling: str) -> Scope:
    # None needs no stand-in, and ``is None`` would take one for a signed-in user
    stand_ins = {
        name: None if is_none else _StandIn(spelling.format(name)) for name, is_none in names.items()
    }
    return _Values({**values, **stand_ins})


def _select_present(values: Scope) -> Scope:
    return {key: value for key, value in values.items() if type(value) is not _StandIn}


def _is_read_by_tracer() -> bool:
    """Return whether a tracer has called our caller. Sentry reads the user of every request."""
    return f"{sys._getframe(2).f_globals.get('__name__')}.".startswith(TRACERS)


def _refuse(stand_in: _StandIn, *_: object, **__: object) -> NoReturn:
    raise StateError(
        f"{object.__getattribute__(stand_in, 'name')} does not reach a keyed endpoint, because middleware"
        " outside of ShardMiddleware has set it: move that middleware inside, or read the value from a"
        " header that it sets"
    )


class _StandIn:
    """Replaces a missing value, and raises when it is used. Unlike :class:`_Values`, it survives a copy."""

    def __init__(self, name: str) -> None:
        object.__setattr__(self, "name", name)

    @override
    def __getattribute__(self, name: str) -> NoReturn:
        if _is_read_by_tracer():
            raise AttributeError(name)
        _refuse(self)

    @override
    def __repr__(self) -> str:
        return "<set outside of ShardMiddleware>"


for _operation in _OPERATIONS:
    setattr(_StandIn, f"__{_operation}__", _refuse)


class _Values(dict[str, Any]):
    """A scope or a state that raises when a missing value is looked up."""

    @override
    def __getitem__(self, key: str) -> Any:
        value = super().__getitem__(key)
        if type(value) is _StandIn and not _is_read_by_tracer():
            _refuse(value)
        return value

    @override
    def get(self, key: str, default: Any = None) -> Any:
        value = super().get(key, default)
        if type(value) is _StandIn and not _is_read_by_tracer():
            _refuse(value)
        return value
