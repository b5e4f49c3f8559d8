"""The simulated waits of a service."""

import argparse

import pytest

from benchmarks import output, waits
from benchmarks.paper.page import TABLES
from benchmarks.paper.plan import RESULTS
from benchmarks.paper.results import Results


@pytest.mark.slow
@pytest.mark.parametrize(("members", "voters"), [(3, None), (5, 3)])
def test_each_event_gets_a_row_with_its_waits(members, voters, tmp_path, monkeypatch):
    (tmp_path / "waits").mkdir()
    monkeypatch.setenv(output.DB, str(tmp_path / "waits" / RESULTS))
    output.record(waits.measure_all(argparse.Namespace(members=[members], seeds=1, voters=voters)))
    rows = TABLES["waits"](Results.read(tmp_path)).rows
    left, killed, *silent = [(*view.values, *shards.values) for _, view, shards in rows]
    assert 0 < left[0] <= left[1] < 0.5
    assert killed[0] < 1 < 3 < killed[1] < 4.8, "the shards wait for the lease"
    assert [3 < view <= shards < 6 for view, shards in silent] == [True] * 3
