"""Benchmarks with network faults at one member: which removals the report counts."""

import sqlite3
import subprocess
from asyncio import subprocess as asyncio_subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest

from rapid._tools.agent.fleet import AgentProcess
from rapid._tools.bench import testbed
from rapid._tools.bench.experiments import EXPERIMENTS, GROUPS
from rapid._tools.bench.matrix import Matrix
from rapid._tools.bench.network import obstacle
from rapid._tools.bench.peers import named
from rapid._tools.bench.report import write
from rapid._tools.bench.results import FAULTS, fault, fault_times, noise
from rapid._tools.bench.runner import run_plans
from rapid._tools.bench.runs import load
from rapid._tools.bench.store import MISSING, OK, SCHEMA, Plan, Process, Store
from rapid._tools.bench.trial import removals
from rapid.cli import main

from .fakes import ORIGIN, RUN, environment, moment, only

A, B, C, D = (f"10.77.0.{number}:7400" for number in (1, 2, 3, 4))
Removals = tuple[tuple[float, str], ...]


def a_fault(store: Store, *removals: Removals) -> None:
    """D is struck at 10 and healed at 20; what each of the four has removed."""
    run = store.begin(store.session(ORIGIN), Plan("loss-in", "rapid", "1", 4, 1, (("fault", 10.0),)))
    roles = ("founder", "joiner", "joiner", "faulty")
    processes = [
        Process(name, role, 1.0, None, number, ((2.0, 4), *((at, 3) for at, _ in gone)), gone)
        for number, (name, role, gone) in enumerate(zip((A, B, C, D), roles, removals, strict=True))
    ]
    moments = [
        moment("struck", 10.0, {0: 1.0}),
        moment("healed", 20.0, {0: 2.0}),
        moment("settled", 21.0, {0: 2.0}),
    ]
    store.end(run, OK, None, processes, moments)


def values(file: Path, *removals: Removals) -> dict[str, float]:
    with Store(file) as store:
        a_fault(store, *removals)
    return fault(only(file))


def test_exactly_the_fault_experiments_need_networks() -> None:
    assert [name for name, experiment in EXPERIMENTS.items() if experiment.networks] == [
        *FAULTS,
        *GROUPS["noise"],
    ]
    assert (*GROUPS["loss"], *GROUPS["flipflop"]) == FAULTS


def test_noise_counts_every_removal_and_the_time_until_the_last_return(tmp_path: Path) -> None:
    def result(file: Path, last: tuple[tuple[float, int], ...]) -> dict[str, float]:
        views = [((2.0, 3), (15.0, 2), (23.0, 3), (40.0, 3)), ((2.0, 3), (15.0, 2), *last), ((2.0, 3),)]
        processes = [
            Process(name, "joiner", 1.0, None, number, views[number], ((15.0, C),) if name != C else ())
            for number, name in enumerate((A, B, C))
        ]
        moments = [moment("struck", 10.0, {0: 1.0}), moment("healed", 20.0, {0: 2.0})]
        with Store(file) as store:
            run = store.begin(store.session(ORIGIN), Plan("noise-30", "rapid", "1", 3, 1, (("fault", 10.0),)))
            store.end(run, OK, None, processes, moments)
        return noise(only(file))

    whole = result(tmp_path / "whole", ((24.5, 3),))
    assert (whole["healthy_removed"], whole["least_size"]) == (1, 2)
    assert (whole["is_whole"], whole["repair_seconds"]) == (1, 4.5)
    split = result(tmp_path / "split", ())
    assert split["is_whole"] == 0
    assert "repair_seconds" not in split


