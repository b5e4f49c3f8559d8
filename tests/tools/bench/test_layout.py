"""Clusters whose members share processes, and whose timers are slowed."""

import json
import os
import shutil
import subprocess
import sys
from dataclasses import fields, replace
from pathlib import Path

import pytest

from rapid import Settings
from rapid._tools.bench import calibration, capacity, experiments, report
from rapid._tools.bench.addresses import free_addresses
from rapid._tools.bench.beside_paper import list_exhibits
from rapid._tools.bench.capacity import CROWDED, Machine
from rapid._tools.bench.comparison import comparison, match_series
from rapid._tools.bench.embedded.settings import slow_settings
from rapid._tools.bench.experiments import EXPERIMENTS, Experiment
from rapid._tools.bench.layout import Layout
from rapid._tools.bench.peers import named
from rapid._tools.bench.phases import split_sequences
from rapid._tools.bench.plots import plots
from rapid._tools.bench.results import compute_values
from rapid._tools.bench.runner import MODELLED, run_plans
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import FAILED, OK, Plan, Store
from rapid._tools.bench.testbed import LocalTestbed
from rapid.cli import main
from rapid.errors import RapidError
from tests.support.waiting import until

from .fakes import ORIGIN, RUN, bootstrap_of_three, environment, missing, moment, only, process

MACHINE = Machine(cores=2, memory=24 * 10**9, available=20 * 10**9, descriptors=20_000)


def plan(nodes, layout=CROWDED, system="rapid", experiment="bootstrap", **options):
    return Plan(experiment, system, "1", nodes, 1, tuple((layout.as_options() | options).items()))


@pytest.mark.parametrize(
    ("nodes", "voters", "victims", "sizes"),
    [
        (120, 0, 0, [1, 50, 50, 19]),
        (120, 5, 10, [1, 1, 1, 1, 1, 50, 50, 5, 10]),
        (120, 0, 55, [1, 50, 14, 50, 5]),
        (3, 5, 1, [1, 1, 1]),
    ],
)
def test_the_seed_a_few_voters_and_the_victims_have_their_own_processes(nodes, voters, victims, sizes):
    assert list(map(len, CROWDED.divide(nodes, voters, victims))) == sizes


@pytest.mark.parametrize(
    ("nodes", "cores", "gigabytes", "is_plain"),
    [
        (200, 1, 8, True),
        (500, 2, 24, True),
        (1000, 2, 64, False),
        (1000, 64, 16, False),
        (1000, 64, 64, True),
    ],
)
def test_a_cluster_that_can_run_as_separate_processes_does(nodes, cores, gigabytes, is_plain):
    machine = replace(MACHINE, cores=cores, memory=gigabytes * 10**9)
    assert capacity.choose_layout(nodes, [named("rapid")], machine) == (Layout() if is_plain else CROWDED)


@pytest.mark.parametrize(
    ("asked", "cause"),
    [(plan(1000, Layout()), "are available"), (plan(1000, Layout(1000)), "ulimit"), (plan(20_000), "ports")],
)
def test_what_cannot_fit_is_refused(asked, cause):
    assert "41 processes" in capacity.require_room(plan(2000), MACHINE)
    with pytest.raises(RapidError, match=cause):
        capacity.require_room(asked, MACHINE)


def test_only_separate_processes_that_overload_the_cores_cause_a_warning():
    plans = [plan(250, Layout()), plan(500, Layout()), plan(500, Layout(), "memberlist"), plan(2000)]
    (warning,) = capacity.list_overloads(plans, MACHINE)
    assert warning.startswith("500 separate processes overload 2 cores")
    assert not capacity.list_overloads(plans, replace(MACHINE, cores=8))


@pytest.mark.parametrize(
    "arguments",
    ["churn --slow 2", "crash --slow 2 --peers pekko", "crash --nodes 20 --kill 10", "crash --nodes 20000"],
)
def test_an_impossible_command_starts_nothing(arguments, tmp_path):
    assert main(["bench", "run", *arguments.split(), "--db", str(tmp_path / "db")]) == 2
    assert not (tmp_path / "db").exists()


