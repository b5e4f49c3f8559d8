"""The reference of the Python interface: signatures and docstrings of all public names."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from itertools import groupby

from docs.generate import contents, markdown
from docs.generate.source import Definition, is_internal, members, public, resolve, tree

Function = ast.FunctionDef | ast.AsyncFunctionDef
WIDTH = 100
"""Signatures that are longer get one line for each parameter."""
ATTRIBUTES_IN_CONTENTS = ("Cluster", "View", "Member", "Lease", "shards", "singleton", "messages")
"""The classes whose attributes readers look up by name. Each attribute gets a heading, as a method does."""
_PRIVATE = re.compile(r"(self|cls)$|_")
"""Matches the parameters that a caller does not pass."""


def sections() -> Iterator[str]:
    """Yield the paragraphs of the page."""
    yield "# Python API"
    modules = sorted(public(), key=contents.rank_module)
    yield " · ".join(f"[`{module}`](#module-{_anchor(module)})" for module in modules)
    for module in modules:
        names = public()[module]
        yield f"## Module `{module}`"
        yield markdown.docstring(ast.get_docstring(tree(module)) or "")
        shown = [name for name in names if not contents.is_hidden(f"{module}.{name}")]
        ordered = sorted(shown, key=lambda name: (_is_error(names[name]), contents.rank_name(name)))
        paths = {name: f"{module}.{name}" for name in ordered}
        anchors = _unique_anchors(paths)
        kinds = {name: (_is_error(names[name]), name in contents.FIRST_NAMES) for name in ordered}
        for _, group in groupby(ordered, kinds.get):
            yield ", ".join(f"[`{name}`](#{anchors[name]})" for name in group)
        for name in ordered:
            suffix = "" if anchors[name] == _anchor(paths[name]) else " (lower case)"
            yield f"### `{paths[name]}`{suffix}"
            yield from _describe(names[name])
    yield "## Types in signatures"
    yield "These names abbreviate the signatures above. They are not meant to be imported."
    yield "\n".join(
        markdown.item(f"`{_assignment(found)}`", markdown.docstring(found.doc or "")) for found in _aliases()
    )


def _aliases() -> list[Definition]:
    """Return the documented type aliases that signatures use and that have no heading of their own."""
    shown = [found for names in public().values() for found in names.values()]
    parts = [
        part
        for found in shown
        for part in (members(found).values() if isinstance(found.node, ast.ClassDef) else [found])
    ]
    used = {
        resolve(part.module, node.id)
        for part in parts
        if isinstance(part.node, Function)
        for node in ast.walk(part.node.args)
        if isinstance(node, ast.Name) and not node.id.isupper()
    }
    aliases = (one for one in used - {*shown} if one and one.doc and isinstance(one.node, ast.Assign))
    return sorted(aliases, key=lambda one: (one.name, one.module))


def _anchor(path: str) -> str:
    return re.sub(r"\W", "", path.lower())


def _unique_anchors(paths: dict[str, str]) -> dict[str, str]:
    """Keep apart names that differ only in case, because sites number equal anchors differently."""
    anchors: dict[str, str] = {}
    for name, path in paths.items():
        anchor = _anchor(path)
        anchors[name] = f"{anchor}-lower-case" if anchor in anchors.values() else anchor
    return anchors


def _is_error(found: Definition) -> bool:
    return isinstance(found.node, ast.ClassDef) and found.module.endswith(".errors")


def _describe(found: Definition) -> Iterator[str]:
    if isinstance(found.node, ast.ClassDef):
        yield from _describe_class(found, found.node)
    else:
        yield _code(_signature(found) if isinstance(found.node, Function) else _assignment(found))
        yield markdown.docstring(found.doc or "")


def _describe_class(found: Definition, node: ast.ClassDef) -> Iterator[str]:
    parts = {
        name: one for name, one in members(found).items() if not contents.is_hidden(f"{found.name}.{name}")
    }
    bases = ", ".join(
        found.code(base) for base in node.bases if not is_internal(found.module, found.code(base))
    )
    lines = [f"class {found.name}({bases})" if bases else f"class {found.name}"]
    if constructor := parts.pop("__init__", None):
        lines.append(_signature(constructor, found.name))
    yield _code("\n".join(lines))
    yield markdown.docstring(found.doc or "")
    fields = [one for one in parts.values() if _is_field(one)]
    if found.name in ATTRIBUTES_IN_CONTENTS:
        for one in fields:
            yield f"#### `{found.name}.{one.name}`"
            yield _code(_field(one))
            yield _field_text(one)
    elif fields:
        yield "**Attributes**"
        yield "\n".join(markdown.item(f"`{_field(one)}`", _field_text(one)) for one in fields)
    for method in parts.values():
        if method not in fields:
            yield f"#### `{found.name}.{method.name}()`"
            yield from _describe(method)


def _decorators(found: Definition, node: Function) -> set[str]:
    return {found.code(one).rpartition(".")[2] for one in node.decorator_list}


def _is_field(found: Definition) -> bool:
    if isinstance(found.node, Function):
        return bool(_decorators(found, found.node) & {"property", "cached_property"})
    return not isinstance(found.node, ast.ClassDef)


def _field(found: Definition) -> str:
    if isinstance(found.node, Function):
        return f"{found.name}: {found.code(found.node.returns)}" if found.node.returns else found.name
    return _assignment(found)


def _field_text(found: Definition) -> str:
    """Return a field's docstring, with a single exception as a sentence instead of a list."""
    return re.sub(
        r"\n\n\*\*Raises\*\*\n\n- (?!.*\n- )", " Raises ", markdown.docstring(found.doc or ""), flags=re.S
    )


