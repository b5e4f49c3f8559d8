"""The studies of ``rapid simulate``: what they print, draw and refuse."""

import json
import sys
import tracemalloc
from collections.abc import Callable
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from rapid._tools.bench import progress
from rapid.cli import bench, main, studies
from rapid.cli.simulated_size import MEMBER_BYTES
from rapid.simulation.studies.sample import sampled

Run = Callable[..., tuple[int, str, str]]
SMALL = {
    "conflicts": ("--nodes", "30", "--h", "6,9", "--l", "4,1", "--failed", "2,4", "--repetitions", "2"),
    "spectrum": ("--nodes", "30,20", "--clusters", "3"),
    "costs": ("--nodes", "12,6"),
    "growth": ("--nodes", "12,6"),
    "load": ("--nodes", "6,5", "--voters", "0,3", "--crashed", "1"),
}
ALL = pytest.mark.parametrize("study", SMALL)


@pytest.fixture
def rapid_simulate(capsys: pytest.CaptureFixture[str]) -> Run:
    """Call it with arguments; get its exit status and what it printed."""

    def run(*arguments: str) -> tuple[int, str, str]:
        try:
            status = main(["simulate", *arguments])
        except SystemExit as refused:  # so argparse ends
            status = int(refused.code or 0)
        printed = capsys.readouterr()
        return status, printed.out, printed.err

    return run


def test_the_conflict_table_has_a_row_for_each_setting_and_a_column_for_each_number_of_failed(
    rapid_simulate: Run,
) -> None:
    status, out, _ = rapid_simulate("conflicts", *SMALL["conflicts"])
    lines = out.splitlines()
    assert status == 0
    assert lines[0].startswith("30 members, K = 10, 2 repetitions: percentage")
    assert lines[1].split() == ["H", "L", "F=2", "F=4"]
    assert [line.split()[:2] for line in lines[2:]] == [["6", "4"], ["6", "1"], ["9", "4"], ["9", "1"]]
    rows = json.loads(rapid_simulate("conflicts", *SMALL["conflicts"], "--json")[1])["rows"]
    shown = [cell for line in lines[2:] for cell in line.split()[2:]]
    assert shown == [f"{100 * row['conflicting'] / row['members']:.2f}" for row in rows]
    assert [row["rate"] for row in rows] == [row["conflicting"] / row["members"] for row in rows]


def test_members_that_proposed_nothing_are_named_below_the_table(rapid_simulate: Run) -> None:
    options = ("--nodes", "16", "--failed", "9", "--h", "9", "--l", "4")
    _, out, _ = rapid_simulate("conflicts", *options)
    silent = json.loads(rapid_simulate("conflicts", *options, "--json")[1])["rows"][0]["silent"]
    assert out.splitlines()[-1] == f"H=9 L=4 F=9: {silent} of 140 members proposed nothing"


@pytest.mark.slow
def test_the_spectrum_table(rapid_simulate: Run) -> None:
    status, out, _ = rapid_simulate("spectrum", *SMALL["spectrum"])
    lines = out.splitlines()
    assert status == 0
    assert lines[1].split() == ["N", "mean", "min", "max", ">=", "0.45"]
    rows = json.loads(rapid_simulate("spectrum", *SMALL["spectrum"], "--json")[1])["rows"]
    assert [line.split() for line in lines[2:]] == [
        [str(row["nodes"]), *(f"{row[name]:.4f}" for name in ("mean", "least", "most")), str(row["above"])]
        for row in rows
    ]
    assert [row["nodes"] for row in rows] == [30, 20]


@pytest.mark.slow
def test_the_cost_table(rapid_simulate: Run) -> None:
    status, out, _ = rapid_simulate("costs", *SMALL["costs"])
    assert status == 0
    rows = json.loads(rapid_simulate("costs", *SMALL["costs"], "--json")[1])["rows"]
    for title, kind in (("the view change", "change"), ("probes and acks", "probing")):
        block = next(block for block in out.split("\n\n") if block.startswith(title))
        header, *shown = (line.split() for line in block.splitlines()[1:])
        assert header == ["N", "seconds", "sent", "max", "received", "max", "bytes", "max"]
        assert [(line[0], line[2], line[3]) for line in shown] == [
            (str(row["nodes"]), f"{row[kind]['mean_sent']:.1f}", str(row[kind]["most_sent"])) for row in rows
        ]
    # a probe is 44 bytes on the wire, or a little less
    assert all(40 < row["probing"]["mean_bytes"] / row["probing"]["mean_sent"] < 50 for row in rows)


