"""The floor of a start: bare grpcio gives every process the list of all."""

import sys

import pytest

from benchmarks.output import DB
from benchmarks.paper.plan import RESULTS
from benchmarks.paper.results import read_runs
from tests.support.processes import run_command

pytestmark = pytest.mark.linux


@pytest.mark.slow
def test_each_run_is_stored_with_its_time(tmp_path, monkeypatch):
    monkeypatch.setenv(DB, str(tmp_path / RESULTS))
    assert run_command(sys.executable, "-m", "benchmarks.floor", "--members=4", "--runs=2").returncode == 0
    runs = read_runs(tmp_path)
    assert [(run.system, run.nodes) for run in runs] == [("grpcio", 4)] * 2
    assert all(run.measurements["bootstrap_seconds"] > 0 for run in runs)
