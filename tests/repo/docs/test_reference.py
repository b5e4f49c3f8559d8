"""The committed reference is current, and covers every public name."""

import ast
import re
from importlib import import_module
from types import ModuleType

import pytest

from docs.generate import api, contents, markdown, pages
from docs.generate.source import members, public

from .blocks import PAGES, ROOT, python
from .test_links import anchors, targets


@pytest.mark.parametrize("name", pages.PAGES)
def test_a_page_of_the_reference_is_current(name: str) -> None:
    committed = (pages.REFERENCE / name).read_text(encoding="utf-8")
    assert committed.splitlines() == pages.render(name).splitlines(), "run `make reference`"


def test_the_reference_has_no_unknown_page() -> None:
    committed = {page.relative_to(pages.REFERENCE).as_posix() for page in pages.REFERENCE.rglob("*.md")}
    written = {"compatibility.md", "formats.md", "placement.md", "stops.md", "torchrun.md"}
    assert committed - written == set(pages.PAGES)


@pytest.mark.parametrize(
    "module", ["rapid", "rapid.blocking", "rapid.declarative", "rapid.discovery", "rapid.simulation"]
)
def test_every_name_that_a_module_exports_has_a_heading(module: str) -> None:
    text = (pages.REFERENCE / api.page_of(module)).read_text(encoding="utf-8")
    loaded = import_module(module)
    for name in loaded.__all__:
        if isinstance(getattr(loaded, name), ModuleType):
            assert api.page_of(f"{module}.{name}") in pages.PAGES
        elif not contents.is_hidden(f"{module}.{name}"):
            assert f"\n## `{module}.{name}`" in text


@pytest.mark.parametrize("module", api.modules())
def test_the_index_links_to_each_name_and_has_its_anchor(module: str) -> None:
    index, page = pages.REFERENCE / "api.md", api.page_of(module)
    names = {one for one in anchors(pages.REFERENCE / page) if one.startswith(module.replace(".", ""))}
    names.remove(module.replace(".", ""))  # the title
    assert {page, *(f"{page}#{name}" for name in names)} <= set(targets(index))
    assert names <= anchors(index)


def test_the_reference_begins_with_the_cluster_and_hides_internals() -> None:
    text = pages.render(api.page_of(api.modules()[0]))
    assert re.findall(r"(?m)^## `(.*)`", text)[0] == "rapid.Cluster"
    assert "Changes.close()" in text
    text = "".join(pages.render(api.page_of(module)) for module in api.modules())
    assert [name for name in ("Changes.put", "Changes(", "member_lease", "MemberLease") if name in text] == []


def test_the_aliases_in_signatures_are_explained() -> None:
    _, types = pages.render(api.page_of("rapid")).split("## Types in signatures")
    assert {"Handler", "Keys", "Place", "RingKey"} <= set(re.findall(r"(?m)^- `type (\w+)", types))


def test_everything_public_has_a_docstring() -> None:
    missing = []
    for module, names in public().items():
        for name, found in names.items():
            parts = members(found).values() if isinstance(found.node, ast.ClassDef) else ()
            missing += [f"{module}.{name}"] * (not found.doc)
            missing += [
                f"{module}.{name}.{one.name}" for one in parts if not one.doc and one.name != "__init__"
            ]
    assert missing == []


def test_a_docstring_becomes_markdown() -> None:
    text = "Use :meth:`start`.\n\nArgs:\n    a: One ``b``\n        and more.\n    c: Two.\n\nThe end."
    expected = "Use `start`.\n\n**Arguments**\n\n- `a`: One `b`\n    and more.\n- `c`: Two.\n\nThe end."
    assert markdown.docstring(text) == expected


def imported(source: str) -> set[str]:
    """What a program imports of this library: modules, and names as ``module.name``."""
    names = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module:
            names |= {f"{node.module}.{alias.name}" for alias in node.names}
    return {name for name in names if name.partition(".")[0] == "rapid"}


def is_public(name: str) -> bool:
    """Whether the reference shows this module or name."""
    module, _, last = name.removeprefix("rapid.errors.").rpartition(".")
    return name in public() or last in public().get(module or "rapid", {})


def test_pages_and_examples_import_only_what_is_public() -> None:
    programs = {block.where: block.code for page in PAGES for block in python(page)}
    for file in (ROOT / "examples").rglob("*.py"):
        programs[str(file.relative_to(ROOT))] = file.read_text(encoding="utf-8")
    private = {
        where: found
        for where, code in programs.items()
        if (found := sorted(name for name in imported(code) if not is_public(name)))
    }
    # the example for contributors; tests/test_architecture.py says what that one may import
    assert private == {"examples/barrier.py": ["rapid._member.runtime.services.services_of"]}
