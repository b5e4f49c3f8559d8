"""Several experiments on one cluster are reported like separate runs."""

from rapid._tools.bench.phases import split_sequences
from rapid._tools.bench.results import VALUES
from rapid._tools.bench.runs import load
from rapid._tools.bench.store import FAILED, MISSING, OK, Plan, Process, Store

from .fakes import ORIGIN, SETTLE, moment, process


def store_lifecycle(store, system="rapid-embedded", *, cpu=1.0, fails_after=None):
    """Five members form at 12, one is killed at 30 and one frozen at 40, and one restarts at 50."""
    views = [(12.0, 5), (31.0, 4), (44.0, 3), (50.5, 2), (52.0, 3)]
    processes = [
        process(0, (9.0, 1), *views),
        process(1, *views[:3], killed=50.0),
        process(2, *views),
        process(3, *views[:2], killed=40.0),
        process(4, *views[:1], killed=30.0),
        Process("127.0.0.1:7401", "restarted", 51.0, None, 5, (views[-1],)),
    ]
    five, four, three, again = range(5), range(4), range(3), (0, 2, 5)
    moments = [
        moment(name, at, dict.fromkeys(alive, cpu * at / 100))
        for name, at, alive in [
            *[("released", 10, five), ("formed", 13, five), ("settled", 14, five)],
            *[("idle", 15, five), ("settled", 25, five)],
            *[("killed", 30, five), ("agreed", 32, four), ("settled", 33, four)],
            *[("killed", 40, four), ("agreed", 45, three), ("settled", 46, three)],
            *[("restart", 50, three), ("restarted", 53, again), ("settled", 54, again)],
        ]
    ]
    run = store.begin(store.session(ORIGIN), Plan("lifecycle-long", system, "1", 5, 1, SETTLE))
    if fails_after is None:
        store.end(run, OK, None, processes, moments)
    else:
        store.end(run, FAILED, "timed out", processes[:5], moments[:fails_after])


def test_each_phase_has_only_its_own_members_views_and_costs(tmp_path):
    with Store(tmp_path / "db") as store:
        store_lifecycle(store)
        phases = {run.experiment: run for run in split_sequences(load(store))}
    assert {name: run.nodes for name, run in phases.items()} == {
        "bootstrap": 5, "idle": 5, "crash": 5, "freeze": 4, "churn": 3,
    }  # fmt: skip
    values = {name: VALUES[name](run) for name, run in phases.items()}
    assert values["bootstrap"]["bootstrap_seconds"] == 2
    assert values["bootstrap"]["bootstrap_sizes"] == 2
    assert round(values["bootstrap"]["start_cpu_ms"]) == 100
    assert round(values["idle"]["idle_cpu"], 6) == 1
    assert values["crash"]["crash_seconds"] == 1
    assert values["crash"]["crash_views"] == 1
    assert values["freeze"]["crash_seconds"] == 4
    assert values["churn"]["restart_seconds"] == 3
    assert values["churn"]["restart_views"] == 2


def test_a_failure_spoils_only_its_phase(tmp_path):
    with Store(tmp_path / "db") as store:
        store_lifecycle(store, fails_after=9)
        found = [(run.outcome, run.problem) for run in split_sequences(load(store))]
    assert found == [*[(OK, None)] * 3, (FAILED, "timed out"), (MISSING, "the cluster failed in freeze")]
