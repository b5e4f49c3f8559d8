"""Run the long checks and the measurements on one commit, and write their tables: ``make long-checks``.

A second call skips the checks that have passed with the same files in rapid/, so a mended test does not
repeat the other checks. Logs and results are in build/long-checks. ``--write-docs`` also records the results
in the repository, so that another checkout can continue.
"""

import argparse
import hashlib
import json
import os
import platform
import re
import shlex
import subprocess
import sys
import time
from collections import Counter
from operator import itemgetter
from pathlib import Path
from typing import NamedTuple

from tests.compat.releases import COMMITS
from tests.release.resume import read_outcomes

ROOT = Path(__file__).parents[2]
RECORD = "tests/release/long_checks.json"
HEADING = "## Results of the long checks"
_TOTALS = (
    (r"^=* ?(?:\d+ \w+, )*?(\d+) passed\b", "{:,} tests pass."),
    (r"^=* ?(?:\d+ \w+, )*?(\d+) skipped\b", "{:,} are skipped."),
    (r"^(?:0 of )?(\d+) (?:worlds failed|seeds, all invariants held)", "{:,} worlds pass."),
    (r"^rapid/\S+\.py: \d+ of (\d+) killed", "Of {:,} mutants,"),
    (r"^rapid/\S+\.py: (\d+) of \d+ killed", "the tests catch {:,}."),
)


class Check(NamedTuple):
    what: str
    command: str
    minutes: int
    """An estimate for two cores."""
    resumes: bool = False
    """Whether it is one run of pytest, of which a second attempt omits the tests that have passed."""


def _worlds(what, kind, minutes, options=""):
    return Check(
        what, f"make worlds KIND={kind} WORLDS=300" + f' OPTIONS="{options}"' * bool(options), minutes
    )


def _paper(what, parts, minutes, options=""):
    return Check(what, f'make paper PARTS={parts} OPTIONS="--runs 3{options}"', minutes)


def _compat(what, options, minutes):
    return Check(what, f'make compat OPTIONS="{options}"', minutes)


def _rolling(what, releases, minutes):
    return _compat(
        f"rolling upgrades from {what}", f"--only rolling --releases {' '.join(releases)}", minutes
    )


CHECKS = {
    "members": _worlds("[worlds of real members](#worlds-of-real-members)", "members", 6),
    "crossed": _worlds("[all features at once](#crossed-worlds) under random faults", "crossed", 20),
    "locks": _worlds("[locks](lock-proof.md) under random faults", "locks", 6),
    "leases": _worlds("healthy owners keep their leases while others fail", "leases", 2),
    "containers": _worlds("a service on a container platform", "containers", 6, "--platform api"),
    "planned": _worlds("`rapid status` during planned changes", "planned", 3),
    "faulty": _worlds("`rapid status` after a fault", "faulty", 3),
    "protocol": Check(
        "[random worlds](#random-worlds) of the protocol", "make worlds-protocol WORLDS=5000", 40
    ),
    "mutants": Check(
        "mutants of the core's modules that have changed since the last release",
        f'make mutants MUTANTS="--again --since {list(COMMITS)[-1]}"',
        30,
    ),
    "windows": Check("the portable tests and the README's programs under Wine", "make windows", 10),
    "slow": Check("slow cases and the paper's cluster sizes", "make verify-cases", 35, resumes=True),
    "properties": Check("property tests with more examples", "make verify-properties", 8, resumes=True),
    **{
        release: _compat(f"the tests and programs of {release}", f"--only behaviour --releases {release}", 7)
        for release in reversed(list(COMMITS)[-2:])
    },
    "rolling": _rolling("[the last two releases](#earlier-releases)", list(COMMITS)[-2:], 5),
    "rolling-older": _rolling("older releases", list(COMMITS)[1:-2], 7),
    "compat": _compat(
        "their names and files, and old and new dependencies", "--only beside upgrade release mixed tests", 10
    ),
    "network": Check("real processes under network faults (needs root)", "make network", 30),
    "web": Check("real clients and web servers, through restarts and kills", "make web", 6),
    "failover": Check("schedules, `rapid run` and `celery beat` through faults", "make failover", 7),
    "tooz": Check("the tests of tooz against [the example driver](locks.md#tooz)", "make tooz", 2),
    "fuzz": Check("coverage-guided fuzzing", "make fuzz", 4),
}
OMITTED = (
    "the tests marked `bulk`",
    "the mutants of unchanged modules",
    "the whole suites of older releases",
    "`make many-hosts`",
)
FIGURES = {
    "availability": Check("faults in virtual time", "make availability-tables", 2),
    "simulated": _paper("the paper's studies", "studies", 5),
    "peers": _paper("a plain program and other systems", "plain,peers,cold", 26),
    "faults": _paper("faulty links", "faults", 22),
    "large": _paper("1,000 and 2,000 members", "slowed", 25, " --peers none"),
    "busy": _paper("a busy application", "busy,throughput", 48),
    "work": _paper("exclusive work and calls", "exclusive,calls,locks", 11),
    "uses": _paper("applications", "publish,discovery,datastore", 15),
}
"""The measurements of docs/performance.md. Each gives whole tables."""


