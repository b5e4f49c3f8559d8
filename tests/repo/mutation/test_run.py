"""How `make mutants` judges its results."""

from __future__ import annotations

import ast
import tomllib
from pathlib import Path

import pytest

from scripts.mutation.mutants import Mutant
from scripts.mutation.run import HERE, ROOT, Known, Result, Scope, problems, read_known, score

MODULE = "rapid/overlay/some.py"
ONE, TWO = (Mutant(MODULE, "Class.method", f"a < {number}", f"a <= {number}") for number in (1, 2))
LEAST = {"rapid/overlay": 90}


def result(killed: int, *survivors: Mutant, module: str = MODULE, unlisted: int = 0) -> Result:
    return Result(Scope(module, (), unlisted=unlisted), killed, survivors)


def known(equivalent: tuple[Mutant, ...] = (), left_open: tuple[Mutant, ...] = ()) -> Known:
    return Known(frozenset(equivalent), frozenset(left_open))


def test_a_surviving_mutant_that_is_not_listed_is_a_problem() -> None:
    [problem] = problems([result(99, ONE)], known(), LEAST)
    assert problem.startswith("survives and is not listed")
    assert problems([result(99, ONE)], known(equivalent=(ONE,)), LEAST) == []
    assert problems([result(99, ONE)], known(left_open=(ONE,)), LEAST) == []


def test_a_module_may_have_a_number_of_survivors_that_are_not_listed() -> None:
    assert problems([result(99, ONE, TWO, unlisted=2)], known(), LEAST) == []
    assert problems([result(99, ONE, TWO, unlisted=1)], known(equivalent=(TWO,)), LEAST) == []
    assert len(problems([result(99, ONE, TWO, unlisted=1)], known(), LEAST)) == 2, "it names both"
    [problem] = problems([result(99, ONE, unlisted=2)], known(), LEAST)
    assert problem == f"fewer survive: {MODULE} has 1 that are not listed; say so"


def test_a_listed_mutant_that_no_longer_survives_is_a_problem() -> None:
    [problem] = problems([result(99)], known(equivalent=(ONE,)), LEAST)
    assert problem.startswith("is listed and does not survive")
    assert problems([result(99, module="rapid/overlay/other.py")], known(equivalent=(ONE,)), LEAST) == []


def test_the_score_counts_open_mutants_and_ignores_equivalent_ones() -> None:
    results = [result(9, ONE, TWO)]
    assert score(results, known(equivalent=(ONE,), left_open=(TWO,)), MODULE) == (9, 10)
    assert score(results, known(left_open=(ONE, TWO)), MODULE) == (9, 11)
    [problem] = problems(results, known(left_open=(ONE, TWO)), LEAST)
    assert problem == "score too low: rapid/overlay has 9 of 11; 90 % are asked for"
    assert problems(results, known(equivalent=(ONE,), left_open=(TWO,)), LEAST) == []


def test_an_entry_names_a_mutant_once_and_says_why() -> None:
    entry = f'[[{{kind}}]]\nmodule = "{MODULE}"\nfunction = "Class.method"\nwas = "a < 1"\nnow = "a <= 1"\n'
    why = 'why = "a is never 1"\n'
    assert read_known(entry.format(kind="open") + why) == known(left_open=(ONE,))
    with pytest.raises(ValueError, match="no reason for a survivor"):
        read_known(entry.format(kind="equivalent"))
    with pytest.raises(ValueError, match="listed twice"):
        read_known(entry.format(kind="open") + why + entry.format(kind="equivalent") + why)


def test_every_listed_module_and_test_file_exists() -> None:
    table = tomllib.loads((HERE / "scopes.toml").read_text())
    listed = read_known((HERE / "known.toml").read_text())
    assert {mutant.module for mutant in listed.equivalent | listed.open} <= set(table["modules"])
    for module, entry in table["modules"].items():
        for path in (module, *entry["tests"]):
            assert (ROOT / path).is_file(), path


def test_every_module_with_a_score_and_a_function_is_mutated() -> None:
    table = tomllib.loads((HERE / "scopes.toml").read_text())
    for path in (path for folder in table["scores"] for path in (ROOT / folder).rglob("*.py")):
        nodes = ast.walk(ast.parse(path.read_text()))
        # mutmut skips properties, and the methods of a Protocol have no code
        functions = (node for node in nodes if isinstance(node, ast.FunctionDef) and not node.decorator_list)
        if any(ast.unparse(function.body) != "..." for function in functions):
            assert path.relative_to(ROOT).as_posix() in table["modules"]


def test_every_listed_mutant_changes_a_line_that_its_function_has() -> None:
    listed = read_known((HERE / "known.toml").read_text())
    for mutant in listed.equivalent | listed.open:
        assert mutant.was in lines_of(ROOT / mutant.module, mutant.function), str(mutant)


def lines_of(path: Path, function: str) -> list[str]:
    """The lines of ``function`` or ``Class.method``, without indentation."""
    source = path.read_text()
    node: ast.AST = ast.parse(source)
    for name in function.split("."):
        node = next(
            inner
            for inner in ast.iter_child_nodes(node)
            if isinstance(inner, ast.ClassDef | ast.FunctionDef) and inner.name == name
        )
    return [line.strip() for line in (ast.get_source_segment(source, node) or "").splitlines()]