class TestBlame:
    def test_the_report_counts_the_removal_of_the_faulty_member_by_all(self, tmp_path: Path) -> None:
        found = values(tmp_path / "db", ((12.0, D),), ((13.0, D),), ((12.5, D),), ())
        assert fault_times(only(tmp_path / "db")) == [2.0, 3.0, 2.5]
        assert found["is_exact"] == 1
        assert found["removed_by"] == 100
        assert found["removal_seconds"] == 3.0
        assert found["fault_views"] == 1
        assert found["healthy_removed"] == 0
        # three others share ten rings of each member
        assert found["rings_held"] >= 4

    def test_the_report_counts_the_removal_of_a_healthy_member(self, tmp_path: Path) -> None:
        found = values(tmp_path / "db", ((12.0, D), (14.0, B)), ((13.0, D),), ((12.5, B), (13.0, D)), ())
        assert found["is_exact"] == 0
        assert found["healthy_removed"] == 1
        assert found["healthy_removals"] == 2
        assert found["fault_views"] == 2

    def test_the_report_shows_that_not_all_have_removed_the_faulty_member(self, tmp_path: Path) -> None:
        found = values(tmp_path / "db", ((12.0, D),), (), ((12.5, D),), ((11.0, A), (12.0, A), (12.0, B)))
        assert fault_times(only(tmp_path / "db")) == [2.0, None, 2.5]
        assert found["is_exact"] == 0
        assert found["removed_by"] == pytest.approx(200 / 3)
        assert "removal_seconds" not in found
        assert found["healthy_removed"] == 0, "what the struck one thinks stands apart"
        assert found["removed_by_faulty"] == 2

    def test_removals_before_the_fault_do_not_count(self, tmp_path: Path) -> None:
        found = values(tmp_path / "db", ((9.0, B), (12.0, D)), ((13.0, D),), ((12.5, D),), ((9.0, C),))
        assert found["is_exact"] == 1
        assert found["fault_views"] == 1
        assert found["removed_by_faulty"] == 0

    @pytest.mark.slow
    def test_a_fault_has_its_row_in_the_summary_and_its_curve_on_the_page(self, tmp_path: Path) -> None:
        with Store(tmp_path / "db") as store:
            a_fault(store, ((12.0, D),), ((13.0, D),), ((12.5, D),), ())
            page, summary = write(store, tmp_path / "out", compare_commits=False)
        assert "| 1 | 100 | 3 |" in summary.read_text()
        assert "Red: views of the faulty member." in page.read_text()


class TestRemovals:
    @pytest.mark.parametrize(
        "lines",
        [
            (
                '{"t": 1, "event": "view", "size": 3, "members": ["a:1", "b:1", "c:1"]}',
                '{"t": 2, "event": "view", "size": 2, "members": ["a:1", "d:1"]}',
            ),
            (
                '{"t": 1, "event": "view", "version": 1, "size": 3, "joined": ["a:1"], "removed": []}',
                '{"t": 2, "event": "view", "version": 2, "size": 2, "joined": [], "removed": ["b:1", "c:1"]}',
            ),
        ],
        ids=["members are listed", "removals are listed"],
    )
    def test_an_agents_views_have_the_removed_members(self, lines: tuple[str, str]) -> None:
        agent = AgentProcess(Mock(spec=asyncio_subprocess.Process))
        for line in lines:
            agent.take(line.encode())
        assert list(removals(agent.views)) == [(2, "b:1"), (2, "c:1")]

    def test_a_gap_in_the_views_is_a_view_with_unknown_removals(self) -> None:
        agent = AgentProcess(Mock(spec=asyncio_subprocess.Process))
        agent.take(b'{"t": 1, "event": "view", "version": 9, "size": 3, "skipped": 4}')
        assert (agent.size, list(removals(agent.views))) == (3, [])

    def test_an_older_file_of_results_gets_the_missing_table(self, tmp_path: Path) -> None:
        with sqlite3.connect(tmp_path / "db") as db:
            db.executescript(SCHEMA)
        db.close()
        assert values(tmp_path / "db", ((12.0, D),), ((13.0, D),), ((12.5, D),), ())


class TestWithoutRights:
    def test_a_run_without_networks_is_reported_as_missing_with_the_reason(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
    ) -> None:
        monkeypatch.setattr(testbed, "obstacle", lambda: "only root may make network namespaces")
        asked = Matrix(["loss-out"], [named("rapid")], [5], [], 1, {"settle": 0.0, "fault": 1.0})
        with Store(tmp_path / "db") as store:
            local = testbed.LocalTestbed(ORIGIN, {})
            outcomes = run_plans(asked.plans(), 10.0, local, store, store.session(ORIGIN))
        assert outcomes == {MISSING: 1}
        assert only(tmp_path / "db").problem == "no network to break: only root may make network namespaces"
        assert "loss-out of 5 rapid, run 1: missing: no network to break" in capsys.readouterr().out

    @pytest.mark.linux
    def test_an_invalid_period_is_rejected(self, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
        assert main(["bench", "run", "flipflop", "--period", "0", "--db", str(tmp_path / "db")]) == 2
        assert "--period 0: expected more than 0" in capsys.readouterr().err


@pytest.mark.network
@pytest.mark.timeout(300)
def test_a_member_whose_messages_are_all_lost_is_removed(tmp_path: Path) -> None:
    if (reason := obstacle()) is not None:
        pytest.skip(f"no network to break: {reason}")
    options = ["--nodes", "5", "--runs", "1", "--settle", "2", "--fault", "30", "--period", "25"]
    command = [*RUN, "flipflop-out", *options, "--db", str(tmp_path / "db")]
    done = subprocess.run(command, env=environment(), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    with Store(tmp_path / "db") as store:
        (run,) = load(store)
    assert [moment.name for moment in run.moments] == ["released", "formed", "struck", "healed", "settled"]
    assert all(moment.bytes is None for moment in run.moments), "what loopback carried is nothing of theirs"
    assert fault(run)["removed_by"] == 100
