"""Run the named long checks and measurements, or all of them: ``make long-checks``.

Each attempt leaves a log in build/long-checks. The final table lists the earlier attempts too, so that a
repeat cannot hide a failure.
"""

import argparse
import os
import re
import shlex
import subprocess
import sys
import time

from scripts.release.checks import CHECKS, FIGURES
from scripts.uv import ROOT

LOGS = ROOT / "build" / "long-checks"
_UNSET = ("MAKEFLAGS", "OPTIONS", "PYTEST_FLAGS")
"""These variables of the outer make would change what a check runs."""


def list_attempts(name):
    """Return the logs of a check, oldest first. Each is called ``NUMBER.OUTCOME.log``."""
    return sorted((LOGS / name).glob("*.*.log"))


def run(name, check):
    """Run a check, and return whether it has passed."""
    earlier = list_attempts(name)
    number = int(earlier[-1].name.partition(".")[0]) + 1 if earlier else 1
    log = LOGS / name / f"{number:03}.unfinished.log"
    log.parent.mkdir(parents=True, exist_ok=True)
    print(f"{name}: {check.command} (about {check.minutes} min)", flush=True)
    variables = {key: value for key, value in os.environ.items() if key not in _UNSET}
    began = time.monotonic()
    with log.open("x") as file:
        options = {"cwd": ROOT, "env": variables, "stdout": file, "stderr": file}
        print(time.strftime("%F %T"), check.command, file=file, flush=True)
        subprocess.call(["git", "describe", "--always", "--dirty"], **options)
        has_passed = subprocess.call(shlex.split(check.command), **options) == 0
    outcome = "passed" if has_passed else "FAILED"
    log.rename(log.with_name(f"{number:03}.{outcome}.log"))
    print(f"{name}: {outcome} after {time.monotonic() - began:.0f} s", flush=True)
    return has_passed


def print_table(names):
    print(f"\n{'check':<15}{'result':<12}log")
    for name in names:
        for log in (attempts := list_attempts(name)):
            print(f"{name:<15}{log.name.split('.')[1]:<12}{log.relative_to(ROOT)}")
        if not attempts:
            print(f"{name:<15}not run")


def replace_section(page, section):
    """Replace the section of the page that has the same heading as this one."""
    heading = section.partition("\n")[0]
    text, count = re.subn(rf"(?ms)^{heading}\n.*?(?=^## |\Z)", lambda _: f"{section}\n", page.read_text())
    if count != 1:
        raise SystemExit(f"{page} must have one section {heading!r}")
    page.write_text(text)


def write_docs():
    """Write the measurements in build/ into the manual. The tables without a measurement stay."""
    tables, paper = ROOT / "build/availability/tables.md", ROOT / "build/paper"
    if not tables.exists() and not paper.exists():
        raise SystemExit(f"build/ has no measurement: first run some of {', '.join(FIGURES)}")
    if tables.exists():
        replace_section(ROOT / "benchmarks/README.md", tables.read_text())
    command = [sys.executable, "-m", "benchmarks.paper", "--write-docs"]
    # status 1 only says that some tables stay
    if paper.exists() and subprocess.call(command, cwd=ROOT) not in (0, 1):
        raise SystemExit("the tables of figures could not be written")


def main():
    every = CHECKS | FIGURES
    listing = "".join(f"\n  {name:<14}{one.minutes:3} min  {one.command}" for name, one in every.items())
    parser = argparse.ArgumentParser(
        prog="python -m scripts.release.long_checks",
        description=__doc__,
        epilog=f"checks, about {sum(one.minutes for one in every.values())} min in all:{listing}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="*", metavar="CHECK", help="only these, such as after a fix (all)")
    parser.add_argument("--list", action="store_true", help="only print the table of the attempts so far")
    parser.add_argument(
        "--write-docs", action="store_true", help="only write the measurements into the manual"
    )
    options = parser.parse_args()
    if unknown := set(options.names) - every.keys():
        parser.error(f"unknown checks: {', '.join(sorted(unknown))}; expected some of {', '.join(every)}")
    if options.write_docs:
        write_docs()
        return
    names = options.names or list(every)
    try:
        failed = [] if options.list else [name for name in names if not run(name, every[name])]
    finally:
        print_table(names)
    if failed:
        raise SystemExit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
