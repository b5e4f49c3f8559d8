"""Checks of the functions that an application passes in, so that a slip is an error before the first call."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from rapid.arguments import require_callable
from rapid.errors import SettingsError

Result = TypeVar("Result")

_SIGNATURE_OPTIONS: dict[str, Any] = {}
if sys.version_info >= (3, 14):
    from annotationlib import Format

    # an annotation may name a class that only type checkers import
    _SIGNATURE_OPTIONS["annotation_format"] = Format.FORWARDREF


def read_signature(function: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return a function's signature, also if its annotations cannot be evaluated."""
    return inspect.signature(function, follow_wrapped=follow_wrapped, **_SIGNATURE_OPTIONS)


def is_async(function: object) -> bool:
    """Return whether a function, or the ``__call__`` of an object, is defined with ``async def``."""
    return _is(inspect.iscoroutinefunction, function)


def require_function(
    field: str, function: Any, count: int, instead: str, *, plain: bool = False, may_yield: bool = False
) -> None:
    """Raise :class:`SettingsError` unless a call with ``count`` positional arguments runs the function.

    Args:
        field: The name of the argument.
        function: The value of the argument.
        count: The number of arguments that the library passes.
        instead: Describes a valid value.
        plain: Whether an async function is refused.
        may_yield: Whether the library iterates over the result, so that a plain generator runs.
    """
    require_callable(field, function, instead)
    if plain and is_async(function):
        problem = "is async, and nothing would await it"
    elif _is(inspect.isasyncgenfunction, function) or (
        not may_yield and _is(inspect.isgeneratorfunction, function)
    ):
        problem = "yields, and calling a generator does not run it"
    elif mismatch := _find_mismatch(function, count):
        problem = f"cannot be called with {count} argument{'s' * (count != 1)} ({mismatch})"
    else:
        return
    raise SettingsError(field, f"{function!r} {problem}; expected {instead}")


def checked_plain(field: str, function: object, result: Result) -> Result:
    """Return the result of a plain function, unless it is awaitable. A lambda can hide an async function."""
    if result is not None and type(result) is not bool and inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise SettingsError(
            field, f"{function!r} returned {result!r}, and nothing would await it; expected a plain function"
        )
    return result


def as_async(function: Callable[..., Awaitable[Result] | Result]) -> Callable[..., Awaitable[Result]]:
    """Return an async function as it is, and wrap any other so that its result can be awaited."""
    return function if is_async(function) else _Awaiting(function)  # type: ignore[return-value]  # is_async tells


@dataclass(frozen=True, repr=False)
class _Awaiting(Generic[Result]):
    function: Callable[..., Awaitable[Result] | Result]

    async def __call__(self, *arguments: object) -> Result:
        result = self.function(*arguments)
        return await result if inspect.isawaitable(result) else result

    def __repr__(self) -> str:
        return repr(self.function)


def _is(kind: Callable[[object], bool], function: object) -> bool:
    return kind(function) or (callable(function) and kind(type(function).__call__))


def _find_mismatch(function: Callable[..., object], count: int) -> str | None:
    try:
        # a decorator may pass other arguments than it takes
        signature = read_signature(function, follow_wrapped=False)
    except (TypeError, ValueError):  # some built-in functions have no signature
        return None
    try:
        signature.bind(*[None] * count)
    except TypeError as error:
        return str(error)
    return None
