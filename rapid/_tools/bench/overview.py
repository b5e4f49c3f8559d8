"""The result that ``rapid bench run`` prints at its end. It needs no extra."""

from collections.abc import Sequence
from statistics import median

from rapid._tools.agent.table import table
from rapid._tools.bench.comparison import RATIO_HEADERS, tabulate_ratios
from rapid._tools.bench.experiments import START
from rapid._tools.bench.plots import OVER_SIZES
from rapid._tools.bench.ratio import METHOD
from rapid._tools.bench.results import FAULTS, is_disturbed, measure_others
from rapid._tools.bench.sections import Cell, Section, list_caveats
from rapid._tools.bench.tables import find_title, format_number

HEADERS = ("EXPERIMENT", "SYSTEM", "N", "RUNS", "MEASURED", "MEDIAN", "RANGE", "NOTE")
_TIMES = dict.fromkeys(START, "bootstrap_seconds") | dict.fromkeys(FAULTS, "removal_seconds")
_QUANTITIES = OVER_SIZES | {name: (seconds, *OVER_SIZES[name]) for name, seconds in _TIMES.items()}


def format_overview(found: Sequence[Section]) -> list[str]:
    """Return a table with the main quantities of each experiment, series and size."""
    rows = []
    for section in found:
        experiment = section.conditions.experiment
        for number, name in enumerate(_QUANTITIES[experiment]):
            for cell in section.cells:
                values = cell.column(name)
                # a system without results keeps one row, which says why
                if values or number == 0:
                    case = [
                        experiment,
                        cell.runs[0].layout.annotate(cell.name),
                        str(cell.nodes),
                        cell.outcome,
                    ]
                    rows.append([*case, find_title(name), *_summarize(values), _annotate(cell)])
    return table(HEADERS, rows) if rows else []


def format_results(found: Sequence[Section]) -> str:
    """Format benchmark results as text: the overview table, the ratios, and the limits of simulations."""
    parts = ["\n".join(format_overview(found))]
    if ratios := tabulate_ratios(found):
        parts += ["\n".join(table(RATIO_HEADERS, ratios)), METHOD]
    parts += list_caveats(cell for section in found for cell in section.cells)
    return "\n\n".join(filter(None, parts))


def warn_of_others(found: Sequence[Section]) -> str | None:
    """Return a warning if other programs used the machine during a successful run."""
    runs = [run for section in found for cell in section.cells for run in cell.successful if run.is_real]
    if not (busy := [measure_others(run) or 0.0 for run in runs if is_disturbed(run)]):
        return None
    return (
        f"other programs used up to {max(busy):.0f} % of the machine in {len(busy)} of {len(runs)}"
        " measurements, whose times are too high; stop them and run again, without --resume"
    )


def _annotate(cell: Cell) -> str:
    run = cell.runs[0]
    if not cell.counted:
        return ""
    start = "simulated" if run.is_simulated else START.get(run.experiment)
    spread = f"spread over {run.spread:g} s" if run.spread and run.experiment in START else ""
    return "; ".join(filter(None, (start, spread, cell.distinction, cell.disturbance)))


def _summarize(values: Sequence[float]) -> tuple[str, str]:
    if not values:
        return "-", ""
    middle, least, most = (format_number(pick(values)) for pick in (median, min, max))
    return middle, f"{least} to {most}" if len(values) > 1 else ""
