"""Mutation testing of the protocol core: `make mutants`, or `python -m scripts.mutation.run rapid/consensus`.

Each module's mutants meet the tests that `scopes.toml` names for it. The run fails if a folder's score is too
low. It prints the survivors of the chosen modules, or else of those that have changed since the last release.
The checkout is not changed. An interrupted run is resumed, unless any code or test has changed meanwhile.
"""

import argparse
import hashlib
import multiprocessing
import pickle
import subprocess
import sys
import tomllib
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from scripts.mutation.mutants import Mutant, Variant, changed_functions, make_variants
from scripts.mutation.trial import Killers, find_killers
from scripts.releases import COMMITS

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
BUILD = ROOT / "build" / "mutants"
TABLE = tomllib.loads((HERE / "scopes.toml").read_text())
INPUTS = "rapid/**/*.py", "tests/**/*.py", "scripts/mutation/*.*", "pyproject.toml", "requirements.lock"
PRELOADED = ["scripts.mutation.trial", "hypothesis", "rapid.simulation", "rapid.testing"]
"""The fork server imports these modules once, so that each pytest session starts sooner."""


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

    @property
    def record(self) -> Path:
        return BUILD / f"{self.module.replace('/', '.')}.record"


@dataclass(frozen=True)
class Result:
    """The killed and the surviving mutants of a module. A mutant that times out counts as killed."""

    scope: Scope
    killed: int
    survivors: Sequence[Mutant]

    @property
    def total(self) -> int:
        return self.killed + len(self.survivors)


@dataclass
class Record:
    """The last trial of a module, as kept in ``BUILD``."""

    source: str = ""
    variants: list[Variant] = field(default_factory=list)
    killers: Killers = field(default_factory=dict)
    inputs: str | None = None
    """The digest of the checkout, if all mutants were tried on it."""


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


def digest_inputs() -> str:
    """Return a digest of all that a result depends on."""
    paths = sorted(path for pattern in INPUTS for path in ROOT.glob(pattern))
    return hashlib.sha256(
        repr([sys.version, *((path, path.read_bytes()) for path in paths)]).encode()
    ).hexdigest()


def load(scope: Scope) -> Record:
    """Return the last trial of a module, with the mutants of its present source."""
    record = Record(**pickle.loads(scope.record.read_bytes())) if scope.record.exists() else Record()
    if record.source != (source := (ROOT / scope.module).read_text()):
        record.source, record.variants = source, list(make_variants(scope.module, source))
    return record


def run(scope: Scope, record: Record, *, inputs: str, again: bool) -> Result:
    """Try the mutants of a module, unless that was done on these inputs; ``again`` only the survivors."""
    if record.inputs != inputs:
        kept = record.killers if again else {}
        tried = [variant for variant in record.variants if variant.key not in kept]
        arguments, budget = [*scope.options, *scope.tests], TABLE["budgets"][scope.folder]
        found = find_killers(scope.module, tried, arguments, record.killers, budget) if tried else {}
        record.killers, record.inputs = kept | found, None if kept else inputs
        scope.record.with_suffix(".new").write_bytes(pickle.dumps(vars(record)))
        scope.record.with_suffix(".new").replace(scope.record)
    survivors = [variant.mutant for variant in record.variants if variant.key not in record.killers]
    return Result(scope, len(record.variants) - len(survivors), survivors)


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
    scopes = [
        Scope(module, tuple(entry["tests"]), tuple(entry.get("options", ())))
        for module, entry in TABLE["modules"].items()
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
    processes = multiprocessing.get_context("forkserver")
    processes.set_forkserver_preload(PRELOADED)
    work = partial(run, inputs=digest_inputs(), again=options.again)
    # pytest runs only once in a process
    with ProcessPoolExecutor(options.jobs, processes, max_tasks_per_child=1) as pool:
        for result in pool.map(work, chosen, map(load, chosen), buffersize=4 * options.jobs):
            results.append(result)
            if result.total:
                print(f"{result.scope.module}: {result.killed} of {result.total} killed", flush=True)
            if result.scope in shown:
                for mutant in sorted(result.survivors):
                    print(f"survives: {mutant}", flush=True)
    if failed := judge(results, scopes, TABLE["scores"]):
        print(f"the score is too low in: {', '.join(failed)}", file=sys.stderr)
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
