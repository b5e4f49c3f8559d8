"""``--vary`` and ``--spread``: which runs they plan, and what the members then run."""

import json
import subprocess
from dataclasses import replace

import pytest

from rapid._tools.bench import sweep
from rapid._tools.bench.beside_paper import list_exhibits
from rapid._tools.bench.layout import Layout
from rapid._tools.bench.matrix import Matrix
from rapid._tools.bench.peers import Peer, named
from rapid._tools.bench.plots import plots
from rapid._tools.bench.results import compute_values
from rapid._tools.bench.runner import run_plans
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import OK, SPOILED, Store
from rapid._tools.bench.testbed import LocalTestbed
from rapid.cli import main

from .fakes import ORIGIN, RUN, environment, timed_bootstrap


def variants(*axes):
    return sweep.combine(list(map(sweep.parse_axis, axes)))


def plans(experiment="bootstrap", peers=("rapid",), sizes=(9,), simulated=(), runs=1, options=None, **more):
    given = {"fraction": 0.1} | (options or {})
    return list(Matrix([experiment], list(map(named, peers)), sizes, simulated, runs, given, **more).plans())


def run(store, planned):
    run_plans(planned, None, LocalTestbed(ORIGIN, {}), store, store.session(ORIGIN))
    return list(load(store))


@pytest.mark.parametrize(
    ("axes", "labels"),
    [
        ([], [""]),
        (["K=5,10,15,10"], ["k=5 h=4 l=2", "k=10 h=9 l=3", "k=15 h=13 l=5"]),
        (["l=1,2", "h=7,8"], ["h=7 l=1", "h=8 l=1", "h=7 l=2", "h=8 l=2"]),
        (["k/h=20/2,1/1"], ["k=20 h=2 l=2", "k=1 h=1 l=1"]),
        (["probe-timeout=500ms,0.5,0.50000001"], ["probe_timeout=0.5", "probe_timeout=0.50000001"]),
    ],
)
def test_each_combination_has_one_label(axes, labels):
    assert list(map(str, variants(*axes))) == labels


@pytest.mark.parametrize(
    ("arguments", "named_in_error"),
    [
        ("--vary k=5,6,10 --vary h=9", ["k=5 h=9", "k=6 h=9"]),
        ("--vary batch_max_delay=10 --slow 1000", ["batch_max_delay=10", "1000x"]),
        ("--vary k=5 --vary k/h=6/5", ["k is varied twice"]),
        ("--vary k=5 --peers memberlist", ["--vary"]),
        ("--vary probe_timout=1", ["probe_timeout"]),
        ("--vary k/h=5", ["k/h"]),
        pytest.param(
            " ".join(f"--vary {name}={','.join(map(str, range(1, 1001)))}" for name in "khl"),
            ["1,000,000,000", "at most 10,000"],
            id="too many variants",
        ),
        ("--runs 1000000000", ["--runs 1000000000", "at most 1,000,000"]),
        ("--runs 300000 --vary k=5,6 --simulated 9", ["1,200,000 runs", "at most 1,000,000"]),
        ("--vary k=5.5", ["5.5"]),
        ("--set k=5", ["--vary k=5"]),
        ("--spread 3", ["--spread", "crash"]),
        ("--spread inf", ["--spread"]),
        ("--against HEAD --simulated 30", ["--against"]),
        ("--against HEAD --inventory hosts.yml", ["--against"]),
    ],
)
def test_a_mistake_is_named_before_anything_runs(arguments, named_in_error, tmp_path, capsys):
    try:
        status = main(
            ["bench", "run", "crash", "--nodes", "3", *arguments.split(), f"--db={tmp_path / 'db'}"]
        )
    except SystemExit as end:
        status = end.code
    error = capsys.readouterr().err.rpartition("error:")[2]
    assert status == 2
    assert all(part in error for part in named_in_error), error
    assert not (tmp_path / "db").exists()


@pytest.mark.parametrize(
    ("text", "values", "warns"),
    [
        ("gossip_interval=0.05,200ms", [0.05, 0.2], True),
        ("probe_interval=1,500ms", [1, 0.5], True),
        ("lease=2,5m", [2, 300], True),
        ("join_timeout=10,10m", [10, 600], True),
        ("join_timeout=10,1h", [10, 3600], True),
        ("gossip_interval=10ms,1", [0.01, 1], True),
        ("probe_timeout=50ms,5", [0.05, 5], True),
        ("busy_timeout=0,5,5m", [0, 5, 300], True),
        ("lease=500ms,1,60", [0.5, 1, 60], True),
        ("gossip_interval=50,200ms", [50, 0.2], True),
        ("busy_timeout=0,5", [0, 5], False),
        ("view_history=1,024", [1, 24], False),
        ("gossip_interval=0,200ms", [0, 0.2], False),
        ("gossip_interval=50s,200ms", [50, 0.2], False),
        ("join_timeout=inf,2m", [float("inf"), 120], False),
        ("lease=1,5s", [1, 5], False),
        ("lease=08,09,10", [8, 9, 10], False),
        ("view_history=64,128", [64, 128], False),
    ],
)
def test_values_have_their_literal_meaning(text, values, warns):
    warnings = []
    assert [value for one in sweep.parse_axis(text, warnings.append) for value in one.values()] == values
    assert bool(warnings) is warns


