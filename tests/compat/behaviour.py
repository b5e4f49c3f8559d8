"""Runs the tests, the documented programs and the examples of each release against a later library."""

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from . import pruning
from .releases import COMMITS
from .tool import BUILD, unpack

HERE = Path(__file__).parent
LISTS = tomllib.loads((HERE / "behaviour.toml").read_text())
DEPRECATIONS = ("ignore:.* is deprecated; use :DeprecationWarning",)


def run(main, versions, *, brief, tests=(), workers=3):
    """Raise SystemExit unless the library in the tree ``main`` behaves as each release expects."""
    failed = []
    for version in versions:
        if paths := tests or (LISTS["brief"].get(version, ()) if brief else ["tests"]):
            print(f"the tests of {version} against {main}:", flush=True)
            if not _passes(prepare(version, main), version, paths, workers):
                failed.append(version)
    if failed:
        raise SystemExit(f"a program of {' and of '.join(failed)} no longer works")


def prepare(version, main):
    """Return a tree with the release's public tests, pages and examples around the library of ``main``."""
    tree = unpack(COMMITS[version], BUILD / f"behaviour-{version}")
    removed = pruning.prune(tree)
    lines = [f"{test}: uses {name}" for test, name in sorted(removed.items())]
    for test, reason in left_out(version).items():
        file, _, name = test.partition("::")
        if not (tree / file).exists() or (name and name.partition("[")[0] not in (tree / file).read_text()):
            raise SystemExit(f"behaviour.toml leaves out {test}, which is no public test of {version}")
        lines.append(f"{test}: {reason}")
    (tree / "left-out.txt").write_text("\n".join(lines) + "\n")
    print(f"{len(removed)} tests use private names; {tree / 'left-out.txt'} lists all that are left out")
    # a fixture of the commands' tests restores a private attribute of the log, which only the releases have
    fixtures = tree / "tests" / "cli" / "conftest.py"
    fixtures.write_text(
        fixtures.read_text().replace("'configure', None)", "'configure', None, raising=False)")
    )
    shutil.rmtree(tree / "rapid")
    shutil.copytree(main / "rapid", tree / "rapid", ignore=shutil.ignore_patterns(".build"))
    shutil.copy(HERE / "old_examples.py", tree / "tests" / "test_example_programs.py")
    shutil.copy(HERE / "old_fixtures.py", tree / "conftest.py")
    return tree


def left_out(version):
    """Return the reason for each public test of a release that does not run, by a prefix of its id."""
    entries = [entry for entry in LISTS["left_out"] if version in entry["releases"]]
    return {test: entry["reason"] for entry in entries for test in entry["tests"]}


def _passes(tree, version, paths, workers):
    options = ["--quiet", "--tb=short", "-n", str(workers), "--dist", "worksteal", "--durations=10"]
    options += ["-o", f"filterwarnings={chr(10).join(('error', *DEPRECATIONS))}"]
    for test in left_out(version):
        options.append(f"--deselect={test}" if "::" in test else f"--ignore={test}")
    # the processes that the tests start must find the same library and its command
    path = os.pathsep.join((str(Path(sys.executable).parent), os.environ["PATH"]))
    environment = os.environ | {"PYTHONPATH": str(tree), "PATH": path}
    command = [sys.executable, "-m", "pytest", *options, *paths]
    return subprocess.run(command, cwd=tree, env=environment, check=False).returncode == 0
