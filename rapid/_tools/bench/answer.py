"""The sentences that open a report: one for each comparison."""

from __future__ import annotations

from statistics import median

from rapid._tools.bench.comparison import Pair, find_headline, pair_series
from rapid._tools.bench.ratio import UNDECIDED, estimate_ratio, format_bound
from rapid._tools.bench.results import DURATIONS
from rapid._tools.bench.sections import Cell, Section
from rapid._tools.bench.tables import find_title, format_number


def list_sentences(section: Section) -> list[str]:
    """Return a sentence for each comparison, for each series that has none, and for each missing system."""
    name, pairs = find_headline(section.conditions.experiment), list(pair_series(section))
    sentences = []
    for nodes in section.sizes():
        cells = [cell for cell in section.cells if cell.nodes == nodes and cell.counted]
        if any(cell.runs[0].measurements for cell in cells):  # a script's cases are no variants of each other
            continue
        own = [pair for pair in pairs if pair.after.nodes == nodes]
        alone = [cell for cell in cells if not any(cell in pair for pair in own)]
        clauses = [_compare(pair, name) + _qualify(*pair) for pair in own]
        clauses += [_describe(cell, name) + _qualify(cell) for cell in alone]
        sentences += [f"With {nodes:,} members, {clause}." for clause in clauses]
    ran = {cell.name for cell in section.cells if cell.counted}
    absent = (cell for cell in section.cells if cell.name not in ran and cell.problems())
    return sentences + list(
        dict.fromkeys(f"{cell.name} has no result ({cell.problems()[0]})." for cell in absent)
    )


def _describe(cell: Cell, name: str) -> str:
    if values := cell.column(name):
        unit = " s" if _is_time(name) else f" ({find_title(name)})"
        return f"{cell.name} {'took' if _is_time(name) else 'had'} {format_number(median(values))}{unit}"
    if name in DURATIONS and cell.waits:
        return f"{cell.name} did not finish within {format_number(min(cell.waits))} s"
    return f"{cell.name} had no successful run"


def _compare(pair: Pair, name: str) -> str:
    """Compare two series. The one with the higher result comes first, so that every factor is above 1."""
    for ordered in (pair, Pair(pair.after, pair.before)):
        if (bound := ordered.find_bound(name)) is not None:
            low, high = ordered
            factor = f"{high.name} took at least {format_bound(bound)} times as long as {low.name}"
            return f"{factor}: {_describe(high, name)}, and {_describe(low, name)}"
    if not all(pair.read(name)):
        return " and ".join(_describe(cell, name) for cell in pair)
    if (estimate_ratio(*pair.read(name)).value or 1) < 1:
        pair = Pair(pair.after, pair.before)
    ratio = estimate_ratio(*pair.read(name))
    lower, higher = (format_number(median(sample)) for sample in pair.read(name))
    if _is_time(name) and ratio.value is not None:
        text = (
            f"{pair.after.name} took {format_number(ratio.value, 2)} times as long as {pair.before.name}"
            f" ({higher} s against {lower} s)"
        )
    else:
        text = f"{pair.after.name} had {higher} and {pair.before.name} had {lower} ({find_title(name)})"
    if ratio.verdict.startswith(UNDECIDED):
        return f"{text}, but {ratio.verdict}"
    return text if ratio.verdict in ("higher", "lower") else f"{text}, which is {ratio.verdict}"


def _qualify(*cells: Cell) -> str:
    """Return what weakens a statement about these series, in brackets."""
    notes = [f"{cell.name}: {cell.trouble}" for cell in cells if cell.trouble]
    if all(cell.trouble == "all disturbed" for cell in cells):
        notes = ["all disturbed"]
    notes += ["simulated"] * any(cell.runs[0].is_simulated for cell in cells)
    notes += ["not in turn"] * (len(cells) > 1 and not Pair(*cells).ran_in_turn)
    return f" [{'; '.join(notes)}]" if notes else ""


def _is_time(name: str) -> bool:
    return name.endswith("_seconds")
