"""The figures that are calculated from the runs."""

from pathlib import Path

import pytest

from rapid._tools.bench.experiments import EXPERIMENTS, SEQUENCES
from rapid._tools.bench.plots import OVER_SIZES, TIMES_OF
from rapid._tools.bench.results import (
    TIMES,
    VALUES,
    bootstrap,
    bootstrap_times,
    churn,
    crash,
    crash_times,
    idle,
)
from rapid._tools.bench.runs import Process, load
from rapid._tools.bench.store import FAILED, OK, Plan, Store
from rapid._tools.bench.store import Process as Stored

from .fakes import ORIGIN, bootstrap_of_three, cold_bootstrap_of_three, moment, only, process


def test_every_experiment_has_its_numbers_and_figures() -> None:
    assert set(VALUES) == set(OVER_SIZES) == set(EXPERIMENTS) - set(SEQUENCES)
    assert set(TIMES) == set(TIMES_OF)


@pytest.mark.parametrize(
    ("after", "expected"),
    [(0.0, 2.0), (2.0, 0.0), (3.0, 0.0), (4.5, 1.5), (7.0, 0.0)],
    ids=["from the start", "just then", "it has it", "it lost it", "it is the last"],
)
def test_a_process_reaches_a_size_at_its_first_lasting_view_of_it(after: float, expected: float) -> None:
    views = [(1.0, 1), (2.0, 5), (4.0, 4), (6.0, 5)]
    assert Process("a", "joiner", None, views).reached(5, after) == expected


def test_a_size_that_was_never_seen_has_no_time() -> None:
    assert Process("a", "joiner", None, [(1.0, 5), (2.0, 4)]).reached(5, 3.0) is None
    assert Process("a", "joiner", None, []).reached(5, 3.0) is None


def test_the_figures_of_a_bootstrap_follow_from_its_run(tmp_path: Path) -> None:
    with Store(tmp_path / "db") as store:
        bootstrap_of_three(store, store.session(ORIGIN))
    run = only(tmp_path / "db")
    assert bootstrap_times(run) == [1.0, 2.0, 2.5]
    assert bootstrap(run) == {
        "bootstrap_seconds": 2.5,
        "bootstrap_sizes": 3,
        "cpu_seconds": 2.0,
        "start_cpu_ms": 1000.0,
        "cpu_with_starts": 5.0,
        "kilobytes": 5.0,
        "packets": 10,
        # 5 s of the machine, less 1 s to read it and 2 s of the members, of 2 cores for 3 s
        "others_cpu": pytest.approx(100 * 2 / 6),
        "rss_mb": 10.0,
        "pss_mb": 10.0,
    }


def test_seeds_that_found_a_cluster_together_do_not_count_a_size_of_one(tmp_path: Path) -> None:
    with Store(tmp_path / "db") as store:
        bootstrap_of_three(store, store.session(ORIGIN))
    run = only(tmp_path / "db")
    for member in run.members():
        member.views[:] = [(at, size) for at, size in member.views if size == 3]
    assert bootstrap(run)["bootstrap_sizes"] == 1


def test_a_cold_bootstrap_counts_from_the_start_of_the_processes(tmp_path: Path) -> None:
    with Store(tmp_path / "db") as store:
        cold_bootstrap_of_three(store, store.session(ORIGIN))
    run = only(tmp_path / "db")
    assert bootstrap_times(run) == [6.0, 7.0, 7.5]
    assert bootstrap(run) == {
        "bootstrap_seconds": 7.5,
        "bootstrap_sizes": 2,
        # all that they have ever used
        "cpu_seconds": 5.0,
        "kilobytes": 5.0,
        "packets": 10,
        "others_cpu": pytest.approx(100 * 1 / 16),
        "rss_mb": 10.0,
        "pss_mb": 10.0,
    }


