"""Follows the awaits of a suspended task, through the objects that wrap its coroutines."""

import gc
from collections.abc import Coroutine, Generator, Iterator
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any, override

_AWAITED = {CoroutineType: "cr_await", GeneratorType: "gi_yieldfrom", AsyncGeneratorType: "ag_await"}


class Deferred[Result](Coroutine[Any, Any, Result]):
    """Wraps a coroutine so that it does not run while its task is being created, as an eager task would."""

    def __init__(self, coroutine: Coroutine[Any, Any, Result]) -> None:
        self.coroutine = coroutine
        self.is_created = False

    @override
    def send(self, value: Any = None) -> Any:
        return self.coroutine.send(value) if self.is_created else None

    @override
    def throw(self, *error: Any) -> Any:
        return self.coroutine.throw(*error)

    @override
    def close(self) -> None:
        self.coroutine.close()

    __next__ = send

    @override
    def __await__(self) -> Generator[Any, Any, Result]:
        return self  # it has all methods of a generator

    def __getattr__(self, name: str) -> Any:
        return getattr(self.coroutine, name)  # for the repr of a task, debuggers and anyio


def follow_awaits(link: Any) -> Iterator[Any]:
    """Yield a suspended coroutine, then the one that it awaits, and so on."""
    while link is not None:
        while isinstance(link, Deferred):
            link = link.coroutine
        if (awaited := _AWAITED.get(type(link))) is None:  # a wrapper, as that of `__await__` or `anext`
            inner = next((one for one in gc.get_referents(link) if type(one) in _AWAITED), None)
            link = getattr(link, "cr_await", None) if inner is None else inner
        else:
            yield link
            link = getattr(link, awaited)