def test_the_growth_table(rapid_simulate: Run) -> None:
    status, out, _ = rapid_simulate("growth", *SMALL["growth"])
    assert status == 0
    found = json.loads(rapid_simulate("growth", *SMALL["growth"], "--json")[1])
    _, header, *shown, empty, grown = out.splitlines()
    assert header.split() == ["N", "seconds", "sizes", "messages", "per", "member", "bytes", "per", "member"]
    assert [line.split() for line in shown] == [
        [
            str(row["nodes"]),
            f"{row['seconds']:.2f}",
            str(row["sizes"]),
            f"{row['messages']:.1f}",
            f"{row['bytes']:.0f}",
        ]
        for row in found["rows"]
    ]
    assert empty == ""
    for name, exponent in found["exponents"].items():
        assert f"{name} as N^{exponent:.2f}" in grown


def test_the_load_table(rapid_simulate: Run) -> None:
    status, out, _ = rapid_simulate("load", *SMALL["load"])
    assert status == 0
    rows = json.loads(rapid_simulate("load", *SMALL["load"], "--json")[1])["rows"]
    assert [line.split() for line in out.splitlines()[2:]] == [
        [
            str(row["nodes"]),
            str(row["voters"] or "all"),
            f"{row['bootstrap']:.2f}",
            f"{row['crash']:.2f}",
            f"{1000 * row['cpu']:.0f}",
            str(row["sizes"]),
        ]
        for row in rows
    ]
    assert [(row["nodes"], row["voters"]) for row in rows] == [(6, 0), (6, 3), (5, 0), (5, 3)]


@pytest.mark.slow
@ALL
def test_json_is_the_same_in_several_processes(study: str, rapid_simulate: Run) -> None:
    alone = rapid_simulate(study, *SMALL[study], "--json", "--seed", "4")
    # standard error has lines of progress where it takes long
    assert alone[:2] == rapid_simulate("--json", "--jobs", "2", study, *SMALL[study], "--seed", "4")[:2]
    shown = json.loads(alone[1])
    assert shown["parameters"]["seed"] == 4
    assert "size" not in shown["parameters"]
    assert shown["rows"] != json.loads(rapid_simulate(study, *SMALL[study], "--json")[1])["rows"]


@pytest.mark.slow
@ALL
def test_plot(study: str, rapid_simulate: Run, tmp_path: Path) -> None:
    first, again = tmp_path / "first.svg", tmp_path / "again.svg"
    for file in (first, again):
        assert rapid_simulate(study, *SMALL[study], "--plot", str(file))[0] == 0
    assert "<svg" in first.read_text(encoding="utf-8")
    assert first.read_bytes() == again.read_bytes()


@pytest.mark.slow
def test_a_plot_ignores_the_users_style(rapid_simulate: Run, tmp_path: Path) -> None:
    plain, styled = tmp_path / "plain.svg", tmp_path / "styled.svg"
    assert rapid_simulate("costs", *SMALL["costs"], "--plot", str(plain))[0] == 0
    with pytest.importorskip("matplotlib").rc_context({"text.usetex": True, "font.size": 30}):
        assert rapid_simulate("costs", *SMALL["costs"], "--plot", str(styled))[0] == 0
    assert styled.read_bytes() == plain.read_bytes()


