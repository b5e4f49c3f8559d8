"""The summary table of a report: the best system of each experiment, and every failed or disturbed run."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from operator import truediv
from statistics import median

from rapid._tools.bench.comparison import Pair, find_headline
from rapid._tools.bench.ratio import format_change
from rapid._tools.bench.sections import Cell, Conditions, Section, tell_apart
from rapid._tools.bench.tables import NOTHING, find_title, format_number, spread

HEADER = (
    *("experiment", "conditions", "N", "measured", "best", "median", "next", "median"),
    *("difference", "ratio", "verdict", "failed or disturbed runs"),
)
_VERDICTS = {"higher": "the best is ahead", "lower": "over all runs, the next is ahead"}
INTRODUCTION = (
    "The best system of each experiment and size has the smallest share of failed runs, and then the smallest"
    " median. The next system is compared with the best: the difference is that of their medians, and the"
    " ratio that of their geometric means, with the disturbed runs if too few would remain without them."
    " Where the runs cannot tell them apart, their order may be chance. Simulated systems are not ranked."
)


def summary(sections: Sequence[Section]) -> tuple[Sequence[str], list[list[str]]]:
    """Return the header and rows of a table that ranks the systems for each experiment and cluster size."""
    rows = []
    for section, conditions in zip(sections, tell_apart(sections), strict=True):
        name = find_headline(section.conditions.experiment)
        for nodes in sorted({cell.nodes for cell in section.cells}):
            cells = [cell for cell in section.cells if cell.nodes == nodes]
            ranked = [cell for cell in cells if cell.column(name) and any(run.is_real for run in cell.runs)]
            failures = {cell: _count_failures(cell, section, sections) for cell in cells}
            ranked.sort(key=lambda cell: (truediv(*failures[cell]), median(cell.column(name))))
            if ranked:
                ranked += [cell for cell in cells if cell.waits and cell.runs[0].is_real]
            trouble = "; ".join(f"{cell.label}: {cell.trouble}" for cell in cells if cell.trouble)
            if len(cells) > 1 and trouble and len({cell.trouble for cell in cells}) == 1:
                trouble = f"each system: {cells[0].trouble}"
            if ranked or trouble:
                title = find_title(name) if ranked else NOTHING
                rows.append(
                    [section.case, conditions, str(nodes), title, *_lead(ranked, name, failures), trouble]
                )
    return HEADER, rows


def _count_failures(cell: Cell, section: Section, sections: Sequence[Section]) -> tuple[int, int]:
    """Count a series' failed and total runs under all timeouts, so that a longer one hides no failure."""
    alike = [
        other
        for one in sections
        if _without_limit(one.conditions) == _without_limit(section.conditions)
        for other in one.cells
        if (other.runs[0].describe(), other.nodes) == (cell.runs[0].describe(), cell.nodes)
        and (other is cell or one is not section)
    ]
    return sum(other.failed for other in alike), sum(len(other.counted) for other in alike)


def _without_limit(conditions: Conditions) -> Conditions:
    return replace(conditions, circumstances=conditions.circumstances._replace(limit=None))


def _lead(ranked: Sequence[Cell], name: str, failures: Mapping[Cell, tuple[int, int]]) -> Iterator[str]:
    for cell in ranked[:2]:
        failed, runs = failures[cell]
        limits = ", counting other limits" if runs > len(cell.counted) else ""
        yield from (
            cell.label + (f" ({failed} of {runs} failed{limits})" if failed else ""),
            f"over {format_number(min(cell.waits))}" if cell.waits else spread(cell.column(name)),
        )
    if len(ranked) < 2:
        yield from [""] * (7 - 2 * len(ranked))
    else:
        best, second = ranked[:2]
        _, ratio, verdict = Pair(best, second).compare(name)
        yield from (
            format_change(best.column(name), second.column(name)),
            ratio,
            _VERDICTS.get(verdict, verdict),
        )