def test_series_take_turns_and_other_libraries_run_once():
    planned = plans(peers=["rapid", "memberlist"], runs=2, variants=variants("h=7,8"))
    first = [("rapid", "h=7"), ("rapid", "h=8"), ("memberlist", "")]
    assert [(plan.system, plan.variant) for plan in planned] == [*first, *reversed(first)]


@pytest.mark.parametrize(
    ("given", "axes", "expected"),
    [
        ({}, [], (50, 600)),
        ({"settle": 3, "window": 4}, [], (3, 4)),
        ({}, ["probe_interval=1,2"], (100, 1200)),
    ],
)
def test_pauses_follow_the_timers_unless_they_are_given(given, axes, expected):
    for plan in plans("lifecycle", options=given, layouts={9: Layout(1, 10)}, variants=variants(*axes)):
        assert (dict(plan.options)["settle"], dict(plan.options)["window"]) == expected


def test_the_simulator_and_the_model_run_each_variant(store):
    options = {"layouts": {9: Layout(9, 2)}, "predicts": True, "variants": variants("detector_failures=2,8")}
    planned = plans("freeze", simulated=[9], **options)
    runs = run(store, [plan for plan in planned if plan.system != "rapid"])
    assert [one.system for one in runs] == 2 * ["rapid-simulated"] + 2 * ["rapid-model"]
    for quick, slow in (runs[:2], runs[2:]):
        assert compute_values(slow)["crash_seconds"] > compute_values(quick)["crash_seconds"] + 4
        assert json.loads(slow.settings)["detector_failures"] == 8


@pytest.mark.slow
def test_each_variant_is_a_series_in_every_plot(store):
    session = store.session(ORIGIN)
    for k in (5, 15):
        timed_bootstrap(store, session, 1.0, k=k)
    timed_bootstrap(store, session, None, k=15)
    (section,) = sections(load(store), compare_commits=False)
    distribution, sizes = plots(section)
    assert all("k=5" in plot.svg and "k=15" in plot.svg for plot in (distribution, sizes))
    assert all("k=15 (1 failed)" in plot.svg for plot in (distribution, sizes))


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    "layout", ["--peers rapid,rapid-embedded", "--members-per-process 2 --slow 2 --measure-only"]
)
def test_members_run_the_variant_whatever_the_operators_variables(layout, tmp_path):
    options = f"bootstrap --nodes 3 --runs 1 --set 0 --vary k/lease=5/3s {layout}"
    variables = {"RAPID_SETTINGS": "h=1,probe_retry=9", "rapid_config": "absent.toml", "RAPID_LOG_LEVEL": "x"}
    done = subprocess.run(
        [*RUN, *options.split()], cwd=tmp_path, env=environment() | variables, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert all(name in done.stderr for name in variables)
    with Store(tmp_path / "bench.sqlite") as store:
        runs = list(load(store))
    assert runs
    for one in runs:
        settings, slow = json.loads(one.settings), one.layout.slow
        assert [settings[name] for name in ("k", "h", "lease", "probe_retry")] == [5, 4, 3 * slow, 0.1 * slow]
        assert one.sources == one.origin.sources


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_members_that_ignore_the_variant_spoil_the_run(store, monkeypatch):
    command = Peer.group_command
    monkeypatch.setattr(
        Peer, "group_command", lambda *given: [one for one in command(*given) if "h=7" not in one]
    )
    (spoiled,) = run(
        store, plans(sizes=[3], options={"settle": 0}, layouts={3: Layout(2)}, variants=variants("h=7"))
    )
    assert (spoiled.outcome, json.loads(spoiled.settings)["h"]) == (SPOILED, 9)
    assert "h=9" in spoiled.problem


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("experiment", "layout"),
    [("bootstrap", Layout()), ("bootstrap", Layout(3)), ("bootstrap-cold", Layout())],
)
def test_spread_joiners_begin_at_their_own_times(experiment, layout, store):
    # run 1 draws 0.13, 0.85 and 0.76 of the spread
    (spread,) = run(
        store, plans(experiment, sizes=[4], options={"settle": 0, "spread": 4}, layouts={4: layout})
    )
    assert spread.outcome == OK
    joined = sorted(member.views[0][0] - spread.moments[0].at for member in spread.members()[1:])
    assert all(at > delay for at, delay in zip(joined, (0.5, 3.0, 3.3), strict=True))


@pytest.mark.slow
def test_the_comparison_with_the_paper_shows_the_spread_run_too(store, monkeypatch):
    monkeypatch.setattr("rapid._tools.bench.beside_paper._SMALLEST", 30)
    options = {"sizes": [30], "layouts": {30: Layout(30)}, "predicts": True}
    planned = [
        *plans(options={"settle": 0}, **options),
        *plans(options={"settle": 0, "spread": 5}, **options),
    ]
    predicted = run(store, [plan for plan in planned if plan.system != "rapid"])
    # the predictions stand in for real runs
    measured = [replace(one, system="rapid") for one in predicted]
    *_, sizes = list_exhibits([*measured, *predicted])
    at_once, spread = sizes.table[1:]
    assert "spread over 5 s" in spread[0]
    assert int(spread[-3]) == int(spread[-2]) > int(at_once[-3]) == int(at_once[-2])
