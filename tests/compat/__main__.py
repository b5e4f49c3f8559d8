"""Try the library against earlier releases and other dependencies; ``make compat`` runs this."""

from __future__ import annotations

import argparse
import asyncio
import gc
import subprocess
import sys
from pathlib import Path

from scripts.releases import COMMITS
from scripts.uv import ROOT

from . import behaviour, beside, first_release, mixed, rolling, upgrade
from .environments import ENVIRONMENTS, versions_beside

PARTS = ("beside", "upgrade", "release", "rolling", "behaviour", "mixed", "tests")
BRIEF = ("tests/proto",)
BRIEF_WITH_OLDEST = (
    *BRIEF,
    "tests/member/transport",
    "tests/member/runtime/test_cluster.py",
    "tests/member/process/test_loop_thread.py",
)
WHOLE = ("tests/proto", "tests/member/runtime", "tests/member/transport")


def hold_release(*, brief: bool) -> None:
    """Run the checks against the releases that take too long for ``make test-rest``."""
    slow = (sys.executable, "-m", "pytest", "--quiet", "-m", "verify", "tests/release")
    if subprocess.run(slow, cwd=ROOT, check=False).returncode != 0:
        raise SystemExit("a program for an earlier release no longer works")
    if not brief:
        first_release.run()


def name_release(text: str) -> str:
    return list(COMMITS)[-1] if text == "last" else text


def main() -> None:
    """Raise SystemExit when any of it fails."""
    parser = argparse.ArgumentParser(prog="python -m tests.compat", description=__doc__)
    parser.add_argument("--brief", action="store_true", help="fewer tests, and a shorter rolling upgrade")
    parser.add_argument("--only", choices=PARTS, nargs="+", default=PARTS, help="some parts of it")
    group = parser.add_argument_group("for the parts rolling and behaviour")
    group.add_argument(
        "--releases", type=name_release, choices=COMMITS, nargs="+", default=list(COMMITS), help="also: last"
    )
    group.add_argument("--main", type=Path, default=ROOT, help="take the library from another tree")
    group.add_argument("--tests", nargs="+", default=(), help="only these paths of a release")
    group.add_argument("--workers", type=int, default=3, help="processes that share the tests")
    group.add_argument("--list", action="store_true", help="run no test of a release; list those left out")
    options = parser.parse_args()
    if "beside" in options.only:
        print("packages beside the library:", flush=True)
        beside.run()
    if "upgrade" in options.only:
        asyncio.run(upgrade.run(upgrade.build_old()))
    if "release" in options.only:
        hold_release(brief=options.brief)
    if "rolling" in options.only:
        rolling.run(options.main.absolute(), options.releases, brief=options.brief)
    if "behaviour" in options.only:
        behaviour.run(
            options.main,
            options.releases,
            brief=options.brief,
            tests=options.tests,
            workers=options.workers,
            only_list=options.list,
        )
    if {"mixed", "tests"}.intersection(options.only):
        try_dependencies(options)


def try_dependencies(options: argparse.Namespace) -> None:
    """Run a mixed cluster and the tests with the oldest and the newest dependencies."""
    for environment in ENVIRONMENTS:
        environment.make()
        print(f"{environment.name}: {environment.versions()}", flush=True)
    if "mixed" in options.only:
        asyncio.run(mixed.run(ENVIRONMENTS))
    if "tests" in options.only:
        failed = []
        here = versions_beside(Path(sys.executable))
        for number, environment in enumerate(ENVIRONMENTS):
            if options.brief and environment.versions() == here:
                print(f"{environment.name}: `make test` has the same versions", flush=True)
                continue
            print(f"tests with {environment.name}:", flush=True)
            brief = BRIEF if number else BRIEF_WITH_OLDEST
            if not environment.test(*(brief if options.brief else WHOLE)):
                failed.append(environment.name)
        if failed:
            raise SystemExit(f"tests fail with: {', '.join(failed)}")


if __name__ == "__main__":
    gc.set_threshold(50_000)  # pruning holds the syntax trees of all tests of a release
    main()
