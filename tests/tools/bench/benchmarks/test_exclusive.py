"""The record of exclusive work, and what is computed from it."""

import sys
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from benchmarks.exclusive import faults
from benchmarks.exclusive.figures import plot_faults, summarize_fault
from benchmarks.exclusive.intervals import PAUSE, Interval, idle, intervals, overlap, overlaps
from benchmarks.exclusive.record import BEGIN, END, STEP, Entry, Reader, Writer

INSTANTS = range(31)
SPANS = st.lists(
    st.tuples(st.sampled_from(INSTANTS), st.sampled_from(INSTANTS)).map(
        lambda span: Interval(min(span), max(span), 1)
    ),
    max_size=6,
)


def work(process: int, *times: float, item: str = "x") -> list[Entry]:
    """A process begins at the first of these times, and ends at the last."""
    steps = [Entry(at, item, STEP, process) for at in times[1:-1]]
    return [Entry(times[0], item, BEGIN, process), *steps, Entry(times[-1], item, END, process)]


class TestIntervals:
    def test_steps_without_a_pause_are_one_interval(self) -> None:
        assert intervals(work(1, 0.0, 0.2, 0.4, 0.5)) == {"x": [Interval(0.0, 0.5, 1)]}

    def test_the_work_before_and_after_a_stop_are_two(self) -> None:
        found = intervals(work(1, 0.0, 0.1, 10.0, 10.1))
        assert found == {"x": [Interval(0.0, 0.1, 1), Interval(10.0, 10.1, 1)]}

    def test_a_new_beginning_is_another_interval_however_soon_it_comes(self) -> None:
        found = intervals([*work(1, 0.0, 0.1), *work(1, 0.1 + PAUSE / 2, 0.1 + PAUSE)])
        assert found == {"x": [Interval(0.0, 0.1, 1), Interval(0.1 + PAUSE / 2, 0.1 + PAUSE, 1)]}

    def test_a_killed_process_has_worked_until_its_last_step(self) -> None:
        assert intervals(work(1, 0.0, 0.1, 0.2)[:-1]) == {"x": [Interval(0.0, 0.1, 1)]}


class TestOverlap:
    @given(SPANS)
    def test_it_is_the_work_at_instants_that_others_work_at(self, spans: list[Interval]) -> None:
        at_work = [sum(begin <= instant < end for begin, end, _ in spans) for instant in INSTANTS]
        assert overlap(spans) == sum(count - 1 for count in at_work if count > 1)

    def test_work_that_goes_on_after_a_stop_is_one(self) -> None:
        stopped = work(1, 0.0, 0.1, 10.0, 10.1)
        other = work(2, *(5.0 + 0.1 * step for step in range(100)))
        assert overlaps([*stopped, *other]) == {"x": pytest.approx(0.1)}

    def test_one_after_the_other_and_different_items_have_none(self) -> None:
        assert overlaps([*work(1, 0.0, 0.2), *work(2, 0.2, 0.4), *work(3, 0.0, 0.4, item="y")]) == {}


@given(SPANS)
def test_idle_times_are_the_instants_at_which_nobody_works(spans: list[Interval]) -> None:
    since, until = 5, 25
    nobody = [not any(begin <= at < end for begin, end, _ in spans) for at in range(since, until)]
    assert sum(idle(spans, since, until)) == sum(nobody)


def test_a_reader_knows_who_is_at_work(tmp_path: Path) -> None:
    reader = Reader(tmp_path / "record")
    writer = Writer(tmp_path / "record", lambda: 1.5)
    with writer.work("x"):
        writer.write("x", STEP)
        reader.read()
        assert list(reader.workers) == ["x"]
    reader.read()
    assert reader.workers == {}
    assert [(entry.at, entry.event) for entry in reader.entries] == [(1.5, BEGIN), (1.5, STEP), (1.5, END)]
    reader.close()


def a_run(system: str) -> dict[str, Any]:
    """The one at work is struck at 100; another begins at 104, and the first one goes on from 110 to 111."""
    work = [[90.0, 100.0, 1], [104.0, 120.0, 2], [110.0, 111.0, 1]]
    return {"system": system, "packets": 7.0, "faults": {"stop": [100.0, 115.0]}, "work": work}


@pytest.mark.slow
def test_a_fault_is_summarized_by_the_seconds_with_two_workers_and_with_none(tmp_path: Path) -> None:
    found = summarize_fault(a_run("plain"), "stop")
    assert found == {"nobody_seconds": 4, "two_seconds": 1, "packets_per_second": 7}
    plot_faults([a_run("plain"), a_run("election")], tmp_path)
    assert "Election" in (tmp_path / "figure.svg").read_text()


def test_without_root_rights_the_benchmark_names_the_problem(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(faults, "obstacle", lambda: "only root may make network namespaces")
    monkeypatch.setattr(sys, "argv", ["faults"])
    assert faults.main() == 3
    assert "no network to break: only root may" in capsys.readouterr().err
