"""Which system or commit is better, by how much, and how sure that is."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from rapid.bench.ratio import difference
from rapid.bench.runs import load
from rapid.bench.sections import sections
from rapid.bench.store import Store
from rapid.bench.summary import summary
from rapid.cli import main

from .fakes import ORIGIN, bootstrap_of_three


@pytest.mark.parametrize(
    ("before", "after", "shown", "certainty"),
    [
        ([1.0, 1.1, 1.2, 1.3, 1.4], [2.4, 2.5, 2.6, 2.7, 2.8], "+117 %", "clear (p = 0.012)"),
        ([2.0, 2.1, 2.2], [1.0, 1.1, 1.2], "-48 %", "likely (p = 0.081)"),
        ([1.0], [2.0], "+100 %", "not sure (p = 1)"),
        ([1.0, 2.0, 3.0], [1.0, 2.0, 3.0], "+0 %", "not sure (p = 1)"),
    ],
)
def test_a_difference(before: list[float], after: list[float], shown: str, certainty: str) -> None:
    found = difference(before, after)
    assert (str(found), found.certainty) == (shown, certainty)


def test_a_share_of_nothing_is_not_shown() -> None:
    assert difference([0.0, 0.0], [1.0, 2.0]).share is None
    assert difference([0.0, 0.0], [0.0, 0.0]).share == 0


def test_the_summary_names_the_best_and_the_next(tmp_path: Path) -> None:
    with Store(tmp_path / "db") as store:
        session = store.session(ORIGIN)
        for number in range(1, 4):
            bootstrap_of_three(store, session, "rapid", number)
            bootstrap_of_three(store, session, "kinship", number)
        _, [row] = summary(sections(load(store), compare_commits=False))
    assert row[:4] == ["bootstrap (warm)", "settle 1", "3", "seconds until all see all"]
    assert {row[4], row[6]} == {"rapid 1", "kinship 1"}
    assert row[-3:-1] == ["+0 %", "not sure (p = 1)"]


def test_two_commits_are_compared(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    one, other = tmp_path / "one", tmp_path / "other"
    with Store(one) as store:
        bootstrap_of_three(store, store.session(ORIGIN))
    assert main(["bench", "compare", str(one)]) == 2
    assert "no commit to compare: 1 measured" in capsys.readouterr().err
    with Store(other) as store:
        bootstrap_of_three(store, store.session(replace(ORIGIN, code="bbbb", cores=4)))
    assert main(["bench", "compare", str(one), str(other)]) == 0
    printed = capsys.readouterr()
    assert "before  commit aaaa; " in printed.out
    assert "after   commit bbbb; " in printed.out
    assert "seconds until all see all" in printed.out
    assert "the machines differ" in printed.err
    with Store(one) as store:
        bootstrap_of_three(store, store.session(replace(ORIGIN, code="cccc")))
    assert main(["bench", "compare", str(one)]) == 0
    assert "after   commit cccc; " in capsys.readouterr().out
