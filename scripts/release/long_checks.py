"""Run the long checks and the measurements, and write their tables: ``make long-checks``.

A second call skips each check that has passed, unless code that it depends on has changed. Logs and results
are in build/long-checks. ``--write-docs`` also records the results in the repository, where the release
script and other checkouts find them.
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
from collections import Counter

from scripts.release.checks import CHECKS, FIGURES, LIBRARY, OMITTED, ROOT
from scripts.release.resume import read_outcomes
from scripts.release.validity import RECORD, Checkout, list_open, read_record

HEADING = "## Results of the long checks"
_TOTALS = (
    (r"^=* ?(?:\d+ \w+, )*?(\d+) passed\b", "{:,} tests pass."),
    (r"^=* ?(?:\d+ \w+, )*?(\d+) skipped\b", "{:,} are skipped."),
    (r"^(?:0 of )?(\d+) (?:worlds failed|seeds, all invariants held)", "{:,} worlds pass."),
    (r"^rapid/\S+\.py: \d+ of (\d+) killed", "Of {:,} mutants,"),
    (r"^rapid/\S+\.py: (\d+) of \d+ killed", "the tests catch {:,}."),
)


_UNSET = ("MAKEFLAGS", "OPTIONS", "PYTHONDONTWRITEBYTECODE", "PYTHONPYCACHEPREFIX")
"""The variables of the outer make are not for the checks, and the byte code must show their imports."""


def _git(root, *arguments):
    return subprocess.check_output(["git", *arguments], cwd=root, text=True).strip()


def find_commit(root):
    """Return the commit of a tree that has no changes."""
    if changed := _git(root, "status", "--porcelain"):
        raise SystemExit(f"the results must belong to one commit; commit or remove:\n{changed}")
    return _git(root, "rev-parse", "--short=12", "HEAD")


def summarize(log):
    """Return a sentence for each total that the test runners in a log have printed."""
    totals = [(sum(map(int, re.findall(pattern, log, re.MULTILINE))), text) for pattern, text in _TOTALS]
    sentences = " ".join(text.format(total) for total, text in totals if total) or "passed"
    return sentences.replace(" 1 are ", " 1 is ")


def read_results(root, out):
    """Return the latest result of each check, from this checkout or from the record."""
    found = list(read_record(root).items())
    found += [(file.stem, json.loads(file.read_text())) for file in out.glob("*.json")]
    return dict(sorted(found, key=lambda named: named[1]["ended"]))


def record_results(root, out):
    """Store the results in the repository, and return them."""
    results = read_results(root, out)
    (root / RECORD).write_text(json.dumps(results, indent=1, sort_keys=True) + "\n")
    return results


def run(checks, root, out):
    """Run the checks that have no valid result, one at a time. Return the names that fail."""
    commit, checkout, failed = find_commit(root), Checkout(root), []
    out.mkdir(parents=True, exist_ok=True)
    variables = {name: value for name, value in os.environ.items() if name not in _UNSET}
    for name in list_open(checks, read_results(root, out), root):
        # the tests are no part of its name, so that a corrected test does not repeat those that have passed
        check, ledger = checks[name], out / f"{name}-{checkout.digest({*LIBRARY, *checks[name].reads})}.txt"
        flags = f"--verbose --durations=20 -p scripts.release.resume --resume={shlex.quote(str(ledger))}"
        environment = variables | ({"PYTEST_FLAGS": flags} if check.resumes else {})
        print(f"{name}: {check.command} (about {check.minutes} min)", flush=True)
        checkout.forget_imports()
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
        result = {"command": check.command, "ok": ok, "commit": commit, "text": text}
        result |= {"machine": machine, "ended": time.time(), **checkout.describe_dependencies(check)}
        (out / f"{name}.json").write_text(json.dumps(result))
        print(f"{name}: {text} ({time.monotonic() - began:.0f} s, {log})", flush=True)
        failed += [name] * (not ok)
    return failed


def format_section(checks, results, root):
    """Return the section of the manual: one row for each check, with its result if that is still valid."""
    pending, rows = list_open(checks, results, root), ""
    for name, check in checks.items():
        has_failed = name in results and not results[name]["ok"]
        text = "**pending**" if name in pending and not has_failed else results[name]["text"]
        rows += f"| {check.what} | `{check.command}` | {text} |\n"
    return (
        f"{HEADING}\n\nA release needs all of these checks, which `make long-checks` runs. *Pending* means"
        f" not run since its code last changed.\n`{RECORD}` has the commit and machine of each last run."
        f" The checks omit\n{' and '.join(OMITTED)}.\n\n| check | command | result |\n|---|---|---|\n{rows}"
    )


def replace_section(page, section):
    """Replace the section of the page that has the same heading as this one."""
    heading = section.partition("\n")[0]
    text, count = re.subn(rf"(?ms)^{heading}\n.*?(?=^## |\Z)", lambda _: f"{section}\n", page.read_text())
    if count != 1:
        raise SystemExit(f"{page} must have one section {heading!r}")
    page.write_text(text)


def write_docs(out):
    """Write the results so far into the manual. Return the checks without a valid result."""
    results, docs, build = record_results(ROOT, out), ROOT / "docs", ROOT / "build"
    replace_section(docs / "internals/verification.md", format_section(CHECKS, results, ROOT))
    if (tables := build / "availability" / "tables.md").exists():
        replace_section(docs / "internals/performance.md", tables.read_text())
    command = [sys.executable, "-m", "benchmarks.paper", "--write-docs"]
    # status 1 only says that some tables stay, which another checkout may have written
    if (build / "paper").exists() and subprocess.call(command, cwd=ROOT) > 1:
        raise SystemExit("the tables of figures could not be written")
    return list_open(CHECKS, results, ROOT)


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
    parser.add_argument("--list", action="store_true", help="only name those without a valid result")
    parser.add_argument("--write-docs", action="store_true", help="only write the results into the manual")
    options, out = parser.parse_args(), ROOT / "build" / "long-checks"
    if unknown := set(options.names) - every.keys():
        parser.error(f"unknown checks: {', '.join(sorted(unknown))}; expected some of {', '.join(every)}")
    chosen = {name: every[name] for name in options.names or every}
    if options.list:
        print(*list_open(chosen, read_results(ROOT, out), ROOT), sep="\n")
    elif options.write_docs:
        if left := write_docs(out):
            raise SystemExit(f"written, but these have yet to pass with the present code: {', '.join(left)}")
    elif failed := run(chosen, ROOT, out):
        raise SystemExit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