def _git(root, *arguments):
    return subprocess.check_output(["git", *arguments], cwd=root, text=True).strip()


def digest_library(root):
    """Return a hash of the committed library. It ignores ``.dev0``, so the checks can precede the release."""
    files = re.sub(r".*\t__init__\.py\n?", "", _git(root, "ls-tree", "HEAD:rapid"))
    first = _git(root, "show", "HEAD:rapid/__init__.py")
    released = re.sub(r'(?m)^(__version__ = "[\d.]+)\.dev\d+', r"\1", first)
    return hashlib.sha256((files + released).encode()).hexdigest()


def find_commit(root):
    """Return the commit of a tree that has no changes."""
    if changed := _git(root, "status", "--porcelain"):
        raise SystemExit(f"the results must belong to one commit; commit or remove:\n{changed}")
    return _git(root, "rev-parse", "--short=12", "HEAD")


def summarize(log):
    """Return a sentence for each total that the test runners in a log have printed."""
    totals = [(sum(map(int, re.findall(pattern, log, re.MULTILINE))), text) for pattern, text in _TOTALS]
    sentences = " ".join(text.format(total) for total, text in totals if total) or "It passes."
    return sentences.replace(" 1 are ", " 1 is ")


def read_results(root, out):
    """Return the latest result of each check, from this checkout or from the record."""
    found = list(json.loads(record.read_text()).items()) if (record := root / RECORD).exists() else []
    found += [(file.stem, json.loads(file.read_text())) for file in out.glob("*.json")]
    return dict(sorted(found, key=lambda named: named[1]["ended"]))


def record_results(root, out):
    """Store the results in the repository, and return them."""
    results = read_results(root, out)
    (root / RECORD).write_text(json.dumps(results, indent=1, sort_keys=True) + "\n")
    return results


def list_open(checks, results, library):
    """Return the names of the checks that have not passed with this library and their present command."""
    wanted = {name: {"library": library, "command": one.command, "ok": True} for name, one in checks.items()}
    return [name for name, facts in wanted.items() if not results.get(name, {}).items() >= facts.items()]


def run(checks, root, out):
    """Run the checks that have not passed with this library, one at a time. Return the names that fail."""
    commit, library, failed = find_commit(root), digest_library(root), []
    out.mkdir(parents=True, exist_ok=True)
    # the variables of the outer make, such as OPTIONS, are not for the checks
    variables = {name: value for name, value in os.environ.items() if name not in ("MAKEFLAGS", "OPTIONS")}
    for name in list_open(checks, read_results(root, out), library):
        check, ledger = checks[name], out / f"{name}-{library[:12]}.txt"
        flags = f"--verbose --durations=20 -p tests.release.resume --resume={shlex.quote(str(ledger))}"
        environment = variables | ({"PYTEST_FLAGS": flags} if check.resumes else {})
        print(f"{name}: {check.command} (about {check.minutes} min)", flush=True)
        began, log = time.monotonic(), out / f"{name}.log"
        with log.open("w") as file:
            options = {"cwd": root, "env": environment, "stdout": file, "stderr": file}
            ok = subprocess.run(shlex.split(check.command), **options, check=False).returncode == 0
        if find_commit(root) != commit:
            raise SystemExit(f"the commit changed during {name}")
        printed = log.read_text(errors="replace")
        if check.resumes:  # the totals of all attempts
            printed = ", ".join(f"{n} {name}" for name, n in Counter(read_outcomes(ledger).values()).items())
        text = summarize(printed) if ok else "**It fails.**"
        machine = f"{os.cpu_count()} cores, {platform.system()}, Python {platform.python_version()}"
        result = {"library": library, "command": check.command, "ok": ok, "commit": commit, "text": text}
        result |= {"machine": machine, "ended": time.time()}
        (out / f"{name}.json").write_text(json.dumps(result))
        print(f"{name}: {text} ({time.monotonic() - began:.0f} s, {log})", flush=True)
        failed += [name] * (not ok)
    return failed


