"""Continues a run of pytest: ``--resume FILE`` lists the finished tests there, and omits them later."""

from pathlib import Path

import pytest


def read_outcomes(file):
    """Return ``passed`` or ``skipped`` for each test that need not run again."""
    lines = file.read_text(encoding="utf-8").splitlines() if file.exists() else []
    return {test: outcome for outcome, test in (line.split(" ", 1) for line in lines)}


class Ledger:
    def __init__(self, file, *, is_worker):
        self._file, self._is_worker = file, is_worker
        self._finished, self._outcomes = read_outcomes(file), {}

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        items[:] = [item for item in items if item.nodeid not in self._finished]

    def pytest_runtest_logreport(self, report):
        outcomes = self._outcomes.setdefault(report.nodeid, set())
        outcomes.add(report.outcome)
        if report.when == "teardown" and "failed" not in outcomes and not self._is_worker:
            with self._file.open("a", encoding="utf-8") as file:
                print("skipped" if "skipped" in outcomes else "passed", report.nodeid, file=file)

    def pytest_sessionfinish(self, session):
        if self._finished and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK


def pytest_addoption(parser):
    parser.addoption("--resume", type=Path, metavar="FILE", help="omit the tests in this file, and add to it")


def pytest_configure(config):
    if file := config.getoption("resume"):
        config.pluginmanager.register(Ledger(file, is_worker=hasattr(config, "workerinput")))
