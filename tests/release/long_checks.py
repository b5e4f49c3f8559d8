"""Run the long checks and the measurements on one commit, and write their tables: ``make long-checks``.

A second call skips the checks that have passed on this commit. Logs and results are in build/long-checks.
"""

import argparse
import json
import os
import platform
import re
import shlex
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[2]
HEADING = "## Results of the long checks"
_TOTALS = (
    (r"^=* ?(?:\d+ \w+, )*?(\d+) passed\b", "{:,} tests pass."),
    (r"^(?:0 of )?(\d+) (?:worlds failed|seeds, all invariants held)", "{:,} worlds pass."),
)


class Check(NamedTuple):
    what: str
    command: str
    minutes: int
    """An estimate for two cores, or the time limit that the command has."""


def _worlds(what, kind, minutes, options=""):
    limit = f"--time-limit {60 * minutes} {options}".strip()
    return Check(what, f'make worlds KIND={kind} WORLDS=100000 OPTIONS="{limit}"', minutes)


CHECKS = {
    "members": _worlds("[worlds of real members](#worlds-of-real-members)", "members", 6),
    "crossed": _worlds("[all features at once](#crossed-worlds) under random faults", "crossed", 20),
    "locks": _worlds("[locks](lock-proof.md) under random faults", "locks", 6),
    "leases": _worlds("healthy owners keep their leases while others fail", "leases", 2),
    "containers": _worlds("a service on a container platform", "containers", 6, "--platform api"),
    "planned": _worlds("`rapid status` during planned changes", "planned", 3),
    "faulty": _worlds("`rapid status` after a fault", "faulty", 3),
    "protocol": _worlds("[random worlds](#random-worlds) of the protocol", "protocol", 15),
    "compat": Check(
        "programs, files and clusters of [earlier releases](#earlier-releases)", "make compat", 35
    ),
    # with one seed, the run ends after the tests and does not fill its budget with worlds
    "verify": Check("slow cases, the paper's cluster sizes and large searches", "make verify SEEDS=0", 50),
    "network": Check("real processes under network faults (needs root)", "make network", 20),
    "web": Check("real clients and web servers, through restarts and kills", "make web", 6),
    "failover": Check("schedules, `rapid run` and `celery beat` through faults", "make failover", 4),
    "tooz": Check("the tests of tooz against [the example driver](locks.md#tooz)", "make tooz", 2),
    "fuzz": Check("coverage-guided fuzzing", "make fuzz", 4),
    "paper": Check("the measurements of [Performance](performance.md)", 'make paper OPTIONS="--runs 1"', 75),
}


def find_commit(root):
    """Return the commit of a tree that has no changes."""

    def git(*arguments):
        return subprocess.check_output(["git", *arguments], cwd=root, text=True).strip()

    if changed := git("status", "--porcelain"):
        raise SystemExit(f"the results must belong to one commit; commit or remove:\n{changed}")
    return git("rev-parse", "--short=8", "HEAD")


def summarize(log):
    """Return a sentence for each total that the test runners in a log have printed."""
    totals = [(sum(map(int, re.findall(pattern, log, re.MULTILINE))), text) for pattern, text in _TOTALS]
    return " ".join(text.format(total) for total, text in totals if total) or "It passes."


def read_results(out):
    return {file.stem: json.loads(file.read_text()) for file in out.glob("*.json")}


def run(checks, root, out):
    """Run the checks that have not passed on this commit, one at a time. Return the names that fail."""
    commit, earlier, failed = find_commit(root), read_results(out), []
    out.mkdir(parents=True, exist_ok=True)
    # the variables of the outer make, such as OPTIONS, are not for the checks
    variables = {name: value for name, value in os.environ.items() if name not in ("MAKEFLAGS", "OPTIONS")}
    for name, check in checks.items():
        if earlier.get(name, {}).items() >= {"commit": commit, "command": check.command, "ok": True}.items():
            continue
        print(f"{name}: {check.command} (about {check.minutes} min)", flush=True)
        began, log = time.monotonic(), out / f"{name}.log"
        with log.open("w") as file:
            options = {"cwd": root, "env": variables, "stdout": file, "stderr": file}
            ok = subprocess.run(shlex.split(check.command), **options, check=False).returncode == 0
        if find_commit(root) != commit:
            raise SystemExit(f"the commit changed during {name}")
        text = summarize(log.read_text(errors="replace")) if ok else "**It fails.**"
        machine = f"{os.cpu_count()} cores, {platform.system()}, Python {platform.python_version()}"
        result = {"commit": commit, "command": check.command, "ok": ok, "text": text, "machine": machine}
        (out / f"{name}.json").write_text(json.dumps(result))
        print(f"{name}: {text} ({time.monotonic() - began:.0f} s, {log})", flush=True)
        failed += [name] * (not ok)
    return failed


def format_section(checks, results):
    """Return the section of the manual. It names each commit and machine once."""
    if missing := [name for name in checks if name not in results]:
        raise SystemExit(f"these checks have not run: {', '.join(missing)}")
    tables = {}
    for name, check in checks.items():
        result = results[name]
        row = f"| {check.what} | `{result['command']}` | {result['text']} |\n"
        tables.setdefault((result["commit"], result["machine"]), []).append(row)
    parts = [f"{HEADING}\n\n`make long-checks` runs these checks, which take too long for every change.\n"]
    for (commit, machine), rows in tables.items():
        heading = f"On commit {commit}, with {machine}:\n\n| check | command | result |\n|---|---|---|\n"
        parts.append(heading + "".join(rows))
    return "\n".join(parts)


def replace_section(page, section):
    text, count = re.subn(rf"(?ms)^{HEADING}\n.*?(?=^## |\Z)", lambda _: f"{section}\n", page.read_text())
    if count != 1:
        raise SystemExit(f"{page} must have one section {HEADING!r}")
    page.write_text(text)


def main():
    listing = "".join(f"\n  {name:<12}{one.minutes:3} min  {one.command}" for name, one in CHECKS.items())
    parser = argparse.ArgumentParser(
        prog="python -m tests.release.long_checks",
        description=__doc__,
        epilog=f"checks, about {sum(one.minutes for one in CHECKS.values())} min in all:{listing}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="*", metavar="CHECK", help="only these, such as after a mend (all)")
    parser.add_argument("--write-docs", action="store_true", help="only write the results into the manual")
    options, out = parser.parse_args(), ROOT / "build" / "long-checks"
    if unknown := set(options.names) - CHECKS.keys():
        parser.error(f"unknown checks: {', '.join(sorted(unknown))}; expected some of {', '.join(CHECKS)}")
    checks = {name: CHECKS[name] for name in options.names or CHECKS}
    if options.write_docs:
        replace_section(ROOT / "docs" / "verification.md", format_section(checks, read_results(out)))
        if "paper" in checks:
            sys.exit(subprocess.call([sys.executable, "-m", "benchmarks.paper", "--write-docs"], cwd=ROOT))
    elif failed := run(checks, ROOT, out):
        raise SystemExit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
