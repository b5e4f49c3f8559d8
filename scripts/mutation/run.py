"""Mutation testing of the protocol core: `make mutants`, or `python -m scripts.mutation.run rapid/consensus`.

Each module's mutants meet the tests that `scopes.toml` names for it. The survivors are compared with
`known.toml`. The run fails where a survivor is not listed there, where a listed mutant does not survive, or
where a folder's score is too low. Where many survive, `scopes.toml` may instead say how many are not listed.
The checkout is not changed.
"""

from __future__ import annotations

import argparse
import pickle
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from scripts.mutation.mutants import Mutant, changed_functions, make_variants
from scripts.mutation.trial import find_survivors
from scripts.releases import COMMITS

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
BUILD = ROOT / "build" / "mutants"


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


@dataclass(frozen=True)
class Result:
    """The killed and the surviving mutants of a module. A mutant that times out counts as killed."""

    scope: Scope
    killed: int
    survivors: Sequence[Mutant]

    @property
    def total(self) -> int:
        return self.killed + len(self.survivors)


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


def run(scope: Scope, *, again: bool) -> Result:
    """Try the mutants of a module; ``again`` only the last survivors, if the source is the same."""
    source = (ROOT / scope.module).read_text()
    last = BUILD / f"{scope.module.replace('/', '.')}.pickle"
    tried, killed, variants = pickle.loads(last.read_bytes()) if again and last.exists() else (None, 0, [])
    if tried != source:
        killed, variants = 0, list(make_variants(scope.module, source))
    survivors = find_survivors(scope.module, variants, [*scope.options, *scope.tests]) if variants else []
    killed += len(variants) - len(survivors)
    last.write_bytes(pickle.dumps((source, killed, survivors)))
    return Result(scope, killed, [variant.mutant for variant in survivors])


def has_changed(module: str, commit: str) -> bool:
    """Return whether a function of a module is new or has other code than in a commit."""
    git = partial(subprocess.check_output, cwd=ROOT, text=True)
    before = git(["git", "ls-tree", commit, module]) and git(["git", "show", f"{commit}:{module}"])
    return bool(changed_functions(before, (ROOT / module).read_text()))


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("paths", nargs="*", help="files or folders to mutate; all of scopes.toml by default")
    parser.add_argument("--jobs", type=int, default=1, help="modules that are tried at the same time")
    parser.add_argument(
        "--again", action="store_true", help="try only the last survivors, after tests were added for them"
    )
    parser.add_argument("--since", help="try only the modules that have changed since a release or commit")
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
    if options.since:
        commit = COMMITS.get(options.since, options.since)
        chosen = [scope for scope in chosen if has_changed(scope.module, commit)]
    results: list[Result] = []
    BUILD.mkdir(parents=True, exist_ok=True)
    # pytest runs only once in a process
    with ProcessPoolExecutor(options.jobs, max_tasks_per_child=1) as pool:
        for result in pool.map(partial(run, again=options.again), chosen):
            results.append(result)
            module, (killed, total) = result.scope.module, score([result], known, "")
            if result.total:
                print(f"{module}: {killed} of {total} killed, {result.total - total} equivalent", flush=True)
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
