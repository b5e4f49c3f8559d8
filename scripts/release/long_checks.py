"""Run the checks of a release: ``make long-checks``.

A second call resumes: it omits each check whose last attempt has passed on the same library and dependencies.
Each attempt leaves a log in build/long-checks, and the final table lists all, so a repeat hides no failure.
"""

import argparse
import hashlib
import os
import shlex
import subprocess
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from scripts.release.checks import CHECKS, Check
from scripts.uv import ROOT

LOGS = ROOT / "build" / "long-checks"
_UNSET = ("MAKEFLAGS", "OPTIONS", "PYTEST_FLAGS")
"""These variables of the outer make would change what a check runs."""


def fingerprint(check: Check) -> str:
    """Return a digest of the command, the library's files and the versions of its dependencies."""
    digest = hashlib.sha256(check.command.encode())
    for file in sorted([*(ROOT / "rapid").rglob("*"), ROOT / "requirements.lock"]):
        if file.is_file() and "__pycache__" not in file.parts:
            digest.update(bytes(file.relative_to(ROOT)) + file.read_bytes())
    return digest.hexdigest()[:12]


def list_attempts(name: str) -> list[Path]:
    """Return the logs of a check, oldest first. Each is called ``NUMBER.OUTCOME.FINGERPRINT.log``."""
    return sorted((LOGS / name).glob("*.*.log"))


def is_done(name: str) -> bool:
    return any(log.match(f"*.passed.{fingerprint(CHECKS[name])}.log") for log in list_attempts(name)[-1:])


def run(name: str, check: Check) -> bool:
    """Run a check, and return whether it has passed."""
    earlier = list_attempts(name)
    number = int(earlier[-1].name.partition(".")[0]) + 1 if earlier else 1
    log = LOGS / name / f"{number:03}.unfinished.{fingerprint(check)}.log"
    log.parent.mkdir(parents=True, exist_ok=True)
    print(f"{name}: {check.command} (about {check.minutes} min)", flush=True)
    variables = {key: value for key, value in os.environ.items() if key not in _UNSET} | {"CI": "true"}
    began = time.monotonic()
    with log.open("x") as file:
        options = {"cwd": ROOT, "env": variables, "stdout": file, "stderr": file}
        print(time.strftime("%F %T"), check.command, file=file, flush=True)
        subprocess.call(["git", "describe", "--always", "--dirty"], **options)
        command = (["nice", "-n", "19"] if check.is_virtual else []) + shlex.split(check.command)
        has_passed = subprocess.call(command, **options) == 0
    outcome = "passed" if has_passed else "FAILED"
    log.rename(log.with_name(log.name.replace("unfinished", outcome)))
    print(f"{name}: {outcome} after {time.monotonic() - began:.0f} s", flush=True)
    return has_passed


def run_all(names: Sequence[str]) -> list[str]:
    """Run the virtual checks beside the others, which mostly wait. Return the names of those that failed."""
    lane = ThreadPoolExecutor(1)
    try:
        virtual = {name: lane.submit(run, name, CHECKS[name]) for name in names if CHECKS[name].is_virtual}
        failed = [name for name in names if name not in virtual and not run(name, CHECKS[name])]
        return failed + [name for name, passed in virtual.items() if not passed.result()]
    finally:
        lane.shutdown(cancel_futures=True)


def print_table(names: Sequence[str]) -> None:
    print(f"\n{'check':<17}{'result':<12}log")
    for name in names:
        for log in (attempts := list_attempts(name)):
            print(f"{name:<17}{log.name.split('.')[1]:<12}{log.relative_to(ROOT)}")
        if not any(fingerprint(CHECKS[name]) in log.name for log in attempts):
            print(f"{name:<17}not run on this library")


def main() -> None:
    listing = "".join(f"\n  {name:<14}{one.minutes:3} min  {one.command}" for name, one in CHECKS.items())
    parser = argparse.ArgumentParser(
        prog="python -m scripts.release.long_checks",
        description=__doc__,
        epilog=f"checks:{listing}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="*", metavar="CHECK", help="run these, even if they have passed")
    parser.add_argument("--list", action="store_true", help="only print the table of the attempts so far")
    options = parser.parse_args()
    if unknown := set(options.names) - CHECKS.keys():
        parser.error(f"unknown checks: {', '.join(sorted(unknown))}; expected some of {', '.join(CHECKS)}")
    names = options.names or [name for name in CHECKS if not is_done(name)]
    try:
        failed = [] if options.list else run_all(names)
    finally:
        print_table(options.names or list(CHECKS))
    if failed:
        raise SystemExit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