@pytest.mark.parametrize("factor", [10.0, 1000.0])
def test_every_time_is_slowed_and_no_count(factor):
    usual, slowed = Settings.lan(), slow_settings(factor, 0)
    for field in fields(usual):
        expected = getattr(usual, field.name) * (1 if field.type is int else factor)
        if field.name == "rejoin_damping":
            expected = min(expected, 86_000)  # a day would be refused
        assert getattr(slowed, field.name) == expected


def test_slowed_results_are_never_mixed_with_others(store):
    bootstrap_of_three(store, store.session(ORIGIN))
    (plain,) = load(store)
    slowed = replace(plain, options=json.dumps(json.loads(plain.options) | CROWDED.as_options()))
    assert len(sections([plain, slowed], compare_commits=True)) == 2
    assert match_series([plain], [slowed]) == []
    assert comparison(match_series([slowed], [slowed]))[0][1] == CROWDED.annotate("rapid")
    with pytest.raises(RapidError):
        calibration.measured([slowed])


def test_a_shared_process_counts_once(store):
    members = [replace(process(number), group=min(number, 1)) for number in range(3)]
    moments = [moment("released", 1, {0: 1, 1: 1}), moment("formed", 2, {0: 2, 1: 5})]
    store.end(store.begin(store.session(ORIGIN), plan(3)), OK, None, members, moments)
    assert compute_values(next(load(store)))["cpu_seconds"] == 5
    assert store.rows("select inside from processes") == [(None,), (None,), (2,)]


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_one_real_cluster_gives_a_bootstrap_and_a_crash_beside_the_model(tmp_path):
    options = "--nodes 9 --kill 2 --members-per-process 6 --slow 1.5 --settle 0 --runs 1 --keep-logs"
    command = [*RUN, "bootstrap-crash", *options.split(), "--db", str(tmp_path / "db")]
    done = subprocess.run(command, env=environment(), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert str(Layout(6, 1.5)) in done.stdout
    assert len(list(tmp_path.glob("db-logs/*/*.log"))) == 3
    with Store(tmp_path / "db") as store:
        runs = list(split_sequences(load(store)))
    assert [run.system for run in runs] == 2 * ["rapid-embedded"] + 2 * ["rapid-model"]
    for run in runs:
        assert (run.nodes, run.layout, run.outcome) == (9, Layout(6, 1.5), OK)
        assert compute_values(run)[f"{run.experiment}_seconds"] > 0
    for crash in runs[1::2]:
        assert [member.views[-1][1] for member in crash.members()] == 7 * [7] + 2 * [9]


@pytest.mark.timeout(300)
@pytest.mark.linux
def test_a_run_that_times_out_is_stored_with_its_views(store, monkeypatch):
    async def wait_for_too_many(trial, options):
        await trial.form()
        trial.limit = 0
        await trial.agree(4)

    monkeypatch.setitem(EXPERIMENTS, "bootstrap", Experiment("", wait_for_too_many, ()))
    run_plans([plan(3, Layout(2))], None, LocalTestbed(ORIGIN, {}), store, store.session(ORIGIN))
    (run,) = load(store)
    assert (run.outcome, run.moments[-1].name) == (FAILED, "failed")
    assert [member.views[-1][1] for member in run.members()] == [3, 3, 3]
    assert "0 of 3" in run.problem


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_members_leave_the_cpu_to_the_last_measurement_of_a_bootstrap(store, monkeypatch):
    async def check(trial, options):
        await experiments.bootstrap(trial, options)
        files = [Path(f"/proc/{agent.process.pid}/status") for agent in trial.members]
        await until(lambda: all("T (stopped)" in file.read_text() for file in files))

    monkeypatch.setitem(EXPERIMENTS, "bootstrap", Experiment("", check, ()))
    run_plans([plan(2, Layout(), settle=0)], None, LocalTestbed(ORIGIN, {}), store, store.session(ORIGIN))
    (run,) = load(store)
    assert run.outcome == OK
    assert [rss > 0 for rss, _ in run.at("settled").memory.values()] == [True, True]


_COUNT_HITS = """
import functools, gc, json, os
from rapid._tools.bench.embedded import caches, contract, group

def find():
    kind = type(functools.lru_cache(len))
    return {f for f in gc.get_objects() if type(f) is kind and f.__module__.startswith("rapid.")}

own = set()
create = caches.SeparateCaches.create_context
def create_context(self):
    before, context = find(), create(self)
    own.update(find() - before)
    return context

def flush(self):
    self._pending.clear()
    if self._sizes == [3, 3, 3]:
        used = {f for f in find() if f.cache_info().hits and f.cache_info().maxsize}
        print(json.dumps([[f.__name__ for f in each] for each in (used & own, used - own)]), flush=True)
        os._exit(0)

caches.SeparateCaches.create_context, contract.ViewPrinter._flush = create_context, flush
group.main()
"""


@pytest.mark.timeout(300)
def test_members_of_a_process_share_no_cache():
    addresses = free_addresses(3)
    options = [f"--seed={addresses[0]}", "--join-timeout=200", *(f"--listen={each}" for each in addresses)]
    reader, writer = os.pipe()
    with open(reader) as stdin, open(writer, "wb", buffering=0) as release:
        release.write(b"\n")
        output = subprocess.check_output(
            [sys.executable, "-c", _COUNT_HITS, *options], stdin=stdin, timeout=250
        )
    own, shared = json.loads(output.splitlines()[-1])
    assert shared == []
    assert max(map(own.count, own)) == 3, "each member uses its own"


def test_the_model_is_slowed_too_and_a_predicted_timeout_is_stored(store):
    plans = [
        plan(9, Layout(6, slow), "rapid-voters-model", "crash", settle=1, kill=2) for slow in (1, 10, 1000)
    ]
    assert run_plans(plans, 100, LocalTestbed(ORIGIN, {}), store, store.session(ORIGIN)) == {MODELLED: 3}
    usual, slowed, late = load(store)
    assert compute_values(slowed)["crash_seconds"] > 3 * compute_values(usual)["crash_seconds"]
    assert late.outcome == FAILED


def test_a_file_of_format_4_is_reported_beside_the_paper(tmp_path, monkeypatch):
    with Store(Path(shutil.copy(Path(__file__).with_name("results-4.sqlite"), tmp_path))) as store:
        assert not list(list_exhibits(load(store))), "its clusters are far smaller than the paper's"
        monkeypatch.setattr("rapid._tools.bench.beside_paper._SMALLEST", 1)
        runs = list(load(store))
        summary = "\n".join(report._markdown(store, sections(runs, compare_commits=False)))
    _, times, sizes, crash = list_exhibits(runs)
    assert times.table[1][-3:] == ["2.50", "2", "~30 (Rapid, N = 1000)"]
    assert times.table[2][-3] == runs[1].problem
    assert sizes.table[2][-1] == "901 (Memberlist, N = 1000)"
    assert crash.table[1][-3:] == ["1", "1", "1 (Rapid, N = 1000)"]
    assert CROWDED.annotate("Figure 8: simultaneous crashes") in summary
    assert "not formed" in times.plots[0]().svg
    assert "memberlist, failed" in sizes.plots[0]().svg


@pytest.mark.linux
def test_a_legend_has_only_systems_that_ran(store, tmp_path):
    session = store.session(ORIGIN)
    bootstrap_of_three(store, session)
    assert not list(list_exhibits([only(tmp_path / "db")]))
    missing(store, session, "memberlist")
    (section,) = sections(load(store), compare_commits=False)
    assert ["memberlist" in plot.svg for plot in plots(section)] == [False] * 2
