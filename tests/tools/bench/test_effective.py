"""Conditions are the values in effect, however they were given, and every output names those that differ."""

import json
import os
import re
import subprocess
from dataclasses import asdict, replace

import pytest

from rapid import Settings
from rapid._tools.bench import comparison, export, report
from rapid._tools.bench.overview import format_results
from rapid._tools.bench.plots import plots
from rapid._tools.bench.runner import load_results
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import FAILED, INTERRUPTED, Plan, Store
from rapid._tools.bench.sweep import Variant
from rapid.cli import main

from .fakes import ORIGIN, RUN, SETTLE, environment, timed_bootstrap
from .test_export import HERE, read
from .test_phases import store_lifecycle
from .test_sweep import plans, run

NOW = replace(ORIGIN, sources="1111", settings=json.dumps(asdict(Settings.lan())))
PLAN = Plan("bootstrap", "rapid", "1", 3, 1, SETTLE)


def group(store):
    return sections(load(store), compare_commits=False)


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        ((None, {}), (120.0, {}), True),
        ((120.0, {"k": 10, "h": 9}), (None, {}), True),
        ((None, {}), (None, {"probe_interval": 1.0}), True),
        ((None, {"h": 8}), (None, {"k": 10, "h": 8}), True),
        ((None, {}), (60.0, {}), False),
        # without --vary, the harness derives it from the limit
        ((None, {}), (None, {"join_timeout": Settings.lan().join_timeout}), False),
    ],
)
def test_equal_values_are_resumed_and_pooled(first, second, is_same, store):
    timed_bootstrap(store, store.session(replace(NOW, step_limit=first[0])), 1.0, **first[1])
    origin, changes = replace(NOW, step_limit=second[0]), second[1]
    plan = replace(PLAN, variant=str(Variant(changes)), changes=tuple(changes.items()))
    assert len(load_results([plan], origin, store, 0, resume=True)) == is_same
    timed_bootstrap(store, store.session(origin), 2.0, **changes)
    assert [len(cell.runs) for one in group(store) for cell in one.cells] == ([2] if is_same else [1, 1])


@pytest.mark.parametrize(("limit", "resumed"), [(1200.0, 1), (120.0, 0)])
def test_the_default_limit_follows_the_slowed_timers(limit, resumed, store):
    plan = replace(PLAN, options=(*SETTLE, ("members_per_process", 1), ("slow", 10.0)))
    store.end(store.begin(store.session(NOW), plan), FAILED, "late")
    assert len(load_results([plan], replace(NOW, step_limit=limit), store, 0, resume=True)) == resumed
    assert export.list_rows(load(store))[0]["limit"] == 1200


def test_an_earlier_format_has_no_known_limit(tmp_path):
    assert {row["limit"] for row in read(HERE / "results-4.sqlite", tmp_path)} == {None}


def test_two_commits_match_by_their_values(store):
    timed_bootstrap(store, store.session(NOW), 1.0, k=10)
    timed_bootstrap(store, store.session(replace(NOW, code="bbbb")), 1.0)
    assert len(comparison.match_series(*comparison.two_commits(list(load(store)), None))) == 1


@pytest.mark.slow
def test_plots_and_rows_name_the_conditions_in_which_they_differ(store):
    for limit in (30.0, 60.0):
        session = store.session(replace(NOW, step_limit=limit))
        for k in (5, 15):
            timed_bootstrap(store, session, 1.0, k=k)
    for section, text in zip(group(store), ("limit 30", "limit 60"), strict=True):
        assert [text in plot.svg and "settle" not in plot.svg for plot in plots(section)] == [True] * 2
        assert all(text in row[1] for row in comparison.comparison(comparison.pair_series(section)))


@pytest.mark.parametrize(
    ("experiment", "phases"),
    [("bootstrap-crash", 2), ("lifecycle", 2), ("lifecycle-long", 3)],
)
def test_the_phases_of_a_shared_cluster_are_simulated(experiment, phases, store):
    real, *simulated = plans(experiment, simulated=[5], options={"settle": 0, "restarts": 1})
    store.end(store.begin(store.session(ORIGIN), real), FAILED, "late")
    run(store, simulated)
    both = [one for one in group(store) if [len(cell.successful) for cell in one.cells] == [1, 0]]
    assert [one.conditions.experiment for one in both] == ["bootstrap", "crash", "freeze"][:phases]


def test_each_phase_has_its_own_outcome(store):
    store_lifecycle(store, fails_after=9)
    timed_bootstrap(store, store.session(ORIGIN), 1.0)
    shared, alone = export.list_rows(load(store))
    outcomes = [shared[f"{name}outcome"] for name in ("", "bootstrap_", "freeze_", "churn_")]
    assert outcomes == ["failed", "ok", "failed", "not reached"]
    assert (alone["bootstrap_outcome"], alone["bootstrap_disturbed"]) == ("ok", False)
    table = format_results(group(store))
    assert re.search(r"churn .* 1 not reached", table)
    assert "missing" not in table


def test_a_problem_counts_only_its_own_runs(store):
    session = store.session(NOW)
    store.end(store.begin(session, PLAN), INTERRUPTED, repr(KeyboardInterrupt()))
    timed_bootstrap(store, session, 1.0)
    (line,) = report.problems(*group(store))
    assert line.startswith("rapid 1, N = 3, 1 interrupted: ")
    assert "KeyboardInterrupt" not in line


def test_the_export_does_not_guess_a_format(tmp_path, capsys):
    command = ["bench", "export", str(HERE / "results-5.sqlite"), "--out", str(out := tmp_path / "x.xlsx")]
    assert (main(command), out.exists()) == (2, False)
    assert "x.xlsx" in capsys.readouterr().err
    assert (main([*command, "--format", "csv"]), out.exists()) == (0, True)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("has_stderr", [True, False])
def test_the_runs_go_on_without_a_reader_and_warn_of_surprises(has_stderr, tmp_path):
    options = "idle --nodes 3 --members-per-process 2 --runs 1 --settle 0 --window 0.1 --simulated 5"
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer) as closed:
        done = subprocess.run(
            [*RUN, *options.split(), "--vary", "k=5,10"],
            cwd=tmp_path,
            env=environment(),
            stdout=closed,
            stderr=subprocess.PIPE if has_stderr else closed,
            text=True,
        )
    with Store(tmp_path / "bench.sqlite") as store:
        assert (done.returncode, [one.outcome for one in load(store)]) == (0, ["ok", "ok"]), done.stderr
    if has_stderr:
        assert "standard output" in done.stderr
        assert re.search("--simulated .*idle", done.stderr)


@pytest.mark.first_case
@pytest.mark.parametrize(("given", "warns"), [([], True), (["--settle", "5"], False)])
def test_a_pause_that_one_variant_lengthens_for_all_is_named(given, warns, tmp_path):
    # a directory is no file of results, so the command ends before its first run
    options = ["--nodes", "3", "--vary", "probe_interval=1s,2s", "--db", str(tmp_path), *given]
    done = subprocess.run([*RUN, "bootstrap", *options], env=environment(), capture_output=True, text=True)
    assert (done.returncode, "--settle" in done.stderr) == (2, warns), done.stderr
