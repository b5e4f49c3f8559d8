"""``rapid bench export``, for the files of every format."""

import csv
import io
import json
import shutil
import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from rapid._tools.bench import export
from rapid._tools.bench.runs import load
from rapid._tools.bench.store import OK, Plan, Store
from rapid.cli import main
from tests.support.processes import run_python

from .fakes import ORIGIN, environment
from .test_overview import WITHOUT_EXTRAS

HERE = Path(__file__).parent
FILES = [
    *sorted(HERE.glob("results-*.sqlite")),
    *sorted(HERE.parents[1].glob("release/recorded/*/results.sqlite")),
]


def read(file, tmp_path):
    with Store(Path(shutil.copy(file, tmp_path))) as store:
        return export.list_rows(load(store))


@pytest.mark.parametrize("file", FILES, ids=lambda file: f"{file.parent.name}/{file.stem}")
def test_every_stored_run_is_a_row_and_the_file_stays_as_it_is(file, tmp_path):
    copy = Path(shutil.copy(file, tmp_path))
    with closing(sqlite3.connect(copy)) as db:
        stored = db.execute("select id, experiment, system, nodes, outcome from runs order by id").fetchall()
    for name in ("runs.csv", "runs.json"):
        assert main(["bench", "export", str(copy), "--out", str(tmp_path / name)]) == 0
    rows = json.loads((tmp_path / "runs.json").read_text(), parse_constant=pytest.fail)
    names = ("run", "experiment", "system", "nodes", "outcome")
    assert [tuple(row[name] for name in names) for row in rows] == stored
    assert rows[0]["bootstrap_seconds"] > 0
    with (tmp_path / "runs.csv").open(encoding="utf-8-sig", newline="") as text:
        assert [list(row) for row in csv.DictReader(text)] == [list(row) for row in rows]
    assert copy.read_bytes() == file.read_bytes()


def test_a_row_of_format_5_has_its_conditions(tmp_path):
    before, after, failed = read(HERE / "results-5.sqlite", tmp_path)
    expected = {"variant": "k=5", "k": 5, "settings": "reported", "sources": "2222", "start": "warm"}
    expected |= {"commit": "bbbb", "side": "after", "limit": 30, "settle": 1, "grpcio_version": "1.86.1"}
    assert after.items() >= (expected | {"environment": "PYTHONMALLOC=debug", "disturbed": True}).items()
    assert (before["side"], before["disturbed"], before["bootstrap_seconds"]) == ("before", False, 1)
    assert (failed["problem"], failed["bootstrap_seconds"], failed["settings"]) == ("late", None, "assumed")


def test_a_run_with_two_phases_is_one_row_with_the_results_of_both(tmp_path):
    row = read(HERE / "results-4.sqlite", tmp_path)[0]
    assert (row["experiment"], row["slow"], row["bootstrap_seconds"]) == ("bootstrap-crash", 10, 2.5)
    assert row["crash_views"] == 1


LABELS = ["=1+1", "-x", "@a", " +1", "5/4/2", "1-2", "012345678901", "1234e5678901", "10 %", "TRUE", "NA"]


@pytest.fixture
def labelled(store):
    for label in (*LABELS, "k=5 h=4", 'ü, "a"\nb'):
        run = store.begin(
            store.session(replace(ORIGIN, code="123456")), Plan("s", "x", "0.5.0", 3, 1, (), label)
        )
        store.end(run, OK, measurements={"nodes": 7.0})
    return export.list_rows(load(store))


def test_a_label_stays_text_in_a_spreadsheet(labelled):
    rows = list(csv.DictReader(io.StringIO(export.encode(labelled, "csv").decode("utf-8-sig"), newline="")))
    assert [row["variant"] for row in rows] == [*(f"'{label}" for label in LABELS), "k=5 h=4", 'ü, "a"\nb']
    assert [rows[0][name] for name in ("commit", "version", "nodes", "measured_nodes")] == [
        *("'123456", "0.5.0", "3", "7.0")
    ]
    assert [row["variant"] for row in json.loads(export.encode(labelled, "json"))][:-2] == LABELS


@pytest.mark.first_case
@pytest.mark.parametrize("kind", export.FORMATS)
def test_pandas_needs_no_options(kind, labelled, tmp_path):
    reader = getattr(pytest.importorskip("pandas"), f"read_{kind}")
    frame = reader(io.BytesIO(export.encode(read(HERE / "results-5.sqlite", tmp_path), kind)))
    quiet = frame[(frame.outcome == "ok") & ~frame.disturbed]
    assert quiet.groupby(["k", "nodes"]).bootstrap_seconds.median().to_dict() == {(5, 3): 1.0}
    assert frame.rejoin_timeout[0] == float("inf")
    assert all(isinstance(label, str) for label in reader(io.BytesIO(export.encode(labelled, kind))).variant)


def test_the_export_needs_no_extra():
    done = run_python("-c", WITHOUT_EXTRAS, "bench", "export", HERE / "results-4.sqlite", env=environment())
    assert done.stdout.startswith("run,experiment,")


@pytest.mark.parametrize("out", ["results-5.sqlite", "absent/runs.csv"])
def test_a_bad_target_is_an_error_and_harms_nothing(out, tmp_path, capsys):
    copy = Path(shutil.copy(HERE / "results-5.sqlite", tmp_path))
    assert main(["bench", "export", str(copy), "--out", str(tmp_path / out)]) == 2
    assert out in capsys.readouterr().err
    assert copy.read_bytes() == (HERE / "results-5.sqlite").read_bytes()


def test_new_columns_move_no_older_one(tmp_path):
    names = list(read(HERE / "results-5.sqlite", tmp_path)[0])
    assert names[6:9] == ["number", "simulated", "outcome"]
    assert names[-3:] == ["problem", "seed", "platform"]


@pytest.mark.parametrize("name", ["seed", "platform"])
@pytest.mark.parametrize("is_option", [False, True])
def test_new_columns_replace_none_of_a_script(store, name, is_option):
    run = store.begin(store.session(ORIGIN), Plan("s", "x", "", 3, 1, ((name, 7),) * is_option))
    store.end(run, OK, measurements={"seconds" if is_option else name: 7})
    [row] = export.list_rows(load(store))
    assert (row[name], row[f"run_{name}"]) == (7, {"seed": None, "platform": "Linux"}[name])
