"""Finds public definitions by parsing the sources, so the result is the same on every Python version."""

import ast
import inspect
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from itertools import zip_longest
from pathlib import Path

ROOT = Path(__file__).parents[2]
INTERNAL = {
    f"rapid.integrations.{name}"
    for name in (
        *(
            "admin_token",
            "channel_queues",
            "grpc_calls",
            "lifespan_members",
            "metrics",
            "services",
            "standing",
            "startup",
            "tally",
        ),
        *("topic", "topic_member", "topic_relay"),
    )
}
"""Modules that look public but are not."""


@dataclass(frozen=True)
class Definition:
    """A class, function, constant or field, with the module that defines it."""

    module: str
    name: str
    node: ast.stmt
    doc: str | None

    def code(self, node: ast.expr) -> str:
        """Return the source text of an expression of this definition, on one line."""
        assert node.end_lineno is not None
        lines = _lines(self.module)[node.lineno - 1 : node.end_lineno]
        lines[-1] = lines[-1][: node.end_col_offset]
        lines[0] = lines[0][node.col_offset :]
        return " ".join(line.decode().strip() for line in lines)


def _path(module: str) -> Path:
    path = ROOT.joinpath(*module.split("."))
    return path / "__init__.py" if path.is_dir() else path.with_suffix(".py")


@cache
def _lines(module: str) -> list[bytes]:
    return _path(module).read_bytes().splitlines()


@cache
def tree(module: str) -> ast.Module:
    """Parse a module of the library."""
    return ast.parse(_path(module).read_bytes())


def definitions(module: str, body: list[ast.stmt]) -> Iterator[Definition]:
    """Yield the definitions in a block. A string that follows an assignment is its docstring."""
    for node, following in zip_longest(body, body[1:]):
        match node:
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                yield Definition(module, node.name, node, ast.get_docstring(node))
            case ast.Assign(targets=[target]) | ast.AnnAssign(target=target) | ast.TypeAlias(name=target):
                match target:
                    case ast.Name(id=name) | ast.Attribute(value=ast.Name(id="self"), attr=name):
                        yield Definition(module, name, node, _string(following))


def _string(node: ast.stmt | None) -> str | None:
    match node:
        case ast.Expr(value=ast.Constant(value=str(text))):
            return inspect.cleandoc(text)
    return None


@cache
def resolve(module: str, name: str) -> Definition | None:
    """Follow imports to the definition of a name. Return None for submodules and foreign names."""
    own = {found.name: found for found in definitions(module, tree(module).body)}
    if name in own:
        return own[name]
    for node in ast.walk(tree(module)):
        if isinstance(node, ast.ImportFrom) and node.module:
            package = module if _path(module).stem == "__init__" else module.rpartition(".")[0]
            origin = f"{package}.{node.module}" if node.level else node.module
            for alias in node.names:
                if (alias.asname or alias.name) == name and origin != module and _path(origin).exists():
                    return resolve(origin, alias.name)
    return None


def _exported(module: str) -> list[str]:
    for found in definitions(module, tree(module).body):
        if found.name == "__all__" and isinstance(found.node, ast.Assign):
            return list(ast.literal_eval(found.node.value))
    return []


def _children(package: str) -> list[str]:
    paths = _path(package).parent.iterdir()
    names = (path.stem for path in paths if path.suffix == ".py" or (path / "__init__.py").exists())
    return sorted({f"{package}.{name}" for name in names if not name.startswith("_")} - INTERNAL)


@cache
def public() -> dict[str, dict[str, Definition]]:
    """Return the public modules with their definitions.

    Public are ``rapid``, each direct child that exports definitions of its own in ``__all__``, and the
    modules of ``rapid.integrations``.
    """
    modules = {}
    for module in ["rapid", *_children("rapid")]:
        names = {name: found for name in _exported(module) if (found := resolve(module, name))}
        if any(f"{found.module}.".startswith(f"{module}.") for found in names.values()):
            modules[module] = names
    for module in ["rapid.integrations", *_children("rapid.integrations")]:
        exported = _exported(module) or [
            found.name
            for found in definitions(module, tree(module).body)
            if not found.name.startswith("_")
            if found.doc or not isinstance(found.node, ast.Assign | ast.AnnAssign | ast.TypeAlias)
        ]
        modules[module] = {name: found for name in exported if (found := resolve(module, name))}
    return modules


def is_internal(module: str, base: str) -> bool:
    """Return whether a base class, as a module writes it, is the library's own and not public."""
    found = resolve(module, base.partition("[")[0])
    shown = {one.node for names in public().values() for one in names.values()}
    return base.startswith("_") or (found is not None and found.node not in shown)


def members(owner: Definition) -> dict[str, Definition]:
    """Return a class's constructor and public members, including those of its non-public bases."""
    assert isinstance(owner.node, ast.ClassDef)
    shown = {found.node for names in public().values() for found in names.values()}
    result: dict[str, Definition] = {}
    for base in owner.node.bases:
        parent = resolve(owner.module, owner.code(base).partition("[")[0])
        if parent and isinstance(parent.node, ast.ClassDef) and parent.node not in shown:
            result |= members(parent)
    for found in definitions(owner.module, owner.node.body):
        if found.name == "__init__" and isinstance(found.node, ast.FunctionDef):
            result[found.name] = found
            attributes = definitions(owner.module, found.node.body)
            result |= {one.name: one for one in attributes if one.doc and not one.name.startswith("_")}
        # a property's setter has no docstring and must not replace the getter
        elif not found.name.startswith("_") and (found.doc or found.name not in result):
            result[found.name] = found
    return result
