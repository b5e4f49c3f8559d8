"""Reads ``tests/long_cases.txt``, and proposes lines for it.

    pytest -n 2 --durations=0 --durations-min=0 | tee build/test.log
    python -m tests.support.long_cases build/test.log --over 2 >> tests/long_cases.txt

The quickest case of each test stays. If even that is too long, it is proposed as a comment: enable the line
only where a quicker test checks the same promise.
"""

import argparse
import re
from collections import Counter, defaultdict
from pathlib import Path

import pytest

from .processes import ROOT

LIST = ROOT / "tests" / "long_cases.txt"
STALE = pytest.StashKey()
"""The lines that name nothing among the cases of this run."""


def parse(text):
    """Return whether each named file, test or case is long."""
    lines = [line for line in text.splitlines() if line.strip() and not line.startswith("#")]
    return {line.removeprefix("!"): not line.startswith("!") for line in lines}


def names_of(case):
    """Return the names that cover a case, the narrowest first."""
    return case, case.partition("[")[0], case.partition("::")[0]


def is_long(case, listed):
    return next((listed[name] for name in names_of(case) if name in listed), False)


def stale(listed, cases):
    """Return the names that cover nothing. Of a file without collected cases, only its existence counts."""
    known = {name for case in cases for name in names_of(case)}
    files = {name: name.partition("::")[0] for name in listed if name not in known}
    return [name for name, file in files.items() if file in known or not (ROOT / file).exists()]


def propose(log, over):
    """Yield lines for the cases whose call took more than ``over`` seconds in the output of pytest."""
    tests = defaultdict(Counter)
    for seconds, case in re.findall(r"^([\d.]+)s call +(.+)$", log, re.MULTILINE):
        tests[case.partition("[")[0]][case] = float(seconds)
    for _, cases in sorted(tests.items()):
        *others, (quickest, seconds) = cases.most_common()
        yield from (case for case, took in others if took > over)
        if seconds > over:
            yield f"# {seconds:.1f} s:\n# {quickest}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("log", type=Path)
    parser.add_argument("--over", type=float, default=2.0, metavar="SECONDS")
    arguments = parser.parse_args()
    print(*propose(arguments.log.read_text(encoding="utf-8"), arguments.over), sep="\n")
