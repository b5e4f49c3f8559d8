"""The deprecated names of earlier releases, with their replacements. Only this package lists them.

A module with such names ends with ``deprecated.install(__name__)``. Using one gives a ``DeprecationWarning``
that names its successor. Type checkers see only the successors.

This module is loaded with the package, so it imports nothing that the package does not load anyway.
"""

from __future__ import annotations

import sys
import warnings
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import wraps
from typing import Any

from rapid._deprecated import moved as moved
from rapid._deprecated import names

_PACKAGE = __name__.partition(".")[0]


def install(module_name: str) -> None:
    """Add the deprecated names, attributes and arguments of a module to it."""
    namespace = vars(sys.modules[module_name])
    if renamed := names.GLOBALS.get(module_name):
        namespace["__getattr__"] = _module_getattr(module_name, renamed, namespace.get("__getattr__"))
    for name, attributes in names.ATTRIBUTES.get(module_name, {}).items():
        owner = _resolve(f"{module_name}:{name}" if ":" not in name else name)
        for old, new in attributes.items():
            setattr(owner, old, _Alias(f"{owner.__name__}.{old}", new))
    for name, arguments in names.ARGUMENTS.get(module_name, {}).items():
        if isinstance(target := namespace[name], type):
            target.__init__ = _accept_arguments(target.__init__, name, arguments)  # type: ignore[misc]  # the class is patched on purpose
        else:
            namespace[name] = _accept_arguments(target, name, arguments)


def setting(name: str) -> str:
    """Return the current name of a setting in an agent's configuration."""
    if name in names.SETTINGS:
        _warn_operator(f"the setting {name}", names.SETTINGS[name])
    return names.SETTINGS.get(name, name)


def command_line(command: str, arguments: Sequence[str]) -> list[str]:
    """Return the arguments of a command with the current name of each flag."""
    flags, current = names.FLAGS.get(command, {}), []
    for argument in arguments:
        flag, equals, value = argument.partition("=")
        if flag in flags and "--" not in current:
            _warn_operator(f"rapid {command} {flag}", flags[flag])
            argument = flags[flag] + equals + value
        current.append(argument)
    return current


def with_json_keys(report: dict[str, Any]) -> dict[str, Any]:
    """Return a copy of a JSON report, with each renamed key also under its deprecated name."""
    return report | {old: report[new] for old, new in names.JSON_KEYS.items() if new in report}


def with_counter_keys(counts: Mapping[str, int]) -> dict[str, int]:
    """Return sorted counts for JSON output, with each renamed counter also under its deprecated key."""
    from rapid._deprecated.counters import former_counts

    return dict(sorted({**former_counts(counts), **counts}.items()))


class Counts(Counter[str]):
    """A ``Counter`` that also accepts deprecated keys, with a warning. Iteration yields current keys."""

    def __missing__(self, key: str) -> int:
        return dict.get(self, self._current(key), 0)

    def __contains__(self, key: object) -> bool:
        return super().__contains__(self._current(key))

    def get(self, key: str, default: Any = None) -> Any:
        return super().get(self._current(key), default)

    def __repr__(self) -> str:
        return repr(Counter(dict(self)))

    def _current(self, key: Any) -> Any:
        from rapid._deprecated.counters import SUCCESSORS

        if key in SUCCESSORS:
            warn(f"the counter {key!r}", repr(SUCCESSORS[key]))
        return SUCCESSORS.get(key, key)


class _Alias:
    """A descriptor for a deprecated attribute: it warns, and returns the attribute that replaces it."""

    def __init__(self, old: str, new: str) -> None:
        self._old = old
        self._new = new

    def __get__(self, instance: object, owner: type) -> Any:
        # tools that inspect a class read all its attributes, but an enumeration's members are used that way
        if instance is None and not self._new.isupper():
            return self
        warn(self._old, f"{owner.__name__}.{self._new}")
        return getattr(owner if instance is None else instance, self._new)


def _module_getattr(
    module_name: str, renamed: Mapping[str, str], fallback: Callable[[str], object] | None
) -> Callable[[str], object]:
    def find(name: str) -> object:
        if name in renamed:
            successor = names.ADVICE.get(renamed[name]) or renamed[name].replace(":", ".")
            # `from module import name` looks a name up twice, first from within importlib
            if not sys._getframe(1).f_code.co_filename.startswith("<frozen importlib"):
                warn(f"{module_name}.{name}", successor)
            return _resolve(renamed[name])
        if fallback is None:
            raise AttributeError(f"module {module_name!r} has no attribute {name!r}")
        return fallback(name)

    return find


def _resolve(path: str) -> Any:
    module, _, name = path.partition(":")
    __import__(module)
    return getattr(sys.modules[module], name)


def _accept_arguments(function: Callable[..., Any], name: str, renamed: Mapping[str, str]) -> Any:
    @wraps(function)
    def call(*positional: Any, **arguments: Any) -> Any:
        for old in [each for each in arguments if each in renamed]:
            # dataclasses.replace passes every field, so there the deprecated name must win
            if renamed[old] in arguments and name != "Settings":
                raise TypeError(f"{name}() got both {old} and {renamed[old]}; give only {renamed[old]}")
            warn(f"{name}({old}=)", f"{renamed[old]}=")
            arguments[renamed[old]] = arguments.pop(old)
        return function(*positional, **arguments)

    return call


def _status_of(cluster: Any) -> Any:
    return cluster.status


def warn(old: str, new: str) -> None:
    """Issue a ``DeprecationWarning`` at the application's line, whose module decides whether it shows."""
    frame, level = sys._getframe(), 1
    while frame.f_back and frame.f_globals.get("__name__", "").partition(".")[0] in (_PACKAGE, "dataclasses"):
        frame, level = frame.f_back, level + 1
    warnings.warn(f"{old} is deprecated; use {new}", DeprecationWarning, stacklevel=level)


def _warn_operator(old: str, new: str) -> None:
    """Issue a ``DeprecationWarning`` as if from ``__main__``, where Python shows it by default."""
    warnings.warn_explicit(f"{old} is deprecated; use {new}", DeprecationWarning, _PACKAGE, 0, "__main__")
