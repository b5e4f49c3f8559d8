"""Mutation testing of the protocol core: `make mutants`, or `python -m tests.mutation.run rapid/consensus`.

mutmut makes the mutants of each module and runs the tests that `scopes.toml` names for it. The survivors are
compared with `known.toml`. The run fails where a survivor is not listed there, where a listed mutant does not
survive, or where a folder's score is too low. Where many survive, `scopes.toml` may instead say how many are
not listed. mutmut works in `build/mutants`; the checkout is not changed.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import tomllib
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, NamedTuple

from tests.mutation.changed import changed_functions

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
BUILD = ROOT / "build" / "mutants"
MUTMUT = str(Path(sys.executable).with_name("mutmut"))
KILLED = ("killed", "timeout")
"""The outcomes that count as found. A mutant that never ends is found, too."""
PYTEST_OPTIONS = (
    *("--hypothesis-profile=mutants", "--with-long", "--assert=plain", "--tb=no"),
    *("-p", "no:cacheprovider", "-p", "no:unraisableexception"),
)
PYTEST_VARIABLES = {
    "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    "PYTEST_PLUGINS": "_hypothesis_pytestplugin,pytest_asyncio.plugin,pytest_timeout",
}
"""pytest starts once for each mutant, so it does without what these tests do not need."""
DIFFS = """
import json, sys
from mutmut.__main__ import get_diff_for_mutant
print(json.dumps([get_diff_for_mutant(name, path=sys.argv[1]) for name in sys.argv[2:]]))
"""
"""A program that shows many mutants at once. ``mutmut show`` takes a second for each."""


class Mutant(NamedTuple):
    """One change to one line, independent of where in the file it stands."""

    module: str
    """The path of the file from the root of the checkout."""
    function: str
    """``function`` or ``Class.method``."""
    was: str
    now: str

    def __str__(self) -> str:
        return f"{self.module} {self.function}\n    - {self.was}\n    + {self.now}"


@dataclass(frozen=True)
class Scope:
    """A module that is mutated and the tests that are to find its mutants."""

    module: str
    tests: tuple[str, ...]
    options: tuple[str, ...] = ()
    """Further options of pytest."""
    unlisted: int = 0
    """How many of its mutants survive and are not listed one by one."""

    @property
    def folder(self) -> str:
        return "/".join(Path(self.module).parts[:2])

    @property
    def directory(self) -> Path:
        """Where mutmut works on this module."""
        return BUILD / self.module.removesuffix(".py").replace("/", ".")


@dataclass
class Result:
    """What became of one module's mutants."""

    scope: Scope
    outcomes: Counter[str] = field(default_factory=Counter)
    survivors: list[Mutant] = field(default_factory=list)

    @property
    def total(self) -> int:
        return self.outcomes.total()

    @property
    def killed(self) -> int:
        return sum(self.outcomes[outcome] for outcome in KILLED)


@dataclass(frozen=True)
class Known:
    """The survivors that are listed, each with its reason."""

    equivalent: frozenset[Mutant]
    """These behave like the original, so no test can find them."""
    open: frozenset[Mutant]
    """A test could find these and none does; they count against the score."""


def read_known(text: str) -> Known:
    """Read ``known.toml``; raises ValueError for an entry without a reason and for one listed twice."""
    groups: dict[str, set[Mutant]] = {"equivalent": set(), "open": set()}
    for kind, entries in tomllib.loads(text).items():
        for entry in entries:
            if not entry.get("why"):
                raise ValueError(f"no reason for a survivor: {entry}; say why no test finds it")
            mutant = Mutant(entry["module"], entry["function"], entry["was"], entry["now"])
            if mutant in groups["equivalent"] | groups["open"]:
                raise ValueError(f"listed twice: {mutant}")
            groups[kind].add(mutant)
    return Known(frozenset(groups["equivalent"]), frozenset(groups["open"]))


def problems(results: Sequence[Result], known: Known, least: dict[str, int]) -> list[str]:
    """What is wrong with these results, one line each. ``least``: each folder's lowest score in %."""
    found = {mutant for result in results for mutant in result.survivors}
    modules = {result.scope.module for result in results}
    listed, wrong = known.equivalent | known.open, list[str]()
    for result in results:
        scope, unlisted = result.scope, [mutant for mutant in result.survivors if mutant not in listed]
        if len(unlisted) > scope.unlisted:
            wrong += [f"survives and is not listed: {mutant}" for mutant in sorted(unlisted)]
        elif len(unlisted) < scope.unlisted:
            wrong.append(f"fewer survive: {scope.module} has {len(unlisted)} that are not listed; say so")
    stale = (mutant for mutant in sorted(listed - found) if mutant.module in modules)
    wrong += [f"is listed and does not survive: {mutant}" for mutant in stale]
    for folder, percent in least.items():
        killed, total = score(results, known, folder + "/")
        if 100 * killed < percent * total:
            wrong.append(f"score too low: {folder} has {killed} of {total}; {percent} % are asked for")
    return wrong


def score(results: Iterable[Result], known: Known, prefix: str) -> tuple[int, int]:
    """How many mutants below this path were killed, and of how many that are not equivalent."""
    mine = [result for result in results if result.scope.module.startswith(prefix)]
    equivalent = sum(mutant in known.equivalent for result in mine for mutant in result.survivors)
    return sum(result.killed for result in mine), sum(result.total for result in mine) - equivalent


def changed_lines(diff: str) -> tuple[str, str]:
    """The lines that a diff takes out and puts in, each joined by spaces."""
    lines = [line for line in diff.splitlines() if not line.startswith(("---", "+++"))]
    was, now = (" ".join(line[1:].strip() for line in lines if line.startswith(sign)) for sign in ("-", "+"))
    return was, now


