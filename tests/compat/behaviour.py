"""Runs the tests, the documented programs and the examples of each release against a later library."""

import json
import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from scripts.releases import COMMITS
from scripts.uv import BUILD, unpack

from . import ledger, pruning, rewording, roll_call

HERE = Path(__file__).parent
LISTS = tomllib.loads((HERE / "behaviour.toml").read_text())
DEPRECATIONS = ("ignore:.* is deprecated; use :DeprecationWarning",)
ANY_PROTOBUF = {"TEMPORARILY_DISABLE_PROTOBUF_VERSION_CHECK": "true"}
"""0.0.1 demands a newer protobuf than the extras allow. Its library is only imported, to count its tests."""


def run(main, versions, *, brief, tests=(), workers=3, only_list=False):
    """Raise SystemExit unless the library in the tree ``main`` behaves as each release expects."""
    failed = []
    in_parallel = ["-n", str(workers), "--dist", "worksteal", "--durations=10"]
    options = ["--collect-only", "--quiet"] if only_list else in_parallel
    for version in versions:
        if paths := tests or (LISTS["brief"].get(version, ()) if brief else ["tests"]):
            print(f"the tests of {version} against {main}:", flush=True)
            tree = unpack(COMMITS[version], BUILD / f"behaviour-{version}")
            shutil.copy(HERE / "old_examples.py", tree / "tests" / "test_example_programs.py")
            if not judge(tree, main, paths, left_out(version), options):
                failed.append(version)
    if failed:
        raise SystemExit(f"a program of {' and of '.join(failed)} no longer works, or a test is lost")


def left_out(version):
    """Return the reason for each test of a release that must not run, by a path or a prefix of its id."""
    entries = [entry for entry in LISTS["left_out"] if version in entry["releases"]]
    return {test: entry["reason"] for entry in entries for test in entry["tests"]}


def judge(tree, main, paths, excepted, options=()):
    """Run the public tests of the release in ``tree``. Return whether all pass and all others are listed."""
    for test in excepted:
        file, _, name = test.partition("::")
        if not (tree / file).exists() or (name and name.partition("[")[0] not in (tree / file).read_text()):
            raise SystemExit(f"behaviour.toml leaves out {test}, which is no test in {tree}")
    shutil.copy(HERE / "roll_call.py", tree)
    rewording.reword(tree)  # first, because the ids of some tests quote a message
    # before anything is removed, and with the release's own library
    _, release = _call_pytest(tree, ["--collect-only", *paths], ANY_PROTOBUF, subprocess.DEVNULL)
    private = _prepare(tree, main)
    options = [*options, *(f"--deselect={test}" if "::" in test else f"--ignore={test}" for test in excepted)]
    status, present = _call_pytest(tree, [*options, *paths])
    account = ledger.account(release, present, private, excepted)
    (tree / "left-out.txt").write_text(account.format_list())
    print(f"{account.summarize()}; {tree / 'left-out.txt'} lists each that is left out, with the reason")
    for test in account.lost:
        print(f"lost: {test} neither ran nor has a reason")
    sys.stdout.flush()
    return status == 0 and bool(account.ran) and not account.lost


def _prepare(tree, main):
    """Put the public tests around the library of ``main``. Return the private name of each removed test."""
    private = pruning.prune(tree)
    # a fixture of the commands' tests restores a private attribute of the log, which only the releases have
    if (fixtures := tree / "tests" / "cli" / "conftest.py").exists():
        fixtures.write_text(
            fixtures.read_text().replace("'configure', None)", "'configure', None, raising=False)")
        )
    shutil.rmtree(tree / "rapid")
    shutil.copytree(main / "rapid", tree / "rapid", ignore=shutil.ignore_patterns(".build"))
    shutil.copy(HERE / "old_fixtures.py", tree / "conftest.py")
    return private


def _call_pytest(tree, arguments, variables=(), stdout=None):
    """Return the exit status and the roll call."""
    options = ["--quiet", "--tb=short", "-p", "roll_call", "--rootdir", str(tree)]
    options += ["-o", f"filterwarnings={chr(10).join(('error', *DEPRECATIONS))}"]
    # the processes that the tests start must find the same library and its command
    path = os.pathsep.join((str(Path(sys.executable).parent), os.environ["PATH"]))
    # up to 0.5.0, tests wait for lines that the release's own examples never flush
    environment = os.environ | {
        "PYTHONPATH": str(tree),
        "PATH": path,
        "PYTHONUNBUFFERED": "1",
        **dict(variables),
    }
    (file := tree / roll_call.FILE).unlink(missing_ok=True)
    command = [sys.executable, "-m", "pytest", *options, *arguments]
    status = subprocess.run(command, cwd=tree, env=environment, stdout=stdout, check=False).returncode
    if not file.exists():
        raise SystemExit(f"pytest ended with status {status} before it had collected the tests in {tree}")
    return status, json.loads(file.read_text())
