"""Tables for people, and their styles at a terminal only."""

import pytest

from rapid._tools.agent.printable import natural
from rapid._tools.agent.table import BOLD, GREEN, styled, table


def test_columns_are_aligned_and_empty_ones_left_out() -> None:
    assert table(["NAME", "NOTE", "N"], [["a", "", 1], ["longer", "", 22]], indent="  ") == [
        "  NAME    N",
        "  a       1",
        "  longer  22",
    ]


def test_cells_cannot_control_the_terminal() -> None:
    assert table(["X"], [["a\n\x1b[2J"]])[1] == r"a\x0a\x1b[2J"


def test_there_are_styles_only_at_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("NO_COLOR", raising=False)
    monkeypatch.setenv("TERM", "xterm")
    assert styled("a", BOLD) == "a"
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    assert styled("a", BOLD, GREEN) == "\x1b[1;32ma\x1b[0m"
    assert styled("a") == "a"
    monkeypatch.setenv("NO_COLOR", "1")
    assert styled("a", BOLD) == "a"


def test_numbers_in_names_are_sorted_as_numbers() -> None:
    names = ["10.0.0.10:7400", "10.0.0.9:7400", "10.0.0.9:80"]
    assert sorted(names, key=natural) == ["10.0.0.9:80", "10.0.0.9:7400", "10.0.0.10:7400"]
