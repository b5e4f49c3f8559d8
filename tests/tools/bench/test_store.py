"""The file of results."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from rapid._tools.bench import report
from rapid._tools.bench.runs import load
from rapid._tools.bench.schema import SCHEMA
from rapid._tools.bench.store import OK, RUNNING, Plan, Store
from rapid.errors import RapidError

from .fakes import ORIGIN, bootstrap_of_three, only


def test_a_stored_run_is_read_back(tmp_path: Path) -> None:
    file = tmp_path / "db"
    with Store(file) as store:
        bootstrap_of_three(store, store.session(ORIGIN))
    run = only(file)
    assert run.origin == ORIGIN
    assert (run.experiment, run.system, run.nodes, run.outcome) == ("bootstrap", "rapid", 3, OK)
    assert [process.views for process in run.processes.values()] == [
        [(9.0, 1), (11.0, 3)],
        [(11.5, 2), (12.0, 3)],
        [(12.5, 3)],
    ]
    assert [moment.name for moment in run.moments] == ["released", "formed", "settled"]
    assert sorted(run.moments[1].cpu.values()) == [1.5, 1.5, 2.0]
    assert not run.moments[0].memory
    assert set(run.moments[2].memory.values()) == {(10_000_000, 10_000_000)}


def test_an_interrupted_run_is_stored_and_does_not_count(tmp_path: Path) -> None:
    file = tmp_path / "db"
    with Store(file) as store:
        store.begin(store.session(ORIGIN), Plan("idle", "rapid", "1", 3, 1))
    run = only(file)
    assert run.outcome == RUNNING
    assert not run.counts


def test_further_sessions_are_added_to_a_file(tmp_path: Path) -> None:
    for _ in range(2):
        with Store(tmp_path / "db") as store:
            bootstrap_of_three(store, store.session(ORIGIN))
    with Store(tmp_path / "db") as store:
        assert len(list(load(store))) == 2
        assert len(store.origins()) == 2


def test_reading_takes_steps_in_proportion_to_the_runs() -> None:
    def count_steps(runs: int) -> int:
        steps = []
        with Store(Path(":memory:")) as store:
            session = store.session(ORIGIN)
            for number in range(runs):
                bootstrap_of_three(store, session, number=number)
                store.end(number + 1, OK, measurements={"seconds": 1.0})
            store._db.set_progress_handler(lambda: steps.append(1), 100)
            assert all(len(run.processes) == 3 and run.measurements for run in load(store))
        return len(steps)

    assert count_steps(300) < 11 * count_steps(30)


def test_a_file_of_another_format_is_rejected(tmp_path: Path) -> None:
    file = tmp_path / "db"
    with sqlite3.connect(file) as db:
        db.execute("create table other (x)")
    db.close()
    with pytest.raises(RapidError, match="has the format 0, not 1"):
        Store(file)


@pytest.mark.parametrize("content", ["plain text, and enough of it to be no header of SQLite", ""])
def test_a_rejected_file_is_closed(content: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "db"
    file.write_text(content)
    db = sqlite3.connect(file)
    if not content:
        db.execute("create table other (x)")
    monkeypatch.setattr(sqlite3, "connect", lambda *_, **__: db)
    with pytest.raises(RapidError):
        Store(file)
    with pytest.raises(sqlite3.ProgrammingError, match="closed"):
        db.execute("select 1")


def test_a_file_that_is_not_a_database_of_results_is_rejected(tmp_path: Path) -> None:
    file = tmp_path / "db"
    file.write_text("plain text, and enough of it to be no header of SQLite")
    with pytest.raises(RapidError, match="is not a database of results"):
        Store(file)


def test_a_file_of_format_2_is_reported_with_its_hosts_and_without_its_spoiled_run(tmp_path: Path) -> None:
    file = Path(shutil.copy(Path(__file__).with_name("results-2.sqlite"), tmp_path))
    with Store(file) as store:
        summary = "\n".join(report._markdown(store, report.sections(load(store), compare_commits=False)))
        assert store.rows("select distinct host from processes order by 1") == [("a",), ("b",)]
    assert "| rapid-embedded 1 | 3 | 1, 1 spoiled | 2.50 |" in summary
    assert "host b: connection lost" in summary
    assert "| b | 10.0.0.2 | Abacus | CPython 3.11 | 2 | 0.40 | 3.00 |" in summary


def test_a_file_of_format_3_is_reported_with_the_measurements_of_a_script(tmp_path: Path) -> None:
    with Store(Path(shutil.copy(Path(__file__).with_name("results-3.sqlite"), tmp_path))) as store:
        summary = report.write(store, tmp_path, compare_commits=False)[1].read_text()
    assert "| rapid 1 | 3 | 1 | 2.50 |" in summary
    assert "| rapid kill | 3 | 1 | 5.50 | 1 |" in summary


def test_a_failed_migration_leaves_a_file_of_format_1_unchanged(tmp_path: Path) -> None:
    file = tmp_path / "db"
    with closing(sqlite3.connect(file)) as db:
        db.executescript(f"{SCHEMA} create table hosts (x);")
    before = file.read_bytes()
    with pytest.raises(RapidError, match="table hosts already exists"):
        Store(file)
    assert file.read_bytes() == before
