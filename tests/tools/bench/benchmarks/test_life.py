"""The benchmark of a service's life measures each phase, and hides neither a timeout nor a second owner."""

import sys

import pytest

from benchmarks.output import DB, Result, record
from benchmarks.paper.page import TABLES
from benchmarks.paper.plan import RESULTS
from benchmarks.paper.results import Results

if sys.platform != "linux":
    pytest.skip("the benchmark needs Linux", allow_module_level=True)

from benchmarks.life import __main__ as command
from benchmarks.life import service

SMALL = ["--members=4", "--runs=1", "--restarts=1", "--idle=0.1", "--systems=rapid"]


@pytest.fixture
def out(tmp_path, monkeypatch):
    """Return a directory of results, and keep the test in its own network."""
    (tmp_path / "life").mkdir()
    monkeypatch.setenv(DB, str(tmp_path / "life" / RESULTS))
    monkeypatch.setattr(command, "leave_network", lambda: command.SHARED)
    return tmp_path


@pytest.mark.slow
def test_a_service_with_shards_goes_through_all_phases(out):
    assert command.main([*SMALL, "--workloads=shards", "--limit=90"]) == 0
    phases = {entry.run.variant: entry.values for entry in Results.read(out).entries}
    assert tuple(phases) == service.PHASES
    assert all(values["calm_seconds"] >= values["seconds"] > 0 for values in phases.values())
    assert phases["start"]["connections"] >= 3
    assert phases["start"]["cpu_seconds"] > 0
    assert phases["rolling restart"]["shards_stopped"] + phases["half stop"]["shards_stopped"] > 0


@pytest.mark.slow
def test_a_phase_that_does_not_end_is_shown_as_such(out):
    # the first owners wait for longer than this limit
    assert command.main([*SMALL, "--workloads=shards", "--limit=0.5"]) == 0
    seconds = [row[2].format() for row in TABLES["life"](Results.read(out)).rows]
    assert seconds == ["not within 0.5 s", *["not reached"] * 5]


def test_a_shard_may_start_again_only_after_it_has_stopped(tmp_path):
    watched = service.Service(service.Setup(["a", "b"], "shards", tmp_path), None, 1)
    watched.processes |= {1: service.Process("a"), 2: service.Process("b")}
    for pid, kind in (1, "starts"), (1, "stops"), (2, "starts"):
        watched.take(pid, kind, "7")
    with pytest.raises(service.PhaseFailed, match=service.TWO_OWNERS):
        watched.take(1, "starts", "7")


def test_two_owners_fail_the_command(out, monkeypatch):
    unsafe = Result("life-shards", "rapid", 4, {}, "start", f"{service.TWO_OWNERS} of shard 7")
    monkeypatch.setattr(command, "measure", lambda *_: [unsafe])
    assert command.main(SMALL) == 1


def test_the_table_has_the_other_systems_and_their_timeouts(out):
    costs = {"seconds": 2, "calm_seconds": 3, "cpu_seconds": 4, "connections": 50, "shards_stopped": 0}
    runs = (
        ("rapid", costs, None),
        ("kinship-raised", costs, None),
        ("kinship-raised", {}, "timed out after 30 s"),
    )
    record(Result("life-views", system, 9, values, "start", problem) for system, values, problem in runs)
    row = TABLES["life"](Results.read(out)).format().splitlines()[-1]
    assert row == "| 9 with views | start | 2 | 3 | 4 | 50 | 0 | 2; 4; 1 of 2 timed out |"
