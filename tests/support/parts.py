"""Divides the tests between ``make test`` and ``make test-rest``. Every test belongs to exactly one part.

To write ``tests/slow_cases.txt`` anew, run this on a quiet machine:

    pytest -n 2 --durations=0 --durations-min=0 > build/test.log
    python -m tests.support.parts build/test.log
"""

import argparse
import re
from collections import Counter, defaultdict
from pathlib import Path

import pytest

from . import long_cases
from .processes import ROOT

PARTS = EVERYDAY, SIMULATED, REAL = "everyday", "simulated", "real"
"""The first is ``make test``. The tests of the second only compute, so they may run at a low priority."""
LIST = ROOT / "tests" / "slow_cases.txt"
UNCOVERED = pytest.StashKey()
"""The files of this run that test the library, but have no everyday case."""

TOOLING = (
    *("tests/availability/", "tests/bench/benchmarks/", "tests/compat/", "tests/deploy/", "tests/docs/"),
    *("tests/fuzz/", "tests/mutation/", "tests/release/"),
)
"""Tests of the repository's tools and documents. A typical change does not affect them."""
ALWAYS = ("tests/test_architecture.py", "tests/test_counters.py")
"""Slow, but almost any change can break them."""
CORE = ("tests/overlay/", "tests/detection/", "tests/consensus/", "tests/protocol/", "tests/simulation/")
WORLDS = ("tests/worlds/", "tests/lifecycles/", "tests/locking/test_rules.py", "tests/locking/test_worlds.py")

FAST = 0.12
"""A case that takes fewer seconds always stays in ``make test``."""
SECONDS_PER_FILE = 1.2
"""How long the slower cases that a file keeps in ``make test`` may take together."""
_PLANTED = re.compile(r"planted|check_finds|bug")


def part_of(item, listed):
    if item.nodeid.startswith(TOOLING):
        return REAL
    if not long_cases.is_long(item.nodeid, listed):
        return EVERYDAY
    is_virtual = hasattr(item.function, "rapid_seeds") or item.nodeid.startswith(CORE + WORLDS)
    starts_processes = {"run_python", "run_command", "subprocess"} & set(vars(item.module))
    return SIMULATED if is_virtual and not starts_processes else REAL


def pytest_addoption(parser):
    parser.addoption("--part", action="append", choices=PARTS, help="run only this part; repeatable")


def pytest_ignore_collect(collection_path, config):
    """Do not import the tests of tools where none of them would run."""
    if REAL not in (config.getoption("part") or PARTS):
        return any(collection_path == ROOT / folder for folder in TOOLING) or None
    return None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    listed = long_cases.parse(LIST.read_text(encoding="utf-8"))
    parts = {item: part_of(item, listed) for item in items}
    files = {item.path for item in items if not item.nodeid.startswith(TOOLING)}
    config.stash[UNCOVERED] = files - {item.path for item in items if parts[item] == EVERYDAY}
    if chosen := config.getoption("part"):
        config.hook.pytest_deselected(items=[item for item in items if parts[item] not in chosen])
        items[:] = [item for item in items if parts[item] in chosen]


def choose(tests):
    """Return the cases that one file keeps, given the seconds of each case of each of its tests.

    It keeps at least one. It prefers one case of each test to further cases, and those to planted bugs.
    """
    ranked = sorted(
        (bool(_PLANTED.search(test)), rank, cases[case], case)
        for test, cases in tests.items()
        for rank, case in enumerate(sorted(cases, key=cases.get))
    )
    kept, left = {case for *_, seconds, case in ranked if seconds < FAST}, SECONDS_PER_FILE
    for *_, seconds, case in ranked:
        if case not in kept and (seconds <= left or not kept):
            kept.add(case)
            left -= seconds
    return kept


def propose(log):
    """Yield the lines of the list, from the durations in the output of pytest."""
    files = defaultdict(lambda: defaultdict(Counter))
    for seconds, case in re.findall(r"^([\d.]+)s (?:setup|call|teardown) +(.+)$", log, re.MULTILINE):
        if not case.startswith(TOOLING + ALWAYS):
            _, test, file = long_cases.names_of(case)
            files[file][test][case] += float(seconds)
    for _, tests in sorted(files.items()):
        kept = choose(tests)
        for test, cases in sorted(tests.items()):
            exceptions = [f"!{case}" for case in sorted(cases.keys() & kept)]
            yield from min([test, *exceptions], sorted(cases.keys() - kept), key=len)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("log", type=Path)
    heading = "# Written by tests/support/parts.py: cases that `make test` leaves to `make test-rest`."
    lines = propose(parser.parse_args().log.read_text(encoding="utf-8"))
    LIST.write_text("\n".join([heading, *lines, ""]), encoding="utf-8")
