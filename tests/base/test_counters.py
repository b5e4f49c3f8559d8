"""Each counter that is counted is in the registry, and each that is in the registry is counted."""

import ast
import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from itertools import product
from pathlib import Path

import pytest

from rapid._base.counters import COUNTERS
from rapid.proto import values

PACKAGE = Path(__file__).parents[2] / "rapid"
COUNTED = {"stats", "_stats", "counts", "_counts"}
"""Names of the dictionaries that hold the counters."""
NO_MEMBERS = {"simulation", "cli", "declarative"}
"""Folders that count other things, such as those of whole worlds."""
ANYTHING = {"*", "rejected:*", "rejected:alert_*", "malformed:*"}
"""Where the name comes from elsewhere."""
FAMILIES = {name.partition(":")[0] for name in COUNTERS if ":" in name}


class Names:
    """The counters that one module may count, as patterns: ``*`` stands for what only a run can tell."""

    def __init__(self, text: str, core: bool) -> None:
        self._tree = ast.parse(text)
        self._core = core
        self._known: dict[str, set[str]] = {}
        """What a module's constants and the parameters of its functions may be."""
        functions = {node.name: node for node in ast.walk(self._tree) if isinstance(node, ast.FunctionDef)}
        for node in ast.walk(self._tree):
            match node:
                case ast.Assign(targets=[ast.Name(id=name)], value=ast.Constant(value=str(value))):
                    self._known.setdefault(name, set()).add(value)
                case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name)) if name in functions:
                    parameters = [parameter.arg for parameter in functions[name].args.args]
                    own = parameters[parameters[:1] == ["self"] :]
                    for parameter, given in zip(own, node.args, strict=False):
                        if isinstance(given, ast.Constant) and isinstance(given.value, str):
                            self._known.setdefault(f"{name}.{parameter}", set()).add(given.value)

    def counted(self) -> Iterator[tuple[str, int]]:
        """Each pattern with its line."""
        yield from self._counted(self._tree, ())

    def _counted(self, node: ast.AST, functions: tuple[str, ...]) -> Iterator[tuple[str, int]]:
        found: set[str] = set()
        match node:
            case ast.FunctionDef(name=name):
                functions = (name, *functions)
            case ast.Subscript(value=ast.Name(id=held) | ast.Attribute(attr=held), slice=key):
                found = self._texts(key, functions) if held in COUNTED else set()
            case ast.Call(func=ast.Attribute(attr="count" | "_count"), args=[key] | [key, ast.Name()]) if (
                not self._core
            ):
                found = self._texts(key, functions)
            case ast.Call(func=ast.Attribute(attr="reject"), args=[reason, _]):
                found = {f"rejected:{text}" for text in self._texts(reason, functions)}
            case ast.Return(value=ast.expr() as value) if self._core:
                # a reason in one word, and no sentence for people
                words = {text for text in self._texts(value, functions) if re.fullmatch(r"\w+_\w+", text)}
                alert = "alert_" if functions[:1] == ("find_problem",) else ""
                found = {text if text.startswith("late_") else f"rejected:{alert}{text}" for text in words}
        for text in found:
            yield text, getattr(node, "lineno", 0)
        for child in ast.iter_child_nodes(node):
            yield from self._counted(child, functions)

    def _texts(self, key: ast.expr, functions: tuple[str, ...]) -> set[str]:
        match key:
            case ast.Constant(value=str(text)):
                return {text}
            case ast.Constant():
                return set()
            case ast.IfExp(body=body, orelse=orelse):
                return self._texts(body, functions) | self._texts(orelse, functions)
            case ast.Name(id=name):
                holders = (name, *(f"{function}.{name}" for function in functions))
                return set[str]().union(*(self._known.get(holder, ()) for holder in holders)) or {"*"}
            case ast.JoinedStr(values=parts):
                return {"".join(texts) for texts in product(*(self._texts(p, functions) for p in parts))}
            case ast.FormattedValue(value=value):
                return self._texts(value, functions)
            case _:
                return {"*"}


def counted_by(package: Path) -> dict[str, str]:
    """Every pattern under which the package counts, and where."""
    return {
        pattern: f"{file.relative_to(package)}:{line}"
        for file in sorted(package.rglob("*.py"))
        if (room := file.relative_to(package).parts[0]) not in NO_MEMBERS
        for pattern, line in Names(file.read_text("utf-8"), room in {"protocol", "detection"}).counted()
    }


@pytest.fixture(scope="module")
def used() -> dict[str, str]:
    return counted_by(PACKAGE)


def test_every_counter_that_is_used_is_registered(used: dict[str, str]) -> None:
    missing = {
        pattern: where
        for pattern, where in used.items()
        if not any(fnmatchcase(name, pattern) for name in COUNTERS)
    }
    assert not missing, f"add these to rapid/_base/counters.py: {missing}"


def test_every_counter_that_is_registered_is_used(used: dict[str, str]) -> None:
    patterns = {*used, *(f"malformed:{reason}" for reason in values.REASONS)} - ANYTHING
    unused = [
        name
        for name in COUNTERS
        if name not in FAMILIES and not any(fnmatchcase(name, pattern) for pattern in patterns)
    ]
    assert not unused, f"nothing counts these any more; remove them from rapid/_base/counters.py: {unused}"


def test_every_reason_for_malformed_bytes_is_registered() -> None:
    assert {f"malformed:{reason}" for reason in values.REASONS} <= COUNTERS.keys()


def test_names_and_sentences_are_fit_for_metrics() -> None:
    for name, sentence in COUNTERS.items():
        assert re.fullmatch(r"[a-z][a-z0-9_]*(:[a-z][a-z0-9_]*)?", name), name
        assert name.partition(":")[0] in COUNTERS, name
        assert re.fullmatch(r"[A-Z][^\n|]*[^ .]\.", sentence), name


def test_the_scan_finds_what_it_is_to_find(tmp_path: Path) -> None:
    (tmp_path / "runtime").mkdir()
    (tmp_path / "runtime" / "a.py").write_text(
        'NAME = "a"\n'
        "def f(self, which):\n"
        "    self.stats[NAME] += 1\n"
        '    stats["b" if which else "c"] += 1\n'
        '    self._counts[f"d:{which}"] += 1\n'
        '    outbox.reject(f"of_{other}", None)\n'
        '    driver.count("e")\n'
        'f("x")\n'
    )
    (tmp_path / "protocol").mkdir()
    (tmp_path / "protocol" / "b.py").write_text(
        "def find_problem(alert):\n"
        '    return "not_known" if alert else "a sentence"\n'
        "def refusal(name):\n"
        "    def rule(header):\n"
        '        return f"{name}_came"\n'
        "    return rule\n"
        'RULES = refusal("gossip"), refusal("late")\n'
    )
    reasons = {"rejected:of_*", "rejected:alert_not_known", "rejected:gossip_came"}
    assert set(counted_by(tmp_path)) == {"a", "b", "c", "d:x", "e", "late_came", *reasons}
