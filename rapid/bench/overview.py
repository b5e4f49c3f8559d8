"""The result that ``rapid bench run`` prints at its end. It needs no extra."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median

from rapid.agent.table import table
from rapid.bench.plots import OVER_SIZES
from rapid.bench.results import FAULTS, measure_others
from rapid.bench.sections import Section
from rapid.bench.store import OK
from rapid.bench.tables import find_title, format_number

BUSY = 10.0
"""The percentage of the machine above which other programs distort the times."""
HEADERS = ("EXPERIMENT", "SYSTEM", "N", "RUNS", "MEASURED", "MEDIAN", "RANGE")
_QUANTITIES = OVER_SIZES | {name: ("removal_seconds", *OVER_SIZES[name]) for name in FAULTS}


def format_overview(found: Sequence[Section]) -> list[str]:
    """Return a table with the main quantities of each experiment, system and size."""
    rows = []
    for section in found:
        experiment = section.conditions.experiment
        for number, name in enumerate(_QUANTITIES[experiment]):
            for cell in section.cells:
                values = cell.column(name)
                # a system without results keeps one row, which says why
                if values or number == 0:
                    run = cell.runs[0]
                    case = [experiment, run.layout.annotate(run.system), str(cell.nodes), cell.outcome]
                    rows.append([*case, find_title(name), *_summarize(values)])
    return table(HEADERS, rows) if rows else []


def warn_of_others(found: Sequence[Section]) -> str | None:
    """Return a warning if other programs used the machine during a successful run."""
    runs = (run for section in found for cell in section.cells for run in cell.runs if run.outcome == OK)
    shares = [share for run in runs if (share := measure_others(run)) is not None]
    if not (busy := [share for share in shares if share > BUSY]):
        return None
    return (
        f"other programs used up to {max(busy):.0f} % of the machine in {len(busy)} of {len(shares)}"
        " measurements, so the times are too high; stop them and run again"
    )


def _summarize(values: Sequence[float]) -> tuple[str, str]:
    if not values:
        return "-", ""
    middle, least, most = (format_number(pick(values)) for pick in (median, min, max))
    return middle, f"{least} to {most}" if len(values) > 1 else ""
