"""A ``dataclass`` decorator that is quicker to apply, for the classes that every member loads.

The standard decorator compiles up to six methods for each class, which adds a sixth to a member's start. This
one generates each method at its first use. Only the ``__init__`` of a mutable class is compiled at once,
because a joiner soon needs those of the messages. The result is a standard dataclass.
"""

from __future__ import annotations

import dataclasses
from dataclasses import MISSING, Field, FrozenInstanceError
from functools import partial
from typing import TYPE_CHECKING, Any

__all__ = ["dataclass"]

_HANDLED = {"frozen", "slots", "kw_only", "eq", "repr"}
_GENERATED_BY = {"__repr__": "repr", "__eq__": "eq", "__hash__": "unsafe_hash"}
"""The option with which the standard decorator generates each method."""


def _decorate(cls: Any = None, /, **options: bool) -> Any:
    if cls is None:
        return partial(_decorate, **options)
    if not _is_handled(cls, options):
        cls = dataclasses.dataclass(cls, **options)
        if options.get("frozen") and options.get("slots") and cls.__setstate__.__module__ == "dataclasses":
            cls.__setstate__ = _set_state
        return cls
    frozen, eq, has_repr = options.get("frozen", False), options.get("eq", True), options.get("repr", True)
    cls = dataclasses.dataclass(cls, **options | dict.fromkeys(("init", "repr", "eq", "frozen"), False))
    stated = cls.__dataclass_params__
    stated.init, stated.repr, stated.eq, stated.frozen = True, has_repr, eq, frozen

    methods: dict[str, object] = {"__init__": _Deferred(cls, "__init__") if frozen else _compile_init(cls)}
    if has_repr:
        methods["__repr__"] = _Deferred(cls, "__repr__")
    if eq:
        methods["__eq__"] = _Deferred(cls, "__eq__")
        methods["__hash__"] = _Deferred(cls, "__hash__") if frozen else None
    if frozen:
        methods |= _create_guards(cls)
        if options.get("slots"):
            methods |= {"__getstate__": _get_state, "__setstate__": _set_state}
    for name, method in methods.items():
        if vars(cls).get(name) is None:
            setattr(cls, name, method)
    return cls


def _is_handled(cls: type, options: dict[str, bool]) -> bool:
    """Return whether this module can generate the methods; otherwise the standard decorator does."""
    has_init_variables = any("InitVar" in str(kind) for kind in cls.__annotations__.values())
    is_derived = dataclasses.is_dataclass(cls)
    return options.keys() <= _HANDLED and bool(cls.__doc__) and not (has_init_variables or is_derived)


class _Factory:
    """The default of a parameter whose field has a ``default_factory``."""

    def __repr__(self) -> str:
        return "<factory>"


_FACTORY = _Factory()


def _compile_init(cls: Any) -> Any:
    """Return ``__init__``. Defaults and annotations are attached afterwards, since source costs more."""
    fields, frozen = dataclasses.fields(cls), cls.__dataclass_params__.frozen
    scope: dict[str, Any] = {"__name__": cls.__module__, "__set": object.__setattr__, "__FACTORY": _FACTORY}
    lines = []
    for field in fields:
        name, value = field.name, field.name
        if field.default_factory is not MISSING:
            scope[f"__new_{name}"] = field.default_factory
            value = f"__new_{name}() if {name} is __FACTORY else {name}" if field.init else f"__new_{name}()"
        elif not field.init:
            if field.default is MISSING or "__slots__" not in vars(cls):
                continue  # unset, or read from the class
            value = f"__default_{name}"
            scope[value] = field.default
        lines.append(f"__set(self,{name!r},{value})" if frozen else f"self.{name}={value}")
    if hasattr(cls, "__post_init__"):
        lines.append("self.__post_init__()")
    positional = [field for field in fields if field.init and not field.kw_only]
    named = [field for field in fields if field.init and field.kw_only]
    parameters = [field.name for field in positional] + ["*"] * bool(named) + [field.name for field in named]
    exec(f"def __init__(self,{','.join(parameters)}):{';'.join(lines) or 'pass'}", scope)

    init = scope["__init__"]
    defaults = _get_defaults(positional)
    if list(defaults) != parameters[len(positional) - len(defaults) : len(positional)]:
        raise TypeError(f"in {cls.__name__}, a field without a default follows one with a default")
    init.__defaults__, init.__kwdefaults__ = tuple(defaults.values()) or None, _get_defaults(named) or None
    init.__annotations__ = {field.name: field.type for field in positional + named} | {"return": None}
    init.__qualname__ = f"{cls.__qualname__}.__init__"
    return init


def _get_defaults(fields: list[Field[Any]]) -> dict[str, object]:
    found = {field.name: field.default if field.default_factory is MISSING else _FACTORY for field in fields}
    return {name: default for name, default in found.items() if default is not MISSING}


def _create_guards(cls: Any) -> dict[str, object]:
    """Return the methods that make a class frozen. A subclass may still set attributes of its own."""

    def set_attribute(self: object, name: str, value: object) -> None:
        if type(self) is cls or name in cls.__dataclass_fields__:
            raise FrozenInstanceError(f"cannot assign to field {name!r}")
        super(cls, self).__setattr__(name, value)

    def delete_attribute(self: object, name: str) -> None:
        if type(self) is cls or name in cls.__dataclass_fields__:
            raise FrozenInstanceError(f"cannot delete field {name!r}")
        super(cls, self).__delattr__(name)

    return {"__setattr__": set_attribute, "__delattr__": delete_attribute}


def _get_state(self: Any) -> list[object]:
    return [getattr(self, field.name) for field in dataclasses.fields(self)]


def _set_state(self: Any, state: list[object] | dict[str, object]) -> None:
    """Restore a pickle. An earlier release may have had no slots, or lacked the last fields."""
    fields = dataclasses.fields(self)
    if isinstance(state, dict):
        state = [state[field.name] for field in fields if field.name in state]
    for field, value in zip(fields, state, strict=False):
        object.__setattr__(self, field.name, value)
    for field in fields[len(state) :]:
        default = field.default if field.default_factory is MISSING else field.default_factory()
        if default is MISSING:
            raise TypeError(f"the pickle of a {type(self).__name__} lacks the field {field.name!r}")
        object.__setattr__(self, field.name, default)


def _generate(cls: Any, name: str) -> Any:
    """Return the method that the standard decorator generates for a class with the same fields."""
    fields = [
        (field.name, field.type, dataclasses.field(repr=field.repr, hash=field.hash, compare=field.compare))
        for field in dataclasses.fields(cls)
    ]
    options: Any = {"init": False, "repr": False, "eq": False, _GENERATED_BY[name]: True}
    twin = dataclasses.make_dataclass(cls.__name__, fields, namespace={"__doc__": cls.__doc__}, **options)
    return vars(twin)[name]


class _Deferred:
    """Stands in for a method, and replaces itself with the method at its first use."""

    def __init__(self, cls: type, name: str) -> None:
        self._cls = cls
        self._name = name

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        cls, name = self._cls, self._name
        method = _compile_init(cls) if name == "__init__" else _generate(cls, name)
        setattr(cls, name, method)
        return method.__get__(instance, owner)


if TYPE_CHECKING:
    from dataclasses import dataclass
else:
    dataclass = _decorate