def test_a_process_started_after_the_limit_counts_as_never_complete(tmp_path: Path) -> None:
    with Store(tmp_path / "db") as store:
        run = store.begin(store.session(ORIGIN), Plan("bootstrap-cold", "rapid", "1", 3, 1))
        moments = [moment("started", 10.0, {}), moment("failed", 12.0, {0: 1.0})]
        store.end(run, FAILED, "late", [process(0, (11.0, 3))], moments)
        other = store.begin(store.session(ORIGIN), Plan("bootstrap-cold", "rapid", "1", 3, 2))
        store.end(other, FAILED, "its server did not start")
        late, without = load(store)
    assert bootstrap_times(late) == [1.0, None, None]
    assert bootstrap_times(without) == [None, None, None]
    assert "bootstrap_seconds" not in bootstrap(late)


def test_a_process_that_never_started_counts_as_never_complete(tmp_path: Path) -> None:
    with Store(tmp_path / "db") as store:
        run = store.begin(store.session(ORIGIN), Plan("bootstrap", "rapid", "1", 4, 1))
        moments = [moment("released", 10.0, {})]
        store.end(run, FAILED, "late", [process(0, (9.0, 1), (11.0, 4)), process(1)], moments)
    found = only(tmp_path / "db")
    assert bootstrap_times(found) == [1.0, None, None, None]
    assert "bootstrap_seconds" not in bootstrap(found)


def test_the_figures_of_a_crash_follow_from_its_run(tmp_path: Path) -> None:
    with Store(tmp_path / "db") as store:
        run = store.begin(store.session(ORIGIN), Plan("crash", "rapid", "1", 4, 1))
        processes = [
            process(0, (1.0, 4), (12.0, 3)),
            process(1, (1.0, 4), (11.0, 3), (12.0, 2), (13.0, 3)),
            process(2, (1.0, 4), (14.0, 3)),
            process(3, (1.0, 4), killed=10.0),
        ]
        moments = [moment("killed", 10.0, {0: 1.0, 3: 9.0}), moment("agreed", 15.0, {0: 3.0})]
        store.end(run, OK, None, processes, moments)
    found = only(tmp_path / "db")
    assert crash_times(found) == [2.0, 1.0, 4.0]
    values = crash(found)
    assert values["crash_seconds"] == 4.0
    assert values["crash_views"] == 3
    assert values["crash_sizes"] == 2
    assert values["cpu_seconds"] == 2.0


def test_idle_figures_are_per_member_and_second_and_share_a_servers_use(tmp_path: Path) -> None:
    with Store(tmp_path / "db") as store:
        run = store.begin(store.session(ORIGIN), Plan("idle", "rapid", "1", 2, 1))
        server = Stored("server", "server", 0.0, None, 7, ())
        processes = [server, process(0, (1.0, 2)), process(1, (12.0, 2))]
        moments = [
            moment("idle", 10.0, {7: 1.0, 0: 1.0, 1: 1.0}, bytes=1000, packets=100),
            moment("settled", 20.0, {7: 3.0, 0: 2.0, 1: 2.0}, bytes=5000, packets=200),
        ]
        store.end(run, OK, None, processes, moments)
    values = idle(only(tmp_path / "db"))
    assert values["idle_cpu"] == pytest.approx(20.0)
    assert values["idle_bytes"] == 200
    assert values["idle_packets"] == 5
    assert values["pss_mb"] == 15
    assert values["idle_views"] == 1


def test_churn_counts_a_restarted_process_from_its_start(tmp_path: Path) -> None:
    with Store(tmp_path / "db") as store:
        run = store.begin(store.session(ORIGIN), Plan("churn", "rapid", "1", 2, 1))
        processes = [
            process(0, (1.0, 2), (11.0, 1), (13.0, 2), (16.0, 1), (18.0, 2)),
            process(1, killed=10.0),
            process(2, killed=15.0),
            process(3),
        ]
        moments = [
            moment("restart", 10.0, {0: 1.0, 1: 5.0}),
            moment("restart", 15.0, {0: 1.5, 2: 0.5}),
            moment("restarted", 20.0, {0: 2.0, 3: 0.25}),
            moment("settled", 21.0, {}),
        ]
        store.end(run, OK, None, processes, moments)
    values = churn(only(tmp_path / "db"))
    assert values["restart_seconds"] == 5.0
    assert values["restart_views"] == 2
    assert values["least_size"] == 1
    assert values["cpu_seconds"] == 1.75
