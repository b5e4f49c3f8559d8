"""Validates parsed JSON against a type annotation."""

from functools import cache
from sys import float_info
from types import UnionType
from typing import Any, TypeGuard, get_args, get_origin, get_type_hints, is_typeddict

_get_hints = cache(get_type_hints)


def conforms[Value](value: object, kind: type[Value]) -> TypeGuard[Value]:
    """Return whether a JSON value has this type. Objects may have further keys; numbers must be finite."""
    if kind is int or kind is float:
        return isinstance(value, int | float) and type(value) in (int, kind) and abs(value) <= float_info.max
    if type(kind) is type:
        return type(value) is kind
    if is_typeddict(kind):
        return isinstance(value, dict) and _has_keys(value, kind)
    origin, arguments = get_origin(kind), get_args(kind)
    if origin is list:
        return isinstance(value, list) and all(conforms(item, arguments[0]) for item in value)
    if origin is dict:
        return isinstance(value, dict) and all(conforms(item, arguments[1]) for item in value.values())
    assert origin is UnionType, f"{kind} is not a type of JSON"
    return any(conforms(value, choice) for choice in arguments)


def _has_keys(value: dict[str, object], kind: Any) -> bool:
    return value.keys() >= kind.__required_keys__ and all(
        conforms(value[key], hint) for key, hint in _get_hints(kind).items() if key in value
    )
