"""The reference of the Python interface: signatures and docstrings of all public names."""

import ast
import re
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import groupby

from docs.generate import contents, markdown
from docs.generate.promised import is_advanced_setting
from docs.generate.source import Definition, is_internal, members, public, resolve, tree

Function = ast.FunctionDef | ast.AsyncFunctionDef
WIDTH = 100
"""Signatures that are longer get one line for each parameter."""
ATTRIBUTES_IN_CONTENTS = ("Cluster", "View", "Member", "Lease", "shards", "singleton", "messages")
"""The classes whose attributes readers look up by name. Each attribute gets a heading, as a method does."""
_PRIVATE = re.compile(r"(self|cls)$|_")
"""Matches the parameters that a caller does not pass."""
_ONLY_REFERS = re.compile(r"As :\w+:`[\w.]+`(; it never blocks)?\.")
"""Matches a docstring of the blocking API that adds nothing to that of the async one."""
_LOWER_CASE = "-lower-case"
"""Keeps apart names that differ only in case, because sites number equal anchors differently."""


def modules() -> list[str]:
    """Return the public modules, in the order of the reference."""
    return sorted(public(), key=contents.rank_module)


def page_of(module: str) -> str:
    """Return the path of a module's page, relative to the index."""
    return f"api/{module}.md"


def index() -> Iterator[str]:
    """Yield the paragraphs of the index, which lists each public name."""
    yield "# Python API"
    yield "Each module has its own page. These rules hold on all of them, so the entries do not repeat them:"
    yield "\n".join(f"- {rule}" for rule in contents.COMMON_RULES)
    for module in modules():
        yield f"## Module [`{module}`]({page_of(module)})"
        yield _summary(ast.get_docstring(tree(module)))
        # each link has the name's anchor too, so that a link to api.md#rapidcluster finds that name
        links = {
            name: f'<a id="{anchor}"></a>[`{name}`]({page_of(module)}#{anchor})'
            for name, anchor in _anchors(module).items()
        }
        yield ", ".join(links.values())


def sections(module: str) -> Iterator[str]:
    """Yield the paragraphs of a module's page."""
    names, anchors = public()[module], _anchors(module)
    yield f"# `{module}`"
    yield markdown.docstring(ast.get_docstring(tree(module)) or "")
    kinds = {name: (_is_error(names[name]), name in contents.FIRST_NAMES) for name in anchors}
    for _, group in groupby(anchors, kinds.get):
        yield ", ".join(f"[`{name}`](#{anchors[name]})" for name in group)
    yield "See also [the common rules](../api.md)."
    for name, anchor in anchors.items():
        yield f"## `{module}.{name}`" + (" (lower case)" if anchor.endswith(_LOWER_CASE) else "")
        yield from _describe(names[name])
    if aliases := _aliases(names[name] for name in anchors):
        yield "## Types in signatures"
        yield "These names abbreviate the signatures above. They are not meant to be imported."
        common = _aliases(public()["rapid"].values()) if module != "rapid" else []
        if shared := [f"`{found.name}`" for found in aliases if found in common]:
            yield f"[The page of `rapid`](rapid.md#types-in-signatures) explains {', '.join(shared)}."
        yield "\n".join(
            markdown.item(f"`{_assignment(found)}`", markdown.docstring(found.doc or ""))
            for found in aliases
            if found not in common
        )


def _summary(doc: str | None) -> str:
    """Return a docstring's first paragraph, without the colons that introduce an example."""
    return markdown.docstring(re.sub(r"::$", ".", (doc or "").partition("\n\n")[0]))


def _aliases(shown: Iterable[Definition]) -> list[Definition]:
    """Return the documented type aliases that these definitions use and that have no heading of their own."""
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
        if isinstance(node, ast.Name) and not node.id.isupper() and not node.id.startswith("_")
    }
    headed = {found for names in public().values() for found in names.values()}
    aliases = (
        one for one in used - headed if one and one.doc and isinstance(one.node, ast.Assign | ast.TypeAlias)
    )
    return sorted(aliases, key=lambda one: (one.name, one.module))


def _anchors(module: str) -> dict[str, str]:
    """Return the names that a module's page shows, in order, each with its anchor."""
    names = public()[module]
    shown = [name for name in names if not contents.is_hidden(f"{module}.{name}")]
    anchors: dict[str, str] = {}
    for name in sorted(shown, key=lambda name: (_is_error(names[name]), contents.rank_name(name))):
        anchor = re.sub(r"\W", "", f"{module}.{name}".lower())
        anchors[name] = anchor + _LOWER_CASE if anchor in anchors.values() else anchor
    return anchors


def _is_error(found: Definition) -> bool:
    return isinstance(found.node, ast.ClassDef) and found.module.endswith(".errors")


def _describe(found: Definition) -> Iterator[str]:
    if isinstance(found.node, ast.ClassDef):
        yield from _describe_class(found, found.node)
    else:
        yield _code(_signature(found) if isinstance(found.node, Function) else _assignment(found))
        yield markdown.docstring(found.doc or "", omit=contents.is_common)


