"""The README's headline figures are those of the performance page."""

import re

import pytest

from benchmarks.paper.documents import MARKED
from benchmarks.paper.page import TABLES
from benchmarks.paper.results import Results
from benchmarks.paper.tables import Figure

from .blocks import ROOT

NUMBER = re.compile(r"\d+(?:[.,]\d+)*")
RANGE = re.compile(r" \([\d.,]+ to [\d.,]+\)")


def read_tables(text):
    """Return the cells of each marked table, by row, without the header and the first column."""
    return [
        [line.split("|")[2:-1] for line in match["content"].splitlines() if line.startswith("| ")][1:]
        for match in MARKED.finditer(text)
    ]


def is_repeated(readme, page):
    """Return whether the page repeats each column of the README's table."""
    (headline,) = read_tables(readme)
    assert headline
    return all(has_figures(page, NUMBER.findall("".join(cells))) for cells in zip(*headline, strict=True))


def has_figures(page, figures):
    """Return whether one row or column of the page has all these medians, in their order."""
    assert figures
    for rows in read_tables(page):
        for cells in (*rows, *zip(*rows, strict=True)):
            left = (figure for cell in cells for figure in NUMBER.findall(RANGE.sub("", cell)))
            if all(figure in left for figure in figures):
                return True
    return False


def test_the_headline_figures_are_those_of_the_performance_page():
    readme, page = (
        (ROOT / name).read_text(encoding="utf-8") for name in ("README.md", "docs/internals/performance.md")
    )
    assert is_repeated(readme, page), "make paper OPTIONS=--write-docs writes both"
    assert not RANGE.search(readme)


@pytest.mark.parametrize(
    ("bootstrap", "crash", "expected"),
    [("0.9", "1.8", True), ("0.9", "1.7", False), ("1.8", "0.9", False), ("0.9", "14", False)],
)
def test_the_check_finds_a_figure_that_differs(bootstrap, crash, expected):
    readme = f"| quantity | result |\n|---|---|\n| forming 100 | {bootstrap} s |\n| crash | {crash} s |"
    page = "| | rapid | other |\n|---|---|---|\n| bootstrap | 0.9 | 4 |\n| crash | 1.8 (1.7 to 2) | 14 |"
    marked = (f"<!-- figures: name -->\n{table}\n<!-- end -->" for table in (readme, page))
    assert is_repeated(*marked) == expected


def test_the_generator_omits_the_ranges_only_in_the_headline(tmp_path):
    for name, expected in (("headline", "| 2 |"), ("peers", "| 2 (1 to 3) |")):
        table = TABLES[name](Results.read(tmp_path))
        table.header, table.rows = ["figure"], [[Figure([1, 2, 3])]]
        assert table.format().splitlines()[-1] == expected
