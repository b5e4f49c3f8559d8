"""Divides the tests among the make targets. Only the marker ``slow`` keeps a test out of ``.ci/run``."""

import json
from collections import defaultdict
from pathlib import Path, PurePosixPath

import pytest

from .combinations import few

PARTS = EVERYDAY, LIBRARY, PROJECT, SLOW = "everyday", "library", "project", "slow"
"""``make test`` runs the first, ``.ci/run`` the first three, and ``.ci/nightly`` the last."""

PATHS = {
    # These may need only the group `test` of pyproject.toml and EXTRAS_test of the Makefile.
    EVERYDAY: """
        overlay detection consensus protocol proto views test_public_surface.py
        protocol/clusters/test_rapid_paper.py
        simulation/test_scenarios.py::test_10_members_crash_in_one_view_change
        simulation/test_scenarios.py::test_a_quarter_of_the_members_crash
        simulation/test_scenarios.py::test_half_of_20_members_crash_and_the_rest_say_so

        member/runtime/test_cluster.py member/runtime/test_feed.py member/seeding/test_seeds.py
        member/runtime/test_subscription.py member/transport/calls/test_calls.py
        member/transport/test_transport.py member/transport/tls/test_members.py
        member/transport/tls/test_senders.py

        blocking/test_blocking.py cli/test_demo.py cli/test_entry.py declarative/test_placement.py
        features/locking/test_locks.py features/messaging/test_messages.py
        features/scheduling/test_schedule.py features/torchrun/test_rounds.py features/work/test_exclusive.py
        features/work/test_members.py integrations/asgi/test_asgi.py integrations/test_fastapi.py
        integrations/test_grpc_channel.py integrations/test_prometheus.py simulation/test_world.py
        testing/test_virtual_network.py tools/agent/test_admin.py tools/bench/test_run.py
    """,
    # All other paths too. These are longer scenarios, and tests that need protoc or all extras.
    LIBRARY: """
        protocol/clusters protocol/join/test_bootstrap_election.py protocol/join/test_damping.py
        protocol/clearance/test_absence.py protocol/recovery/test_forced_by_mistake.py
        protocol/recovery/test_one_owner.py protocol/recovery/test_restarted_majority.py
        proto/test_generated.py test_public_surface.py::test_every_public_callable_has_a_signature
    """,
    # The manual, the releases' records, scans of the sources, and the repository's tools.
    PROJECT: """
        repo/docs repo/mutation repo/release release compat test_architecture.py base/test_counters.py
        real/deploy tools/bench/benchmarks virtual/availability virtual/fuzz
    """,
}
PART_OF = {f"tests/{name}": part for part, names in PATHS.items() for name in names.split()}


def names_of(case):
    """Return the names that cover a case, the narrowest first: itself, its test, its file and its folders."""
    file = case.partition("::")[0]
    return case, case.partition("[")[0], file, *map(str, PurePosixPath(file).parents)


def _find_part(case):
    return next((PART_OF[name] for name in names_of(case) if name in PART_OF), LIBRARY)


def part_of(item):
    return SLOW if item.get_closest_marker("slow") else _find_part(item.nodeid)


def mark_combinations(items):
    """Apply ``each_value``: a merge runs each value, a night each pair but those with a seed."""
    tests = defaultdict(dict)
    for item in items:
        if item.get_closest_marker("each_value") and not item.get_closest_marker("verify"):
            tests[item.nodeid.partition("[")[0]][item.nodeid] = item
    for cases in tests.values():
        each_value = few({name: _list_values(item) for name, item in cases.items()}, 1)
        each_pair = few({name: _list_values(item, "seed") for name, item in cases.items()}, 2, each_value)
        for name in cases.keys() - each_value:
            cases[name].add_marker("slow" if name in each_pair else "verify")


def mark_further_cases(items):
    """Apply ``first_case``: of the cases that a merge would run, all but the first go to the night."""
    seen = set()
    for item in items:
        markers, test = {mark.name for mark in item.iter_markers()}, item.nodeid.partition("[")[0]
        if "first_case" in markers and markers.isdisjoint(("slow", "verify")):
            if test in seen:
                item.add_marker("slow")
            seen.add(test)


def _list_values(item, *without):
    return {name: repr(value) for name, value in item.callspec.params.items() if not name.endswith(without)}


def pytest_addoption(parser):
    parser.addoption("--part", action="append", choices=PARTS, help="run only this part; repeatable")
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
    if not chosen or SLOW in chosen or not (collection_path.match("test_*.py") or collection_path.is_dir()):
        return None
    path = collection_path.relative_to(config.rootpath).as_posix()
    inner = {part for name, part in PART_OF.items() if name.startswith((f"{path}/", f"{path}::"))}
    return {_find_part(path), *inner}.isdisjoint(chosen) or None


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    mark_combinations(items)
    mark_further_cases(items)
    yield  # pytest selects by marker and keyword
    if chosen := config.getoption("part"):
        config.hook.pytest_deselected(items=[item for item in items if part_of(item) not in chosen])
        items[:] = [item for item in items if part_of(item) in chosen]