@ALL
def test_a_plot_that_cannot_be_is_refused_before_the_work(
    study: str, rapid_simulate: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for file, reason in ((tmp_path / "x.doc", "ends in one"), (tmp_path / "no" / "x.svg", "does not exist")):
        status, out, err = rapid_simulate(study, "--plot", str(file))
        assert (status, out) == (2, "")
        assert f"rapid simulate {study}: plot: {file}" in err
        assert reason in err
    monkeypatch.setitem(sys.modules, "matplotlib.figure", None)
    status, out, err = rapid_simulate(study, "--plot", str(tmp_path / "x.svg"))
    assert (status, out) == (1, "")
    assert "pip install 'rapid-membership[analysis]'" in err


def test_without_a_plot_matplotlib_is_not_needed(
    rapid_simulate: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    monkeypatch.setitem(sys.modules, "matplotlib.figure", None)
    assert rapid_simulate("costs", *SMALL["costs"])[0] == 0


def test_an_analysis_without_its_extra_says_what_to_install(
    rapid_simulate: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "networkx", None)
    status, out, err = rapid_simulate("spectrum", *SMALL["spectrum"])
    assert (status, out) == (1, "")
    assert "pip install 'rapid-membership[analysis]'" in err


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("conflicts", "--k", "5"), "h: the high watermark"),
        (("conflicts", "--l", "7"), "l: the low watermark"),
        (("conflicts", "--nodes", "1"), "nodes: must be at least 2"),
        (("conflicts", "--nodes", "16"), "failed: 16 of 16 members"),
        (("conflicts", "--repetitions", "0"), "repetitions: must be"),
        (("conflicts", "--h", "6-9"), "argument --h: invalid list '6-9'"),
        (("spectrum", "--nodes", "1"), "nodes: must be at least 2"),
        (("spectrum", "--clusters", "0"), "clusters: must be"),
        (("costs", "--nodes", "50,,2"), "argument --nodes: invalid list '50,,2'"),
        (("costs", "--nodes", "2"), "nodes: must be at least 3"),
        (("costs", "--jobs", "0"), "argument --jobs: invalid number '0'"),
        (("--time-limit", "nan"), "argument --time-limit: invalid time 'nan'"),
        (("growth", "--nodes", "7,7"), "nodes: expected at least two"),
        (("growth", "--nodes", "7,1"), "nodes: must be at least 2"),
        (("load", "--per-core", "0"), "per_core: must be"),
        (("load", "--crashed", "0"), "crashed: must be"),
        (("load", "--nodes", "20"), "nodes: must be at least 21"),
        (("nothing",), "invalid choice: 'nothing'"),
    ],
)
def test_bad_parameters_are_refused_by_name(
    rapid_simulate: Run, arguments: tuple[str, ...], message: str
) -> None:
    status, out, err = rapid_simulate(*arguments)
    assert (status, out) == (2, "")
    assert message in err


def test_progress_is_told_only_of_what_takes_long(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    times = iter([0.0, 0.0, 0.5, 1.9, 2.5, 2.5, 4.0, 5.0, 5.0])
    monkeypatch.setattr("rapid._tools.bench.progress.time.monotonic", lambda: next(times))
    assert list(progress.followed("abcde", 5, "work")) == list("abcde")
    printed = capsys.readouterr()
    assert (printed.out, printed.err) == ("", "work: 3 of 5\nwork: 5 of 5\n")


@ALL
def test_a_size_that_cannot_fit_into_memory_is_refused(rapid_simulate: Run, study: str) -> None:
    status, _, error = rapid_simulate(study, "--nodes", f"{'50,' * (study != 'conflicts')}{10**12}")
    assert (status, "GB of memory" in error) == (2, True)


@ALL
def test_more_members_than_a_real_cluster_holds_are_measured(study, monkeypatch):
    monkeypatch.setattr(studies, "_measure", Mock(side_effect=InterruptedError))
    main(["simulate", study, "--nodes", f"{'100,' * (study != 'conflicts')}100000"])
    studies._measure.assert_called_once()


def test_the_benchmarks_have_the_same_limit(monkeypatch, capsys):
    monkeypatch.setattr(bench, "run", lambda args: args.simulated)
    assert main(["bench", "run", "crash", "--simulated", "100000"]) == (100000,)
    with pytest.raises(SystemExit, match="2"):
        main(["bench", "run", "crash", "--simulated", f"100,{10**12}"])
    assert "GB of memory" in capsys.readouterr().err


def test_the_smallest_simulated_member_takes_more_memory_than_the_limit_assumes():
    tracemalloc.start()
    try:
        sampled(1000, 1, Random(1))
        assert tracemalloc.get_traced_memory()[1] > 1000 * MEMBER_BYTES
    finally:
        tracemalloc.stop()
