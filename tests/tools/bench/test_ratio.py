"""Ratios of two commits or variants: their intervals, their verdicts, and which series they pair."""

import math
import shutil
import subprocess
from dataclasses import replace
from random import Random

import pytest

from rapid._tools.bench.checkout import ROOT
from rapid._tools.bench.comparison import tabulate_ratios
from rapid._tools.bench.origin import AFTER, BEFORE
from rapid._tools.bench.ratio import UNDECIDED, compare_ranks, estimate_ratio
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import Store
from rapid.cli import main
from tests.support.processes import run_command

from .fakes import ORIGIN, RUN, environment, reported, timed_bootstrap


def ratios(store):
    return tabulate_ratios(sections(load(store), compare_commits=False))


@pytest.mark.parametrize(("runs", "quantile"), [(3, 4.604), (6, 3.169), (31, 2.660)])
def test_the_interval_is_students(runs, quantile):
    logarithms = [0.1 * (number - (runs - 1) / 2) for number in range(runs)]
    error = math.sqrt(2 * sum(each**2 for each in logarithms) / (runs - 1) / runs)
    ratio = estimate_ratio(*([factor * math.exp(each) for each in logarithms] for factor in (1, 2)))
    assert ratio.value == pytest.approx(2)
    assert math.log(ratio.interval[1] / 2) / error == pytest.approx(quantile, rel=1e-3)


@pytest.mark.first_case
@pytest.mark.parametrize(("factor", "verdict"), [(1.3, "higher"), (1 / 1.3, "lower"), (1.0, UNDECIDED)])
def test_ten_noisy_runs_find_30_percent_and_nothing_else(factor, verdict):
    rng = Random(1)

    def draw(scale):
        return [scale * rng.lognormvariate(0, 0.1) for _ in range(10)]

    assert [estimate_ratio(draw(1), draw(factor)).verdict for _ in range(100)].count(verdict) >= 97


@pytest.mark.parametrize(
    ("before", "after", "verdict"),
    [
        ([1, 1.1], [5, 5.1], UNDECIDED),
        ([2] * 3, [3] * 3, UNDECIDED),
        ([2] * 5, [3] * 5, "higher"),
        ([2] * 5, [2] * 5, UNDECIDED),
        ([0] * 5, [1, 2, 1, 3, 1], "higher"),
        ([0] * 5, [0, 0, 1, 0, 0], UNDECIDED),
        ([1] * 12, [0] * 11 + [99], "lower"),
        ([100, 100.1, 100.2], [101, 101.1, 101.2], "nearly equal"),
        ([1], [], "no successful run"),
    ],
)
def test_few_runs_counts_and_zeros(before, after, verdict):
    assert estimate_ratio(before, after).verdict.startswith(verdict)


@pytest.mark.parametrize(("runs", "ones", "tolerance"), [(5, 5, 1e-9), (20, 7, 1e-9), (40, 6, 0.4)])
def test_the_rank_test_of_two_values_is_fishers(runs, ones, tolerance):
    _, chance = compare_ranks([0] * runs, [1] * ones + [0] * (runs - ones))
    assert chance == pytest.approx(2 * math.comb(runs, ones) / math.comb(2 * runs, ones), rel=tolerance)


def test_variants_are_divided_by_the_defaults_and_their_failures_show(store):
    session = store.session(replace(ORIGIN, settings='{"k": 10}'))
    for seconds in (1.0, 1.01, 1.02):
        timed_bootstrap(store, session, 2 * seconds, k=5)
        timed_bootstrap(store, session, seconds, k=10)
    timed_bootstrap(store, session, None, k=5)
    timed_bootstrap(store, session, 9.0, k=5, others=8.0)
    ((_, _, system, against, _, ratio, verdict, note),) = ratios(store)
    assert (system, against, ratio[:6], verdict) == ("rapid k=5", "k=10", "2.00 (", "higher")
    assert note == "1 against 0 failed; 1 disturbed, left out"


def test_a_commit_in_turn_with_itself_stays_two_series(store, tmp_path, capsys):
    sessions = [store.session(replace(ORIGIN, side=side, other_code="aaaa")) for side in (BEFORE, AFTER)]
    for session, seconds in zip(3 * sessions, (1.0, 1.1, 1.2, 1.0, 1.1, 1.2), strict=True):
        timed_bootstrap(store, session, seconds, reported=reported())
    ((*_, verdict, note),) = ratios(store)
    assert (verdict, note) == (UNDECIDED, "")
    assert main(["bench", "compare", str(tmp_path / "db")]) == 0
    printed = capsys.readouterr()
    assert "same sources" in printed.err
    assert not {"higher", "lower"} & set(printed.out.split())


def test_separate_commands_and_a_side_without_success_are_marked(store, tmp_path, capsys):
    timed_bootstrap(store, store.session(ORIGIN), 1.0)
    timed_bootstrap(store, store.session(replace(ORIGIN, code="bbbb", begun=2000.0, step_limit=1.0)), None)
    assert main(["bench", "compare", str(tmp_path / "db")]) == 0
    printed = capsys.readouterr()
    assert "1 against 0 failed; not in turn" in printed.out
    assert "limit 1" in printed.err


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_two_commits_run_in_turn_each_with_its_own_code(tmp_path):
    shutil.copytree(ROOT / "rapid", tmp_path / "rapid")
    (tmp_path / "pyproject.toml").touch()
    (tmp_path / "benchmarks" / "peers").mkdir(parents=True)
    git = ["git", "-C", tmp_path, "-c", "user.name=test", "-c", "user.email=test@example.org"]
    run_command(*git, "init", "-q")
    run_command(*git, "add", "rapid", ":!*.pyc")
    run_command(*git, "commit", "-qm", "before")
    settings = tmp_path / "rapid" / "settings.py"
    settings.write_text(settings.read_text().replace("class Settings:", "class Settings:  # edited"))
    run_command(*git, "commit", "-qam", "after")
    options = "bootstrap --nodes 3 --runs 2 --settle 0 --commit HEAD --against HEAD~1 --resume"
    command = [*RUN, *options.split()]
    for _ in range(2):
        variables = environment() | {"PYTHONPATH": str(tmp_path)}
        done = subprocess.run(
            command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=True
        )
        assert UNDECIDED in done.stdout
    with Store(tmp_path / "bench.sqlite") as store:
        runs = list(load(store))
    assert [run.origin.side for run in runs] == [BEFORE, AFTER, AFTER, BEFORE]
    assert runs[0].sources == runs[3].sources != runs[1].sources == runs[2].sources
