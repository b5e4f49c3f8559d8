"""The README's headline figures are those of the performance page."""

import re
from collections import defaultdict

import pytest

from benchmarks.paper.documents import MARKED
from benchmarks.paper.page import TABLES
from benchmarks.paper.results import Results
from benchmarks.paper.tables import Figure
from rapid._tools.bench.tables import NOTHING

from .blocks import ROOT

RANGE = re.compile(r" \([\d.,]+ to [\d.,]+\)")
SYSTEMS = {
    "Rapid": "rapid",
    "memberlist": "memberlist",
    "kinship": "kinship-raised",
    "bare grpcio": "bare grpcio",
}


def list_comparisons(text):
    """Yield the medians of each quantity in the marked tables, by system."""
    for match in MARKED.finditer(RANGE.sub("", text)):
        lines = (line for line in match["content"].splitlines() if line.startswith("| "))
        header, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
        yield from (dict(zip(header[1:], row[1:], strict=True)) for row in rows)
        groups = defaultdict(dict)  # from rows that are named "case, system"
        for name, *cells in rows:
            case, _, system = name.rpartition(", ")
            for column, cell in enumerate(cells):
                groups[case, column][system] = cell
        yield from groups.values()


def is_repeated(readme, page):
    """Return whether the page repeats each row of the README's table."""
    rows = [row for row in list_comparisons(readme) if row.keys() <= SYSTEMS.keys()]
    assert rows
    wanted = ({(SYSTEMS[name], cell) for name, cell in row.items() if cell != NOTHING} for row in rows)
    return all(any(row <= found.items() for found in list_comparisons(page)) for row in wanted)


def test_the_headline_figures_are_those_of_the_performance_page():
    readme, page = (
        (ROOT / name).read_text(encoding="utf-8") for name in ("README.md", "docs/internals/performance.md")
    )
    assert is_repeated(readme, page), "make paper OPTIONS=--write-docs writes both"
    assert not RANGE.search(readme)


def test_the_failover_times_are_those_of_the_performance_page():
    def read_rows(path, name):
        text = RANGE.sub("", (ROOT / path).read_text(encoding="utf-8"))
        [table] = [match["content"] for match in MARKED.finditer(text) if match["name"] == name]
        _, *rows = (line.split("|")[1:-1] for line in table.splitlines() if line.startswith("| "))
        return {system: [cell.split(", ")[0].strip() for cell in cells[-3:]] for system, *cells in rows}

    readme, page = read_rows("README.md", "failover"), read_rows("docs/internals/performance.md", "exclusive")
    assert len(readme) == 2
    assert readme == {system: page[system.replace("Rapid's ", "")] for system in readme}


@pytest.mark.parametrize(
    ("ours", "theirs", "expected"),
    [("1.8", "14", True), ("1.7", "14", False), ("14", "1.8", False), ("0.9", "14", False)],
)
def test_the_check_finds_a_figure_that_differs(ours, theirs, expected):
    readme = f"| | Rapid | memberlist |\n|---|---|---|\n| crash | {ours} | {theirs} |"
    page = "| | rapid | memberlist |\n|---|---|---|\n| bootstrap | 0.9 | 4 |\n| crash | 1.8 (1.7 to 2) | 14 |"
    marked = (f"<!-- figures: name -->\n{table}\n<!-- end -->" for table in (readme, page))
    assert is_repeated(*marked) == expected


def test_the_generator_omits_the_ranges_only_in_the_headline(tmp_path):
    for name, expected in (("headline", "| 2 |"), ("peers", "| 2 (1 to 3) |")):
        table = TABLES[name](Results.read(tmp_path))
        table.header, table.rows = ["figure"], [[Figure([1, 2, 3])]]
        assert table.format().splitlines()[-1] == expected