def format_section(checks, results):
    """Return the section of the manual. It names each library once, by its last commit that has a result."""
    tables, missing, in_order = {}, [], sorted(results.values(), key=itemgetter("ended"))
    commits = {result["library"]: result["commit"] for result in in_order}
    for name, check in checks.items():
        if (result := results.get(name)) is None:
            missing.append(f"`{check.command}`")
            continue
        row = f"| {check.what} | `{result['command']}` | {result['text']} |\n"
        tables.setdefault((commits[result["library"]], result["machine"]), []).append(row)
    parts = [f"{HEADING}\n\n`make long-checks` runs these checks, which take too long for every change.\n"]
    parts.append(f"It does not run {', '.join(OMITTED)}.\n")
    if missing:
        parts.append(f"**These checks have not run:** {', '.join(missing)}.\n")
    for (commit, machine), rows in tables.items():
        parts.append(f"With the library of commit {commit}, on {machine}:\n")
        parts.append("| check | command | result |\n|---|---|---|\n" + "".join(rows))
    return "\n".join(parts)


def replace_section(page, section):
    """Replace the section of the page that has the same heading as this one."""
    heading = section.partition("\n")[0]
    text, count = re.subn(rf"(?ms)^{heading}\n.*?(?=^## |\Z)", lambda _: f"{section}\n", page.read_text())
    if count != 1:
        raise SystemExit(f"{page} must have one section {heading!r}")
    page.write_text(text)


def write_docs(out):
    """Write the results so far into the manual. Return those checks that this library has yet to pass."""
    results, docs, build = record_results(ROOT, out), ROOT / "docs", ROOT / "build"
    replace_section(docs / "verification.md", format_section(CHECKS, results))
    if (tables := build / "availability" / "tables.md").exists():
        replace_section(docs / "performance.md", tables.read_text())
    command = [sys.executable, "-m", "benchmarks.paper", "--write-docs"]
    # status 1 only says that some tables stay, which another checkout may have written
    if (build / "paper").exists() and subprocess.call(command, cwd=ROOT) > 1:
        raise SystemExit("the tables of figures could not be written")
    return list_open(CHECKS | FIGURES, results, digest_library(ROOT))


def main():
    every = CHECKS | FIGURES
    listing = "".join(f"\n  {name:<14}{one.minutes:3} min  {one.command}" for name, one in every.items())
    parser = argparse.ArgumentParser(
        prog="python -m tests.release.long_checks",
        description=__doc__,
        epilog=f"checks, about {sum(one.minutes for one in every.values())} min in all:{listing}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="*", metavar="CHECK", help="only these, such as after a mend (all)")
    parser.add_argument("--write-docs", action="store_true", help="only write the results into the manual")
    options, out = parser.parse_args(), ROOT / "build" / "long-checks"
    if unknown := set(options.names) - every.keys():
        parser.error(f"unknown checks: {', '.join(sorted(unknown))}; expected some of {', '.join(every)}")
    if options.write_docs:
        if left := write_docs(out):
            raise SystemExit(f"written, but these have yet to pass with this library: {', '.join(left)}")
    elif failed := run({name: every[name] for name in options.names or every}, ROOT, out):
        raise SystemExit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