def _assignment(found: Definition) -> str:
    node = found.node
    assert isinstance(node, ast.Assign | ast.AnnAssign)
    text = found.name
    if isinstance(node, ast.AnnAssign):
        text += f": {found.code(node.annotation)}"
    target = node.target if isinstance(node, ast.AnnAssign) else node.targets[0]
    # the value of ``self.name = ...`` is not a default
    if node.value is not None and isinstance(target, ast.Name):
        value = found.code(node.value)
        # ``field(...)`` configures the dataclass, and says nothing to its user
        text += "" if value.startswith("field(") else f" = {value}"
    return text


def _signature(found: Definition, constructor_of: str = "") -> str:
    node = found.node
    assert isinstance(node, Function)
    parameters = [one for one in _parameters(found, node.args) if not _PRIVATE.match(one)]
    start, end = f"{constructor_of}(", ")"
    if not constructor_of:
        marks = sorted(_decorators(found, node) & {"classmethod", "staticmethod"})
        keyword = "async def" if isinstance(node, ast.AsyncFunctionDef) else "def"
        start = "".join(f"@{mark}\n" for mark in marks) + f"{keyword} {found.name}("
        end += f" -> {found.code(node.returns)}" if node.returns else ""
    line = start + ", ".join(parameters) + end
    return line if len(line) <= WIDTH else "\n".join([start, *(f"    {one}," for one in parameters), end])


def _parameters(found: Definition, arguments: ast.arguments) -> Iterator[str]:
    def describe(argument: ast.arg, default: ast.expr | None = None) -> str:
        annotation = f": {found.code(argument.annotation)}" if argument.annotation else ""
        return argument.arg + annotation + (f" = {found.code(default)}" if default else "")

    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = [*[None] * (len(positional) - len(arguments.defaults)), *arguments.defaults]
    for count, pair in enumerate(zip(positional, defaults, strict=True), 1):
        yield describe(*pair)
        if count == len(arguments.posonlyargs):
            yield "/"
    if arguments.vararg or arguments.kwonlyargs:
        yield "*" + (describe(arguments.vararg) if arguments.vararg else "")
    yield from map(describe, arguments.kwonlyargs, arguments.kw_defaults)
    if arguments.kwarg:
        yield "**" + describe(arguments.kwarg)


def _code(text: str) -> str:
    # "py", because the tests run every block that is marked "python"
    return f"```py\n{text}\n```"
