"""Runs are independent samples: each has its own seed, and its own phase of the probes."""

from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from rapid._tools.bench.experiments import EXPERIMENTS
from rapid._tools.bench.export import list_rows
from rapid._tools.bench.layout import Layout
from rapid._tools.bench.runner import STORED, run_plans
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.testbed import LocalTestbed
from rapid._tools.bench.trial import Trial

from .fakes import ORIGIN
from .test_sweep import plans, run, variants


def simulations(experiment, runs, **more):
    return plans(experiment, sizes=[], simulated=[4], runs=runs, options={"settle": 1}, **more)


def read_cell(runs):
    (section,) = sections(runs, compare_commits=False)
    (cell,) = section.cells
    return cell


def test_a_repeated_command_takes_new_seeds_and_a_resumed_one_only_the_missing_runs(store):
    run(store, simulations("crash", 2))
    run(store, simulations("crash", 2))
    testbed, session = LocalTestbed(ORIGIN, {}), store.session(ORIGIN)
    assert run_plans(simulations("crash", 3), None, testbed, store, session, resume=True)[STORED] == 2
    rows = list_rows(load(store))
    assert [(row["number"], row["seed"]) for row in rows] == [(1, 1), (2, 2), (1, 3), (2, 4), (3, 5)]
    assert len(set(read_cell(load(store)).column("crash_seconds"))) == 5


def test_each_variant_begins_with_the_same_seeds(store):
    assert [one.seed for one in run(store, simulations("crash", 2, variants=variants("h=7,8")))] == [
        1,
        1,
        2,
        2,
    ]


def test_copies_of_a_simulated_run_count_once(store):
    runs = [replace(one, seed=None) for one in run(store, simulations("crash", 2))]
    cell = read_cell(3 * runs)
    assert cell.column("crash_seconds") == read_cell(runs).column("crash_seconds")
    assert cell.outcome == "2, 4 repeated"


@pytest.mark.parametrize("system", ["rapid-simulated", "rapid-model"])
def test_simulated_faults_cover_the_period_of_the_probes(store, system):
    planned = simulations("freeze", 12, variants=variants("probe_interval=2"))
    runs = run(store, [replace(one, system=system) for one in planned])
    assert {int(one.at("killed").at - one.at("formed").at - 1) for one in runs} == {0, 1, 2, 3}


@pytest.mark.parametrize("experiment", ["crash", "freeze", "loss-in", "flipflop-out", "noise-20"])
async def test_real_faults_cover_the_period_of_slowed_probes(experiment):
    options, pauses = {"settle": 0, "fault": 1, "period": 1}, set()
    for plan in plans(experiment, runs=12, options=options, layouts={9: Layout(1, 2)}):
        trial = Trial(Mock(), plan, 1, Mock())
        trial.form, trial.wait = AsyncMock(), AsyncMock()
        trial.choose_victims = trial.strike = trial.drop_everywhere = Mock(side_effect=InterruptedError)
        with pytest.raises(InterruptedError):
            await EXPERIMENTS[experiment].run(trial, dict(plan.options))
        pauses.add(int(sum(call.args[0] for call in trial.wait.call_args_list)))
    assert pauses == {0, 1, 2, 3}
