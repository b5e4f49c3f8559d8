"""Mutation testing of the protocol core: `make mutants`, or `python -m scripts.mutation.run rapid/consensus`.

Each module's mutants meet the tests that `scopes.toml` names for it. The run fails if a folder's score is too
low. It prints the survivors of the chosen modules, or else of those that have changed since the last release.
The checkout is not changed.
"""

import argparse
import pickle
import subprocess
import sys
import tomllib
from collections.abc import Sequence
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


def judge(results: Sequence[Result], scopes: Sequence[Scope], least: dict[str, int]) -> list[str]:
    """Print each folder's score, and return the folders below their percentage in ``least``."""
    failed = []
    for folder, percent in least.items():
        tried = [result for result in results if result.scope.folder == folder]
        if len(tried) < sum(scope.folder == folder for scope in scopes):
            print(f"{folder}: not judged, because not all of its modules were tried")
            continue
        killed, total = sum(result.killed for result in tried), sum(result.total for result in tried)
        print(
            f"{folder}: {killed} of {total} killed, {100 * killed / total:.1f} %; the minimum is {percent} %"
        )
        if 100 * killed < percent * total:
            failed.append(folder)
    return failed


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
    scopes = [
        Scope(module, tuple(entry["tests"]), tuple(entry.get("options", ())))
        for module, entry in table["modules"].items()
    ]
    chosen = [scope for scope in scopes if not options.paths or scope.module.startswith(tuple(options.paths))]
    if not chosen:
        parser.error(f"nothing to mutate: {' '.join(options.paths)}; scopes.toml has no module there")
    commit = COMMITS.get(options.since, options.since) or list(COMMITS.values())[-1]
    if options.since:
        chosen = [scope for scope in chosen if has_changed(scope.module, commit)]
    shown = [scope for scope in chosen if options.paths or has_changed(scope.module, commit)]
    results: list[Result] = []
    BUILD.mkdir(parents=True, exist_ok=True)
    # pytest runs only once in a process
    with ProcessPoolExecutor(options.jobs, max_tasks_per_child=1) as pool:
        for result in pool.map(partial(run, again=options.again), chosen):
            results.append(result)
            if result.total:
                print(f"{result.scope.module}: {result.killed} of {result.total} killed", flush=True)
            if result.scope in shown:
                for mutant in sorted(result.survivors):
                    print(f"survives: {mutant}", flush=True)
    if failed := judge(results, scopes, table["scores"]):
        print(f"the score is too low in: {', '.join(failed)}", file=sys.stderr)
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
