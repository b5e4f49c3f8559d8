"""Which system or commit is better, by how much, and how sure that is."""

from dataclasses import replace
from pathlib import Path

import pytest

from rapid._tools.bench.comparison import comparison, pair_series
from rapid._tools.bench.ratio import UNDECIDED, format_change
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import Store
from rapid._tools.bench.summary import summary
from rapid._tools.bench.tables import NOTHING
from rapid.cli import main

from .fakes import ORIGIN, bootstrap_of_three, timed_bootstrap


@pytest.mark.parametrize(
    ("before", "after", "shown"),
    [
        ([1.0, 1.1, 1.2, 1.3, 1.4], [2.4, 2.5, 2.6, 2.7, 2.8], "+117 %"),
        ([2.0, 2.1, 2.2], [1.0, 1.1, 1.2], "-48 %"),
        ([0.0, 0.0], [0.0, 0.0], "+0 %"),
        ([0.0, 0.0], [1.0, 2.0], NOTHING),
    ],
)
def test_a_difference(before: list[float], after: list[float], shown: str) -> None:
    assert format_change(before, after) == shown


@pytest.mark.parametrize(("slower", "verdict"), [((1.3, 1.5, 1.9), UNDECIDED), ((3.0, 3.1, 3.3), "higher")])
def test_the_summary_and_compare_give_one_verdict(store, slower, verdict):
    session = store.session(ORIGIN)
    for ours, theirs in zip((1.0, 1.1, 1.2), slower, strict=True):
        timed_bootstrap(store, session, ours)
        timed_bootstrap(store, session, theirs, system="kinship")
    (section,) = sections(load(store), compare_commits=False)
    _, [row] = summary([section])
    assert [*row[-4:-2], verdict] == comparison(pair_series(section))[0][-4:-1]
    assert row[-2] == {"higher": "the best is ahead"}.get(verdict, verdict)


def test_the_summary_names_the_best_and_the_next(tmp_path: Path) -> None:
    with Store(tmp_path / "db") as store:
        session = store.session(ORIGIN)
        for number in range(1, 4):
            bootstrap_of_three(store, session, "rapid", number)
            bootstrap_of_three(store, session, "kinship", number)
        _, [row] = summary(sections(load(store), compare_commits=False))
    assert row[:4] == ["bootstrap (warm)", "settle 1", "3", "seconds to form the cluster"]
    assert {row[4], row[6]} == {"rapid 1", "kinship 1"}
    assert (row[-4], row[-2]) == ("+0 %", UNDECIDED)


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
    assert "seconds to form the cluster" in printed.out
    assert "the machines differ" in printed.err
    with Store(one) as store:
        bootstrap_of_three(store, store.session(replace(ORIGIN, code="cccc")))
    assert main(["bench", "compare", str(one)]) == 0
    assert "after   commit cccc; " in capsys.readouterr().out