def function_of(name: str) -> str:
    """The function that a mutant's name tells: ``a.b.xǁClassǁmethod__mutmut_3`` is ``Class.method``."""
    mangled = name.rpartition(".")[2].rpartition("__mutmut_")[0]
    return mangled.removeprefix("x_").removeprefix("xǁ").replace("ǁ", ".")


def prepare(scope: Scope) -> Path:
    """Make a directory in which mutmut finds the code, the tests and its configuration."""
    work = scope.directory
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    for name in ("rapid", "tests"):
        (work / name).symlink_to(ROOT / name)
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    tables = {
        "tool.pytest.ini_options": project["tool"]["pytest"]["ini_options"],
        "tool.mutmut": {
            "source_paths": ["rapid"],
            "only_mutate": [scope.module],
            "pytest_add_cli_args_test_selection": scope.tests,
            "pytest_add_cli_args": [*PYTEST_OPTIONS, *scope.options],
            # a mutant may take (the time of its tests + 1 s) times this; many never end
            "timeout_multiplier": 4.0,
            "track_dependencies": False,
            "use_git_change_detection": False,
        },
    }
    (work / "pyproject.toml").write_text("\n".join(toml(name, table) for name, table in tables.items()))
    return work


def toml(name: str, table: dict[str, Any]) -> str:
    """A table of strings, numbers, truth values and lists of them, which TOML writes as JSON does."""
    return "\n".join([f"[{name}]", *(f"{key} = {json.dumps(value)}" for key, value in table.items()), ""])


def changed_since(commit: str, module: str) -> list[str]:
    """The patterns for the mutants of the functions that have changed in a module."""
    existed = output(ROOT, "git", "ls-tree", commit, module)
    before = output(ROOT, "git", "show", f"{commit}:{module}") if existed else ""
    prefix = module.removesuffix(".py").replace("/", ".")
    return [f"{prefix}.{name}__mutmut_*" for name in changed_functions(before, (ROOT / module).read_text())]


def run(scope: Scope, jobs: int, *, again: bool = False, patterns: Sequence[str] = ()) -> Result:
    """Make the mutants of a module and run its tests on each; ``again`` only on the last run's survivors."""
    last = scope.directory / "survivors"
    only = last.read_text().split() if again and last.exists() else []
    work = prepare(scope)
    with (work / "log").open("w") as log:
        command = [MUTMUT, "run", "--max-children", str(jobs), *(only or patterns)]
        status = subprocess.call(command, cwd=work, env=os.environ | PYTEST_VARIABLES, stdout=log, stderr=log)
    if status:
        raise SystemExit(f"mutmut failed on {scope.module}: exit status {status}; see {work / 'log'}")
    result, names = Result(scope), []
    for line in output(work, MUTMUT, "results", "--all", "true").splitlines():
        name, _, outcome = line.strip().partition(": ")
        if patterns and not any(fnmatchcase(name, pattern) for pattern in patterns):
            continue
        if only and name not in only:
            outcome = "killed"
        result.outcomes[outcome] += 1
        if outcome not in KILLED:
            names.append(name)
    last.write_text("\n".join(names))
    diffs = json.loads(output(work, sys.executable, "-c", DIFFS, scope.module, *names))
    for name, diff in zip(names, diffs, strict=True):
        result.survivors.append(Mutant(scope.module, function_of(name), *changed_lines(diff)))
    return result


def output(work: Path, *command: str) -> str:
    done = subprocess.run(command, cwd=work, check=True, capture_output=True, text=True)
    return done.stdout


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("paths", nargs="*", help="files or folders to mutate; all of scopes.toml by default")
    parser.add_argument("--jobs", type=int, default=1, help="mutants that are tested at the same time")
    parser.add_argument(
        "--again", action="store_true", help="try only the last survivors, after tests were added for them"
    )
    parser.add_argument(
        "--since", metavar="COMMIT", help="try only the functions that have changed, and list their survivors"
    )
    options = parser.parse_args(arguments)
    table = tomllib.loads((HERE / "scopes.toml").read_text())
    known = read_known((HERE / "known.toml").read_text())
    scopes = [
        Scope(module, tuple(entry["tests"]), tuple(entry.get("options", ())), entry.get("unlisted", 0))
        for module, entry in table["modules"].items()
    ]
    chosen = [scope for scope in scopes if not options.paths or scope.module.startswith(tuple(options.paths))]
    if not chosen:
        parser.error(f"nothing to mutate: {' '.join(options.paths)}; scopes.toml has no module there")
    results: list[Result] = []
    for scope in chosen:
        patterns = changed_since(options.since, scope.module) if options.since else []
        if options.since and not patterns:
            continue
        results.append(result := run(scope, options.jobs, again=options.again, patterns=patterns))
        killed, total = score([result], known, scope.module)
        print(f"{scope.module}: {killed} of {total} killed, {result.total - total} equivalent", flush=True)
    if options.since:  # scopes.toml counts the survivors of whole modules
        survivors = {mutant for result in results for mutant in result.survivors} - known.equivalent
        print(*(f"survives: {mutant}" for mutant in sorted(survivors)), sep="\n")
        killed, total = score(results, known, "")
        return 100 * killed < min(table["scores"].values()) * total
    # the score of a folder is known only when all of its modules were tried
    partly = {scope.folder for scope in scopes if scope not in chosen}
    least = {folder: percent for folder, percent in table["scores"].items() if folder not in partly}
    for folder in least:
        killed, total = score(results, known, folder + "/")
        print(f"{folder}: {killed} of {total} killed, {100 * killed / total:.1f} %")
    wrong = problems(results, known, least)
    print(*wrong, sep="\n")
    return bool(wrong)


if __name__ == "__main__":
    sys.exit(main())
