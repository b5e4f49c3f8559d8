"""Runs that differ are never pooled, and no summary hides a failed, disturbed or simulated run."""

import json
import os
import shutil
import subprocess
import time
from dataclasses import replace

import pytest

from rapid import Settings
from rapid._tools.agent.reports import as_listening
from rapid._tools.bench import calibration, checkout, report
from rapid._tools.bench.embedded.settings import describe_member
from rapid._tools.bench.environment import find_tuning
from rapid._tools.bench.overview import format_results
from rapid._tools.bench.runner import load_results
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import Plan
from rapid._tools.bench.summary import summary
from rapid._tools.bench.virtual import CAVEATS, SIMULATED
from rapid.errors import RapidError

from .fakes import ORIGIN, RUN, SETTLE, environment, reported, timed_bootstrap

HERE = replace(ORIGIN, sources="1111")
PLAN = Plan("bootstrap", "rapid", "1", 3, 1, SETTLE)


def read(store):
    return sections(load(store), compare_commits=False)


def cells(store):
    return [cell for section in read(store) for cell in section.cells]


@pytest.mark.parametrize(
    ("origin", "run"),
    [
        ({"libraries": '{"grpcio": "2"}'}, {}),
        ({"environment": '{"PYTHONMALLOC": "debug"}'}, {}),
        ({"step_limit": 3.0}, {}),
        ({"side": "after", "other_code": "bbbb"}, {}),
        ({"sources": "2222"}, {"reported": reported("2222")}),
        ({}, {"reported": reported("1111+edited")}),
        ({"sources": ""}, {"reported": None}),
        ({}, {"k": 5}),
    ],
)
def test_a_run_under_other_conditions_is_neither_pooled_nor_resumed(origin, run, store):
    def resumed():
        return len(load_results([PLAN], HERE, store, 0, resume=True))

    timed_bootstrap(store, store.session(replace(HERE, **origin)), 1.0, **{"reported": reported(), **run})
    assert resumed() == 0
    timed_bootstrap(store, store.session(HERE), 2.0, reported=reported())
    assert resumed() == 1
    assert [cell.column("bootstrap_seconds") for cell in cells(store)] == [[1.0], [2.0]]
    assert (
        len({(row[1], label) for row in summary(read(store))[1] for label in (row[4], row[6]) if label}) == 2
    )


def test_other_reported_settings_are_named_and_an_early_failure_stays_with_its_series(store):
    session = store.session(HERE)
    for seconds, settings in ((None, None), (1.0, reported()), (2.0, reported(k=4)), (None, None)):
        timed_bootstrap(store, session, seconds, reported=settings)
    assert [(cell.name, cell.outcome) for cell in cells(store)] == [
        ("rapid [k=10]", "1, 1 failed"),
        ("rapid [k=4]", "1, 1 failed"),
    ]


def test_a_variant_does_not_calibrate_the_model(store):
    timed_bootstrap(store, store.session(HERE), 1.0, k=5)
    with pytest.raises(RapidError):
        calibration.measured(load(store))


@pytest.mark.parametrize("limit", [None, 0.5])
def test_a_system_with_failed_runs_is_not_the_best(limit, store):
    session = store.session(HERE)
    timed_bootstrap(store, session, 1.0)
    timed_bootstrap(store, session, 2.0, system="kinship")
    session = store.session(replace(HERE, step_limit=limit))
    for system in ("rapid", "rapid", "rapid", "casty"):
        timed_bootstrap(store, session, None, system=system)
    _, rows = summary(read(store))
    assert rows[0][4] == "kinship 1"
    assert rows[0][6].startswith("rapid 1 (3 of 4 failed")
    assert "casty 1: 1 of 1 failed" in rows[-1][-1]


@pytest.mark.parametrize(
    ("others", "used", "note"),
    [([0, 8, 8], [1], "2 disturbed, left out"), ([8, 8, 8], [1, 2, 3], "all disturbed")],
)
def test_disturbed_runs_show_everywhere_and_count_only_without_others(others, used, note, store):
    session = store.session(HERE)
    for seconds, load_ in enumerate(others, 1):
        timed_bootstrap(store, session, seconds, others=load_)
    (section,) = found = read(store)
    assert section.cells[0].column("bootstrap_seconds") == used
    assert all(note in str(text) for text in (format_results(found), summary(found), report.table(section)))


def test_a_simulated_time_says_what_it_leaves_out(store):
    timed_bootstrap(store, store.session(HERE), 1.0, system=SIMULATED)
    assert CAVEATS[SIMULATED] in format_results(read(store))
    assert CAVEATS[SIMULATED] in "".join(report._markdown(store, read(store)))


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_a_resumed_failure_stays_in_the_exit_status(tmp_path):
    options = "bootstrap --nodes 3 --members-per-process 2 --measure-only --runs 1 --limit 0.001 --resume"
    command = [*RUN, *options.split()]
    for expected in ("1 failed in", "1 already stored"):
        done = subprocess.run(command, cwd=tmp_path, env=environment(), capture_output=True, text=True)
        assert (done.returncode, expected in done.stdout) == (1, True), done.stdout + done.stderr


@pytest.mark.parametrize("keep_logs", [False, True])
def test_variables_that_tune_the_members_are_recorded(keep_logs, monkeypatch):
    variables = {
        "PYTHONMALLOC": "debug",
        "RAPID_LOG_LEVEL": "info",
        "RAPID_SECRET": "x",
        "grpc_proxy": "a:b@c",
    }
    monkeypatch.setattr(os, "environ", variables)
    assert list(find_tuning(keep_logs=keep_logs)) == ["PYTHONMALLOC", *["RAPID_LOG_LEVEL"] * keep_logs]


def test_a_checkout_that_is_not_the_running_package_is_found(tmp_path, monkeypatch):
    installed, clone = tmp_path / "site", tmp_path / "clone"
    (installed / "rapid").mkdir(parents=True)
    (installed / "rapid" / "__init__.py").write_text("one")
    shutil.copytree(installed, clone)
    (clone / "benchmarks" / "peers").mkdir(parents=True)
    monkeypatch.setattr(checkout, "ROOT", installed)
    monkeypatch.setattr(checkout, "PEER_SOURCES", installed / "benchmarks" / "peers")
    monkeypatch.chdir(clone / "benchmarks")
    assert checkout.find_other_checkout() is None
    (clone / "rapid" / "untracked.py").write_text("two")
    assert checkout.find_other_checkout() == clone
    assert checkout.digest_sources(clone / "rapid", since=time.time() - 600).endswith("+edited")


def test_the_agent_and_the_plain_program_describe_themselves_alike():
    settings = Settings.lan(h=8)
    listening = json.loads(json.dumps(as_listening("a:1", "b", settings)), parse_constant=pytest.fail)
    assert listening.items() >= describe_member(settings).items()
    assert listening["settings"]["h"] == 8