def _describe_class(found: Definition, node: ast.ClassDef) -> Iterator[str]:
    parts = {
        name: one for name, one in members(found).items() if not contents.is_hidden(f"{found.name}.{name}")
    }
    bases = ", ".join(
        found.code(base) for base in node.bases if not is_internal(found.module, found.code(base))
    )
    lines = [f"class {found.name}{_type_parameters(node)}" + (f"({bases})" if bases else "")]
    module, model = _find_models().get(found, ("", found))
    originals = members(model) if module else {}
    repeated = [part for name, part in parts.items() if _repeats(part, originals.get(name))]
    parts = {name: part for name, part in parts.items() if part not in repeated}
    if constructor := parts.pop("__init__", None):
        lines.append(_signature(constructor, found.name))
    yield _code("\n".join(lines))
    yield markdown.docstring(found.doc or "", omit=contents.is_common)
    if repeated:
        link = f"[`{module}.{model.name}`]({module}.md#{_anchors(module)[model.name]})"
        yield f"As for {link}: {', '.join(map(_name_member, repeated))}."
    fields = [one for one in parts.values() if _is_field(one)]
    advanced = [one for one in fields if found.name == "Settings" and is_advanced_setting(one.name)]
    if found.name in ATTRIBUTES_IN_CONTENTS:
        for one in fields:
            yield f"### `{found.name}.{one.name}`"
            yield _code(_field(one))
            yield _field_text(one)
    elif fields:
        yield "**Attributes**"
        yield _list_fields(one for one in fields if one not in advanced)
    for method in parts.values():
        if method not in fields:
            yield f"### `{found.name}.{method.name}()`"
            yield from _describe(method)
    if advanced:
        yield "### Advanced settings"
        yield "The presets choose these, and no guide needs you to change them."
        yield _list_fields(advanced)


@cache
def _find_models() -> dict[Definition, tuple[str, Definition]]:
    """Return the classes that mirror another, each with that class and its module."""
    main, grpc = public()["rapid"], "rapid.integrations.grpc_channel"
    models = {found: ("rapid", main[name]) for name, found in public()["rapid.blocking"].items()}
    return models | {public()[grpc]["KeyedChannel"]: (grpc, public()[grpc]["FollowingChannel"])}


def _repeats(part: Definition, original: Definition | None) -> bool:
    """Return whether a member's entry would only repeat that of the mirrored class."""
    if original is None or not isinstance(part.node, Function) or not isinstance(original.node, Function):
        return False
    adds_nothing = part.doc in (None, original.doc) or _ONLY_REFERS.fullmatch(part.doc or "") is not None
    return adds_nothing and _flatten(part) == _flatten(original)


def _flatten(function: Definition) -> str:
    """Return a signature without ``async`` and its layout."""
    return re.sub(r"async def|def|[\s,]", "", _signature(function))


def _name_member(part: Definition) -> str:
    if part.name == "__init__":
        return "the arguments"
    return f"`{part.name}`" if _is_field(part) else f"`{part.name}()`"


def _list_fields(fields: Iterable[Definition]) -> str:
    return "\n".join(markdown.item(f"`{_field(one)}`", _field_text(one)) for one in fields)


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
    if isinstance(node, ast.TypeAlias):
        return f"type {found.name}{_type_parameters(node)} = {found.code(node.value)}"
    assert isinstance(node, ast.Assign | ast.AnnAssign)
    text = found.name
    if isinstance(node, ast.AnnAssign):
        text += f": {found.code(node.annotation)}"
    target = node.target if isinstance(node, ast.AnnAssign) else node.targets[0]
    # the value of ``self.name = ...`` is not a default
    if node.value is not None and isinstance(target, ast.Name):
        match node.value:
            case ast.Call(ast.Name("_setting"), [default, *_]) | default:
                value = found.code(default)
        # ``field(...)`` configures the dataclass, and says nothing to its user
        text += "" if value.startswith("field(") else f" = {value}"
    return text


def _type_parameters(node: ast.ClassDef | ast.TypeAlias | Function) -> str:
    return f"[{', '.join(map(ast.unparse, node.type_params))}]" if node.type_params else ""


def _signature(found: Definition, constructor_of: str = "") -> str:
    node = found.node
    assert isinstance(node, Function)
    parameters = [one for one in _parameters(found, node.args) if not _PRIVATE.match(one)]
    if parameters[-1:] == ["*"]:
        parameters.pop()
    start, end = f"{constructor_of}(", ")"
    if not constructor_of:
        marks = sorted(_decorators(found, node) & {"classmethod", "staticmethod"})
        keyword = "async def" if isinstance(node, ast.AsyncFunctionDef) else "def"
        start = "".join(f"@{mark}\n" for mark in marks) + f"{keyword} {found.name}{_type_parameters(node)}("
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
    yield from map(describe, arguments.kwonlyargs, arguments.kw_defaults, strict=True)
    if arguments.kwarg:
        yield "**" + describe(arguments.kwarg)


def _code(text: str) -> str:
    # "py", because the tests run every block that is marked "python"
    return f"```py\n{text}\n```"
