"""Decides which make target runs a test, from its markers and ``tests/slow_cases.txt``.

To write that list's section ``[slow]`` anew, run this on a quiet machine:

    pytest -n 2 --durations=0 --durations-min=0 > build/test.log
    python -m tests.support.parts build/test.log
"""

import argparse
import json
import re
from collections import Counter, defaultdict
from functools import cache
from pathlib import Path, PurePosixPath

import pytest

from .combinations import few
from .processes import ROOT

PARTS = EVERYDAY, LIBRARY, PROJECT, SIMULATED, REAL = "everyday", "library", "project", "simulated", "real"
"""The first is ``make test``. ``.ci/run`` adds the next two, and ``.ci/nightly`` has the others. The
simulated tests only compute, so they may run at a low priority."""
LIST = ROOT / "tests" / "slow_cases.txt"

CORE = ("tests/overlay/", "tests/detection/", "tests/consensus/", "tests/protocol/", "tests/simulation/")
WORLDS = (
    "tests/virtual/worlds/",
    "tests/virtual/lifecycles/",
    "tests/features/locking/test_rules.py",
    "tests/features/locking/test_worlds.py",
)

FAST = 0.12
"""A case that takes fewer seconds always stays in ``.ci/run``."""
SECONDS_PER_FILE = 1.2
"""How long the slower cases that a file keeps in ``.ci/run`` may take together."""
_PLANTED = re.compile(r"planted|check_finds|bug")


def parse(text):
    """Return for each section whether it takes or exempts each name."""
    sections = {}
    for line in text.splitlines():
        if heading := re.fullmatch(r"\[(\w+)\]", line):
            section = sections[heading[1]] = {}
        elif line.strip() and not line.startswith("#"):
            section[line.removeprefix("!")] = not line.startswith("!")
    return sections


SECTIONS = parse(LIST.read_text(encoding="utf-8"))


def names_of(case):
    """Return the names that cover a case, the narrowest first: itself, its test, its file and its folders."""
    file = case.partition("::")[0]
    return case, case.partition("[")[0], file, *_list_folders(file)


@cache
def _list_folders(file):
    return [str(folder) for folder in PurePosixPath(file).parents]


def covers(section, case):
    return next((section[name] for name in names_of(case) if name in section), False)


def tests_the_library(case):
    return not (covers(SECTIONS["project"], case) or covers(SECTIONS["tools"], case))


def find_stale(names, cases):
    """Return the names that cover nothing. Of a file without collected cases, only its existence counts."""
    known = {name for case in cases for name in names_of(case)}
    files = {name: name.partition("::")[0] for name in names if name not in known}
    return [name for name, file in files.items() if file in known or not (ROOT / file).exists()]


def find_long(items, *, with_list):
    """Yield the items that are left to ``make verify``, beside those that have its marker already."""
    tests = defaultdict(dict)
    for item in items:
        if item.get_closest_marker("each_value") and not item.get_closest_marker("verify"):
            values = {name: repr(value) for name, value in item.callspec.params.items()}
            tests[item.nodeid.partition("[")[0]][item.nodeid] = values
    spare = {case for combinations in tests.values() for case in combinations.keys() - few(combinations)}
    for item in items:
        if item.nodeid in spare or (with_list and covers(SECTIONS["long"], item.nodeid)):
            yield item


def part_of(item):
    if item.get_closest_marker("slow"):
        return REAL
    if covers(SECTIONS["project"], item.nodeid):
        return PROJECT
    if covers(SECTIONS["tools"], item.nodeid):
        return REAL
    if covers(SECTIONS["paper"], item.nodeid):
        return EVERYDAY
    if not covers(SECTIONS["slow"], item.nodeid):
        return EVERYDAY if covers(SECTIONS["everyday"], item.nodeid) else LIBRARY
    is_virtual = hasattr(item.function, "rapid_seeds") or item.nodeid.startswith(CORE + WORLDS)
    starts_processes = {"run_python", "run_command", "subprocess"} & set(vars(item.module))
    return SIMULATED if is_virtual and not starts_processes else REAL


def pytest_addoption(parser):
    parser.addoption("--part", action="append", choices=PARTS, help="run only this part; repeatable")
    parser.addoption("--with-long", action="store_true", help="also run [long] of tests/slow_cases.txt")
    parser.addoption(
        "--cases", type=Path, help="write each case with its markers and its part into this file"
    )


class CaseList:
    """Writes the file of ``--cases``. A file that skips itself counts as one case."""

    def __init__(self, file):
        self._file, self._skipped = file, []

    def pytest_collectreport(self, report):
        if report.skipped:
            self._skipped.append((report.nodeid, [], None))

    def pytest_collection_finish(self, session):
        cases = [
            (one.nodeid, [mark.name for mark in one.iter_markers()], part_of(one)) for one in session.items
        ]
        self._file.write_text(json.dumps(cases + self._skipped))


def pytest_configure(config):
    if file := config.getoption("cases"):
        config.pluginmanager.register(CaseList(file))


def pytest_ignore_collect(collection_path, config):
    """Do not import a file or folder of which no test would run: ``make test`` may lack its packages."""
    chosen = config.getoption("part")
    if not chosen or not (collection_path.match("test_*.py") or collection_path.is_dir()):
        return None
    path = collection_path.relative_to(config.rootpath).as_posix()
    everyday = SECTIONS["everyday"] | SECTIONS["paper"]
    if any(name.startswith((f"{path}/", f"{path}::")) for name in everyday | SECTIONS["project"]):
        return None
    if covers(SECTIONS["project"], path):
        return PROJECT not in chosen or None
    if covers(SECTIONS["tools"], path):
        return REAL not in chosen or None
    return {SIMULATED, REAL, EVERYDAY if covers(everyday, path) else LIBRARY}.isdisjoint(chosen) or None


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    for item in find_long(items, with_list=not config.getoption("with_long")):
        item.add_marker("verify")
    yield  # pytest selects by marker and keyword
    parts = {item: part_of(item) for item in items}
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
        if tests_the_library(case) and not covers(SECTIONS["paper"], case):
            _, test, file, *_ = names_of(case)
            files[file][test][case] += float(seconds)
    for _, tests in sorted(files.items()):
        kept = choose(tests)
        for test, cases in sorted(tests.items()):
            exceptions = [f"!{case}" for case in sorted(cases.keys() & kept)]
            yield from min([test, *exceptions], sorted(cases.keys() - kept), key=len)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("log", type=Path)
    lines = propose(parser.parse_args().log.read_text(encoding="utf-8"))
    kept = re.match(r"(?s).*\n\[slow\]\n#[^\n]*", LIST.read_text(encoding="utf-8"))[0]
    LIST.write_text("\n".join([kept, *lines, ""]), encoding="utf-8")
