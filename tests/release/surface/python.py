"""Python names, import paths and signatures."""

import ast
import enum
import functools
import inspect
import pkgutil
import sys
from importlib import import_module

MODULES = (
    "rapid",
    "rapid.admin",
    "rapid.blocking",
    "rapid.declarative",
    "rapid.declarative.errors",
    "rapid.discovery",
    "rapid.durations",
    "rapid.errors",
    "rapid.integrations",
    "rapid.integrations.asgi",
    "rapid.integrations.channels",
    "rapid.integrations.fastapi",
    "rapid.integrations.grpc_channel",
    "rapid.integrations.health",
    "rapid.integrations.opentelemetry",
    "rapid.integrations.prometheus",
    "rapid.integrations.socketio",
    "rapid.simulation",
    "rapid.testing",
)
"""The modules of the reference. All that they export is public."""
DOCUMENTED = (
    "rapid.cli:main",
    "rapid.simulation.random_worlds.by_seed:run_seed",
    "rapid.simulation.scenarios:minority",
    "rapid.simulation.worlds:run_seed",
    "rapid.testing.fixtures:rapid_network",
)
"""Single names from other modules that a page tells its reader to use."""
PROTOCOLS = {
    *("__aenter__", "__aexit__", "__aiter__", "__anext__", "__await__", "__call__", "__contains__"),
    *("__enter__", "__exit__", "__getitem__", "__iter__", "__len__", "__lt__", "__next__"),
}


def names():
    """Return ``module:name`` and ``module:Class.attribute`` for all that is public, and base classes."""
    found = set()
    for path in _exported():
        found.add(path)
        value = pkgutil.resolve_name(path)
        if inspect.isclass(value):
            found |= {f"{path}.{name}" for name in _attributes(value)}
            found |= {f"{path} is a {base}" for base in _bases(value)}
        if isinstance(value, enum.EnumType):
            found |= {f"{path}.{member.name} = {member.value!r}" for member in value}
    return found


def missing_names(recorded):
    """Return the recorded lines that are no longer true. A name may have moved if its path still works."""
    return [line for line in recorded if not _holds(line)]


def signatures():
    """Return the parameters of each public callable, such as ``listen, /, *, seeds=``."""
    found = {}
    for path in sorted(line for line in names() if " " not in line):
        try:
            value = pkgutil.resolve_name(path)
        except AttributeError:
            continue  # an attribute of instances
        if _is_ours(value) and callable(value) and not isinstance(value, enum.EnumType):
            try:
                found[path] = describe(value)
            except ValueError:
                continue  # an exception with the constructor of a built-in one
    return found


def describe(function):
    """Return the parameters without annotations and with ``...`` for each default."""
    parameters = [
        each.replace(annotation=each.empty, default=each.empty if each.default is each.empty else ...)
        for each in inspect.signature(function).parameters.values()
        if not each.name.startswith("_")
    ]
    return str(inspect.Signature(parameters))[1:-1].replace("Ellipsis", "...")


def parse(parameters):
    return inspect.signature(eval(f"lambda {parameters}: None"))


def broken_calls(parameters, function):
    """Return the ways in which a call with the recorded parameters could fail or mean something else."""
    old, new = parse(parameters), inspect.signature(function)
    kinds = {each.kind for each in new.parameters.values()}
    positions = [each.name for each in new.parameters.values() if each.kind <= each.POSITIONAL_OR_KEYWORD]
    problems = []
    for position, each in enumerate(old.parameters.values()):
        now = new.parameters.get(each.name)
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            if each.kind not in kinds:
                problems.append(f"{each} is gone")
            continue
        if each.kind is not each.KEYWORD_ONLY:
            there = positions[position : position + 1]
            if not (there == [each.name] or (there and each.kind is each.POSITIONAL_ONLY)):
                problems.append(f"{each.name} is no longer argument {position}")
        by_name = now.kind is not now.POSITIONAL_ONLY if now else each.VAR_KEYWORD in kinds
        if each.kind is not each.POSITIONAL_ONLY and not by_name:
            problems.append(f"{each.name}= is refused")
    needed = [each for each in old.parameters.values() if each.default is each.empty]
    try:
        new.bind(
            *(None for each in needed if each.kind <= each.POSITIONAL_OR_KEYWORD),
            **{each.name: None for each in needed if each.kind is each.KEYWORD_ONLY},
        )
    except TypeError as error:
        problems.append(f"the shortest call fails: {error}")
    return problems


def _holds(line):
    path, _, fact = line.partition(" ")
    module, _, qualified = path.partition(":")
    name, _, attribute = qualified.partition(".")
    try:
        value = getattr(import_module(module), name)
    except (ImportError, AttributeError):
        return False
    if fact.startswith("is a "):
        return fact.removeprefix("is a ") in _bases(value)
    if fact.startswith("= "):
        return hasattr(value, attribute) and f"= {getattr(value, attribute).value!r}" == fact
    return not attribute or hasattr(value, attribute) or attribute in _attributes(value)


def _exported():
    yield from DOCUMENTED
    for name in MODULES:
        module = import_module(name)
        exported = getattr(module, "__all__", None) or _defined_in(module)
        yield from (f"{name}:{each}" for each in exported if not each.startswith("_"))


def _defined_in(module):
    for node in _tree(module.__name__).body:
        match node:
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                yield node.name
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                if type(getattr(module, name)).__name__ not in ("TypeVar", "ParamSpec"):
                    yield name


def _attributes(cls):
    """Return the public attributes that this package gives a class or its instances."""
    found = set()
    for base in filter(_is_ours, cls.__mro__):
        found |= {*vars(base), *vars(base).get("__annotations__", ())}
        for node in ast.walk(_tree(base.__module__)):
            if isinstance(node, ast.ClassDef) and node.name == base.__name__:
                found |= {
                    each.attr
                    for each in ast.walk(node)
                    if isinstance(each, ast.Attribute)
                    and isinstance(each.ctx, ast.Store)
                    and ast.unparse(each.value) == "self"
                }
    return {name for name in found if not name.startswith("_") or name in PROTOCOLS}


def _bases(cls):
    """Return the bases that ``except`` clauses and tuple unpacking rely on."""
    return [
        base.__name__
        for base in cls.__mro__[1:]
        if base in (tuple, str, int) or (issubclass(base, Exception) and not base.__name__.startswith("_"))
    ]


def _is_ours(value):
    return str(getattr(value, "__module__", "")).partition(".")[0] == "rapid"


@functools.cache
def _tree(module):
    return ast.parse(inspect.getsource(sys.modules[module]))
