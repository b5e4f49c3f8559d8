"""Six hosts over SSH measure what one machine measures, also with delay and wrong clocks."""

import statistics
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from rapid._tools.bench.results import VALUES
from rapid._tools.bench.runs import load
from rapid._tools.bench.store import OK, Store

from .lab import HOSTS, Benchmark, Lab

pytestmark = pytest.mark.many_hosts

RUNS = pytest.mark.parametrize("runs", [1, pytest.param(5, marks=pytest.mark.verify)])
SECONDS = {
    "bootstrap": "bootstrap_seconds",
    "crash": "crash_seconds",
    "loss-in": "removal_seconds",
    "loss-out": "removal_seconds",
}


def values(benchmark: Benchmark, experiment: str, name: str) -> list[float]:
    with Store(benchmark.db) as store:
        runs = [run for run in load(store) if run.experiment == experiment]
    assert runs
    assert all(run.outcome == OK for run in runs)
    return [VALUES[experiment](run)[name] for run in runs]


def rows(benchmark: Benchmark, query: str) -> list[tuple]:
    with Store(benchmark.db) as store:
        return store.rows(query)


def assert_agreement(one: Benchmark, many: Benchmark, experiment: str) -> None:
    """The medians differ by no more than the two spreads (the largest minus the smallest value) together."""
    both = [values(benchmark, experiment, SECONDS[experiment]) for benchmark in (one, many)]
    if len(both[0]) > 1:  # one run has no spread
        difference = abs(statistics.median(both[0]) - statistics.median(both[1]))
        assert difference <= sum(max(found) - min(found) for found in both), both


@RUNS
def test_bootstrap_and_crash_agree_with_one_machine(lab: Lab, tmp_path: Path, runs: int) -> None:
    arguments = f"bootstrap crash --nodes 12 --runs {runs} --settle 1"
    one = lab.start(arguments, tmp_path / "one", None)
    one.finish()
    many = lab.start(arguments, tmp_path / "many", lab.inventory())
    many.finish()
    placed = Counter(rows(many, "select run, host from processes"))
    assert placed == {(run, server.name): 2 for run in range(1, 2 * runs + 1) for server in lab.servers}
    addresses = {server.name: server.host.address for server in lab.servers}
    for host, name in rows(many, "select host, name from processes"):
        assert name.startswith(f"{addresses[host]}:")
    logs = list(many.directory.glob("bench-logs/*/*.log"))
    assert len(logs) == 2 * runs * 12
    assert all('"size": 12' in log.read_text() for log in logs)
    subprocess.run([sys.executable, "-m", "rapid", "bench", "report"], cwd=many.directory, check=True)
    assert "6 hosts" in (many.directory / "bench-report/summary.md").read_text()
    for experiment in ("bootstrap", "crash"):
        assert_agreement(one, many, experiment)


@RUNS
def test_loss_agrees_with_one_machine(lab: Lab, tmp_path: Path, runs: int) -> None:
    # these runs mostly wait, so they overlap; a fault that reached the other benchmark's members would show
    pairs = {
        experiment: [
            lab.start(
                f"{experiment} --nodes 8 --runs {runs} --settle 1 --fault 20",
                tmp_path / f"{experiment}-{n}",
                hosts,
            )
            for n, hosts in enumerate((None, lab.inventory()))
        ]
        for experiment in ("loss-in", "loss-out")
    }
    for experiment, (one, many) in pairs.items():
        one.finish()
        many.finish()
        assert set(values(many, experiment, "is_exact")) == {1}
        assert_agreement(one, many, experiment)


def test_delay_and_wrong_clocks_are_measured_and_corrected(lab: Lab, tmp_path: Path) -> None:
    delay, offsets = 0.025, {"host2": 3600, "host5": -90}
    changes = {each.name: each.skew_clock(offsets[each.name]) for each in lab.servers if each.name in offsets}
    with lab.delayed(delay):
        many = lab.start("bootstrap crash --nodes 12 --runs 1 --settle 1", tmp_path, lab.inventory(**changes))
        many.finish()
    clocks = rows(many, 'select name, "offset", error from hosts')
    assert len(clocks) == 2 * HOSTS
    for name, offset, error in clocks:
        assert abs(offset - offsets.get(name, 0)) <= error
        assert delay <= error < 1
    # a join takes at least two round trips, and an uncorrected clock would add or subtract minutes
    for experiment in ("bootstrap", "crash"):
        (seconds,) = values(many, experiment, SECONDS[experiment])
        assert 4 * delay < seconds < 60
    views = (
        "select at - begun, ended - at from views"
        " join processes on process = processes.id join runs on run = runs.id"
    )
    assert all(min(margins) > 0 for margins in rows(many, views))


def test_a_local_host_and_a_plain_user_run_the_other_experiments(lab: Lab, tmp_path: Path) -> None:
    inventory = lab.inventory(2, host2={"ansible_user": "guest"}, here={"ansible_connection": "local"})
    arguments = (
        "bootstrap-cold freeze idle churn loss-in --nodes 4 --runs 1 --settle 0.2 --window 1 --restarts 2"
    )
    many = lab.start(f"{arguments} --peers rapid", tmp_path, inventory)
    assert "missing: no network to break: host host2: dropping packets needs root" in many.finish()
    assert rows(many, "select count(*) from runs where outcome = 'ok'") == [(4,)]
    assert set(rows(many, "select name, address from hosts where name = 'here'")) == {
        ("here", lab.controller.address)
    }
    assert values(many, "idle", "idle_bytes")[0] > 0
    assert values(many, "idle", "rss_mb")[0] > 10
