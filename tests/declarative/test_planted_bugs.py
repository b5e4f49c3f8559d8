"""Bugs that comparing thousands of random policies with trying everything has to find."""

import os
import shutil
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.repo.docs.blocks import ROOT
from tests.support.markers import verify_except
from tests.support.processes import run_command

SEARCH = """
from hypothesis import Phase, settings
settings.register_profile(
    "planted", max_examples=10_000, deadline=None, derandomize=True, phases=[Phase.generate]
)
settings.load_profile("planted")
from tests.declarative import {0}
{0}.{1}()
"""
"""A failure is not reduced to a smaller one: it is expected."""
PROGRAM = ("test_program", "test_the_program_allows_what_the_policy_does")
PLAN = ("test_oracle", "test_a_plan_is_the_best_of_all_placements")
FINDS = {"search": PLAN, "reasons": PLAN}
"""What finds the bugs of a module, if it is not the comparison of whole programs."""


class Bug(NamedTuple):
    """Text of a module of ``rapid.declarative``, and what is there instead."""

    module: str
    text: str
    planted: str


BUGS = {
    "at most is at least": Bug("values", "return [(less, 0)]\n", "return [(more, 0)]\n"),
    "less is at most": Bug("values", "-1 if is_whole else 0", "0"),
    "GROUP BY is dropped": Bug("ground", "        if not keys:\n", "        if True:\n"),
    "WHERE is ignored": Bug("ground", "self._rows(self._query.conditions)", "self._rows([])"),
    "WHERE is ignored by what excludes single values": Bug(
        "rows", "[*query.conditions, negate(bound.goal)]", "[negate(bound.goal)]"
    ),
    "a sum of nothing is 0": Bug("expressions", "None if is_certain else literals, is_real", "None, is_real"),
    "NULL is compared as 0": Bug(
        "ground", "{literal for literal, _ in rows}, *known)", "linear.terms.keys(),)"
    ),
    "IS NULL is IS NOT NULL": Bug("expressions", "Truth(-known, known)", "Truth(known, -known)"),
    "NOT IN forgets NULL": Bug(
        "expressions", "if unknown else {}\n        program", "if False else {}\n        program"
    ),
    "equal values are counted twice": Bug(
        "expressions",
        "[self._program.any_of(literals) for literals in self._group_by_value(rows, compute, node)]",
        "sum(self._group_by_value(rows, compute, node), [])",
    ),
    "two equal values are all different": Bug(
        "expressions", "require_at_most(_count(literals), 1)", "require_at_most(_count(literals), 2)"
    ),
    "a row is there without one of its choices": Bug(
        "rows", "self.program.all_of([*own, *row[count:end]])", "self.program.all_of(own[:1])"
    ),
    "an objective is lost": Bug("scope", "-objective.evaluate(result.values))", "2**60)"),
    "a LEFT JOIN has no padded rows": Bug("ground", " + self._select_unmatched(known)", ""),
    "an objective that is not the first is taken for proven": Bug(
        "search", "self._bounds[at], is_highest = None, False", "self._bounds[at] = None"
    ),
    "a constraint is left out of a contradiction": Bug(
        "search",
        "            if scope.is_infeasible:\n                without",
        "            if True:\n                without",
    ),
    "a move is taken back that improves an objective": Bug(
        "reasons", 'return f"it improves {objective.name}" if worth < planned else None', "return None"
    ),
}


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", verify_except(BUGS, "GROUP BY is dropped", "at most is at least"))
def test_a_planted_bug_is_found(name: str, tmp_path: Path) -> None:
    shutil.copytree(ROOT / "rapid", tmp_path / "rapid")
    bug = BUGS[name]
    module = tmp_path / "rapid" / "declarative" / f"{bug.module}.py"
    text = module.read_text(encoding="utf-8")
    assert text.count(bug.text) == 1, "the text has changed"
    module.write_text(text.replace(bug.text, bug.planted), encoding="utf-8")
    search = FINDS.get(bug.module, PROGRAM)
    command = [sys.executable, "-c", SEARCH.format(*search)]
    done = run_command(
        *command, cwd=tmp_path, env={"PYTHONPATH": os.pathsep.join(map(str, (tmp_path, ROOT)))}, check=False
    )
    assert done.returncode == 1, "it was not found"
    assert f"{search[0]}.py" in done.stderr
