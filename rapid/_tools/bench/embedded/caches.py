"""Gives each member of a process its own copy of the library's caches, as it would have on its own host."""

import sys
from collections.abc import Callable
from contextvars import Context, ContextVar, copy_context
from functools import lru_cache
from typing import Any

_CACHED = type(lru_cache(len))


class SeparateCaches:
    """Replaces the bounded ``lru_cache`` functions in the loaded modules of a package.

    A replacement uses the cache of the current context, and none outside a member's context. Unbounded caches
    stay, because they hold facts about the process.
    """

    def __init__(self, package: str) -> None:
        self._variables: dict[Any, ContextVar[Callable[..., object]]] = {}
        for name, module in list(sys.modules.items()):
            if name.partition(".")[0] == package:
                for key, value in list(vars(module).items()):
                    if type(value) is _CACHED and value.cache_parameters()["maxsize"]:
                        setattr(module, key, self._replace(value))

    def create_context(self) -> Context:
        """Return a context with empty caches, for one member."""
        context = copy_context()
        for cached, variable in self._variables.items():
            context.run(variable.set, lru_cache(**cached.cache_parameters())(cached.__wrapped__))
        return context

    def _replace(self, cached: Any) -> Callable[..., object]:
        current = self._variables.setdefault(cached, ContextVar("cache", default=cached.__wrapped__)).get
        return lambda *arguments, **keywords: current()(*arguments, **keywords)
