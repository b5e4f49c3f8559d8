"""The sentences that open a report: one for each comparison."""

from statistics import median

from rapid._tools.bench.comparison import Pair, find_headline, pair_series
from rapid._tools.bench.ratio import UNDECIDED, estimate_ratio, format_bound
from rapid._tools.bench.results import DURATIONS
from rapid._tools.bench.sections import Cell, Section
from rapid._tools.bench.tables import find_title, format_number


def list_sentences(section: Section) -> list[str]:
    """Summarize an experiment's benchmark results in sentences, such as "With 100 members, ...".

    There is one for each comparison, each series without a comparison, and each system that did not run.
    """
    name, pairs = find_headline(section.conditions.experiment), list(pair_series(section))
    sentences = []
    for nodes in section.sizes():
        cells = [cell for cell in section.cells if cell.nodes == nodes and cell.counted]
        if any(cell.runs[0].measurements for cell in cells):  # a script's rows measure different things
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
    """Return a sentence that compares the medians of the quantity ``name`` in two series of runs."""
    if not all(cell.column(name) for cell in pair):
        return _compare_unfinished(pair, name)
    # the medians are those of the tables, although the verdict may need the disturbed runs too
    pair = Pair(*sorted(pair, key=lambda cell: median(cell.column(name))))
    low, high = (cell.name for cell in pair)
    lower, higher = (median(cell.column(name)) for cell in pair)
    below, above = format_number(lower), format_number(higher)
    if not _is_time(name):
        text = f"{high} had {above} and {low} had {below} ({find_title(name)})"
    elif (factor := _divide_as_printed(higher, lower)) is None:
        text = f"{high} took {above} s and {low} took {below} s"
    else:
        text = (
            f"{high} took {factor:,.{int(factor < 10)}f} times as long as {low} ({above} s against {below} s)"
        )
    verdict = estimate_ratio(*pair.read(name)).verdict
    if verdict.startswith(UNDECIDED):
        return (
            f"the runs cannot tell {high} from {low}{verdict.removeprefix(UNDECIDED)}. At the median, {text}"
        )
    if verdict == "lower":  # the verdict weighs all runs, so it can contradict the medians
        return f"{text}, but over all runs {high} has the lower result"
    return text if verdict == "higher" else f"{text}; over all runs, they are {verdict}"


def _compare_unfinished(pair: Pair, name: str) -> str:
    """Return a sentence that compares two series of runs, of which at least one has no result."""
    for low, high in (pair, reversed(pair)):
        if name in DURATIONS and high.waits and low.column(name):
            bound = _divide_as_printed(min(high.waits), median(low.column(name)))
            if bound is not None and bound >= 1:
                factor = f"{high.name} took at least {format_bound(bound)} times as long as {low.name}"
                return f"{factor}: {_describe(high, name)}, and {_describe(low, name)}"
    return " and ".join(_describe(cell, name) for cell in pair)


def _divide_as_printed(dividend: float, divisor: float) -> float | None:
    """Return the quotient that a reader gets from the rounded figures, or None if the divisor rounds to 0."""
    above, below = (float(format_number(value).replace(",", "")) for value in (dividend, divisor))
    return above / below if below else None


def _qualify(*cells: Cell) -> str:
    """Return the caveats of these series in brackets, such as failed or disturbed runs."""
    notes = [f"{cell.name}: {cell.trouble}" for cell in cells if cell.trouble]
    if all(cell.trouble == "all disturbed" for cell in cells):
        notes = ["all disturbed"]
    if any(cell.runs[0].is_simulated for cell in cells):
        notes.append("simulated")
    notes += ["not in turn"] * (len(cells) > 1 and not Pair(*cells).ran_in_turn)
    return f" [{'; '.join(notes)}]" if notes else ""


def _is_time(name: str) -> bool:
    return name.endswith("_seconds")
