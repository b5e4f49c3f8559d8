"""Try the library beside the last release and with other dependencies; ``make compat`` runs this."""

import argparse
import asyncio
import sys
from pathlib import Path

from . import beside, mixed, rolling
from .environments import ENVIRONMENTS, versions_beside

PARTS = ("beside", "rolling", "mixed", "tests")
BRIEF = ("tests/proto",)
BRIEF_WITH_OLDEST = (
    *BRIEF,
    "tests/member/transport",
    "tests/member/runtime/test_cluster.py",
    "tests/member/process/test_loop_thread.py",
)
WHOLE = ("tests/proto", "tests/member/runtime", "tests/member/transport")


def main() -> None:
    """Raise SystemExit when any of it fails."""
    parser = argparse.ArgumentParser(prog="python -m tests.compat", description=__doc__)
    parser.add_argument("--brief", action="store_true", help="fewer tests, and a shorter rolling upgrade")
    parser.add_argument("--only", choices=PARTS, nargs="+", default=PARTS, help="some parts of it")
    options = parser.parse_args()
    if "beside" in options.only:
        print("packages beside the library:", flush=True)
        beside.run()
    if "rolling" in options.only:
        rolling.run(brief=options.brief)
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
    main()
