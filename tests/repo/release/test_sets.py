"""Every test runs in ``.ci/run`` or ``.ci/nightly``, and its further cases at least in the long checks.

The selections come from the commands that the three sets really run.
"""

import json
import os
import shlex
import tomllib
from collections import defaultdict
from typing import NamedTuple

import pytest

from scripts.release.checks import CHECKS
from tests.support.parts import names_of
from tests.support.processes import ROOT, run_command, run_python

PYTEST = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["tool"]["pytest"]["ini_options"]
# the outer make must not pass its variables on
VARIABLES = {"PATH": os.environ["PATH"], "HOME": os.environ.get("HOME", "")}


class Run(NamedTuple):
    """What one call of pytest selects."""

    markers: str
    parts: set[str]
    paths: set[str]

    def selects(self, case, markers, part):
        return (
            (not self.paths or not self.paths.isdisjoint(names_of(case)))
            and (not self.parts or part in self.parts)
            and eval(self.markers, {}, defaultdict(bool, dict.fromkeys(markers, True)))
        )


def parse_run(line):
    """Return the selection of a command, or None unless it is pytest's and takes whole groups of cases."""
    start, _, arguments = line.partition(" -m pytest ")
    words = shlex.split(arguments)
    is_imitated = "tests.real.platforms." in start  # those runs take only portable.toml
    if not words or is_imitated or any(word.startswith(("-k", "--ignore", "--deselect")) for word in words):
        return None
    words = [*PYTEST["addopts"], *words]
    markers = [words[at + 1] for at, word in enumerate(words) if word == "-m"][-1]
    parts = {word.removeprefix("--part=") for word in words if word.startswith("--part=")}
    return Run(markers, parts, {word for word in words if word.startswith("tests/")})


def list_runs(commands):
    """Return the calls of pytest that these commands of make would make."""
    runs = []
    for words in map(shlex.split, commands):
        arguments = words[words.index("make") + 1 :]
        recipe = run_command("make", "--dry-run", *arguments, cwd=ROOT, env=VARIABLES).stdout
        runs += filter(None, map(parse_run, recipe.replace("\\\n", " ").splitlines()))
    return runs


def find_homeless(cases, commands):
    runs = list_runs(commands)
    return [case[0] for case in cases if not any(run.selects(*case) for run in runs)]


def find_unwatched(cases, commands):
    """Return the test functions of which these commands run no case."""
    homeless = set(find_homeless(cases, commands))
    run = {case.partition("[")[0] for case, *_ in cases if case not in homeless}
    return {case.partition("[")[0] for case in homeless} - run


def list_commands(script):
    return run_command(ROOT / ".ci" / script, "--list", env=VARIABLES).stdout.splitlines()


@pytest.fixture(scope="module")
def commands():
    return [*list_commands("run"), *list_commands("nightly"), *(check.command for check in CHECKS.values())]


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_every_case_belongs_to_a_set(commands, tmp_path):
    run_python("-m", "pytest", "--collect-only", "-qq", "-m", "", f"--cases={tmp_path / 'cases'}", cwd=ROOT)
    cases = json.loads((tmp_path / "cases").read_text())
    assert {"test_sets.py", "test_node.py"} <= {case.partition("::")[0].split("/")[-1] for case, *_ in cases}
    # a file that skips itself here needs a run that names it, in an environment of its own
    named = {path for run in list_runs(commands) for path in run.paths}
    assert [case for case, *_ in cases if "::" not in case and case not in named] == []
    cases = [case for case in cases if "::" in case[0]]
    assert find_homeless(cases, commands) == []

    # these checks share this test, because a collection takes long
    assert find_unwatched(cases, [*list_commands("run"), *list_commands("nightly")]) == set()
    runs = list_runs(list_commands("run"))
    times = {case[0]: sum(run.selects(*case) for run in runs) for case in cases}
    assert [case for case in times if times[case] > 1] == [], ".ci/run runs these twice"
    unmarked = parse_run("python -m pytest --quiet").selects
    assert [case for case in cases if unmarked(*case) and "slow" not in case[1] and not times[case[0]]] == []


@pytest.mark.parametrize("target", ["hosts", "neighbours", "windows", "macos"])
def test_the_cases_that_need_a_runner_of_their_own_belong_to_a_set(commands, target):
    assert ["make", target] in [command.split()[:2] for command in commands]


def test_the_check_finds_a_case_in_no_set():
    commands = ["nice make test", "make verify-cases", "make web", "make kubernetes PYTEST_FLAGS='-k one'"]
    found = [
        ("tests/test_a.py::everyday", [], "everyday"),
        ("tests/test_a.py::long", ["verify"], "slow"),
        ("tests/real/web/test_a.py::web", ["web"], "everyday"),
    ]
    lost = [
        ("tests/test_a.py::in_another_part", [], "slow"),
        ("tests/test_a.py::with_another_marker", ["network"], "everyday"),
        ("tests/test_a.py::in_another_folder", ["web"], "everyday"),
        ("tests/real/deploy/test_a.py::without_the_keyword", ["kubernetes"], "slow"),
    ]
    assert find_homeless(found + lost, commands) == [case for case, *_ in lost]
    sizes = [("a[small]", [], "everyday"), ("a[large]", ["verify"], "everyday"), ("b[1]", [], "slow")]
    assert find_unwatched(sizes, ["make test"]) == {"b"}
