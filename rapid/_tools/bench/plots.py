"""The detailed figures of a section, and the series that all figures share."""

import statistics
from collections.abc import Iterator, Mapping, Sequence
from itertools import cycle
from math import inf
from textwrap import fill
from typing import Any

lazy from matplotlib.axes import Axes
lazy from matplotlib.figure import Figure

from rapid._tools.bench.comparison import find_headline
from rapid._tools.bench.drawing import FONT, WIDTH, Plot, create_figure, finish
from rapid._tools.bench.experiments import COLD, NOISE, START
from rapid._tools.bench.published import cite
from rapid._tools.bench.results import BEGIN, FAULTS
from rapid._tools.bench.runs import Process, Run
from rapid._tools.bench.sections import Cell, Section, count_runs, list_caveats
from rapid._tools.bench.store import OK
from rapid._tools.bench.tables import HEADINGS, find_title
from rapid._tools.bench.trial import FAULTY

TIMES_OF = {
    "bootstrap": "seconds from the release of all joiners to a process's first view of all",
    COLD: "seconds from the start of the first process to a process's first view of all",
    "freeze": "seconds from the silence to a survivor's first view of the right size",
    "crash": "seconds from the kill to a survivor's first view of the right size",
    **dict.fromkeys(FAULTS, "seconds from the beginning of the fault until another removed the faulty one"),
}
OVER_SIZES = {
    "bootstrap": ("bootstrap_sizes",),
    COLD: ("cpu_seconds",),
    "crash": ("crash_seconds", "crash_views"),
    "freeze": ("crash_seconds", "crash_views"),
    "idle": ("idle_cpu", "idle_bytes", "pss_mb"),
    "churn": ("restart_seconds", "restart_views"),
    **dict.fromkeys(FAULTS, ("removed_by", "fault_views", "healthy_removals")),
    **dict.fromkeys(NOISE, ("healthy_removed", "repair_seconds")),
}
_EVENTS = {
    "bootstrap": "the joiners could begin",
    COLD: "the first process started",
    "crash": "the kill",
    "freeze": "the freeze",
    "churn": "the first restart",
}
FAILURES = {"crash": "killed", "freeze": "frozen"}
_COLOURS = {
    "rapid-embedded": "tab:blue",
    "memberlist": "tab:orange",
    "kinship-raised": "tab:green",
    "zookeeper": "tab:red",
    "rapid-voters": "tab:purple",
    "casty": "tab:brown",
    "pekko": "tab:pink",
    "kinship": "tab:olive",
    "rapid": "tab:cyan",
}
_SPARE_COLOURS = ("navy", "gold", "dimgray", "magenta", "teal", "maroon", "lime", "black", "salmon", "indigo")
WIDE = 20
"""The ratio of the largest to the smallest time above which the axis is logarithmic."""
MARKERS = "os^Dv"
_SET_UPS = {"kinship": "default connection limit", "kinship-raised": "raised connection limit"}


def plots(section: Section) -> Iterator[Plot]:
    """Yield every figure for which the section has data, except those that open the report."""
    if not section.sizes():
        return
    experiment = section.conditions.experiment
    if experiment in TIMES_OF and any(time is not None for cell in section.cells for time in cell.times):
        yield _distributions(section, TIMES_OF[experiment])
    if any(cell.column(name) for cell in section.cells for name in OVER_SIZES.get(experiment, ())):
        yield _over_sizes(section, OVER_SIZES[experiment])
    is_answered = experiment in START or experiment in FAILURES
    if experiment in BEGIN and not is_answered and (shown := list(_list_samples(section))):
        yield plot_view_sizes(shown, BEGIN[experiment], section.qualify(name_case(shown[0])))


def _distributions(section: Section, what: str) -> Plot:
    """Plot the share of processes that have reached the expected view over time, for each cluster size."""
    cells = [cell for cell in section.cells if cell.times]
    # simulated sizes far beyond those of processes would need panels of their own
    real = sorted({cell.nodes for cell in cells if any(run.is_real for run in cell.counted)})
    real = real or sorted({cell.nodes for cell in cells})
    figure, lines = create_figure(max(WIDTH, 3.2 * len(real)), 3.2), {}
    panels = figure.subplots(1, len(real), sharex=True, sharey=True, squeeze=False)[0]
    cells = [cell for cell in cells if cell.nodes in real]
    for panel, nodes in zip(panels, real, strict=True):
        shown = [cell for cell in cells if cell.nodes == nodes]
        for cell in shown:
            times = cell.times
            reached = sorted(time for time in times if time is not None)
            shares = [(count + 1) / len(times) for count in range(len(reached))]
            style = choose_style(section, cell)
            (lines[cell.label],) = panel.step([0.0, *reached], [0.0, *shares], where="post", **style)
        panel.set(title=f"{nodes:,} members", xlabel="seconds", ylim=(0, 1.02))
    _time_axis(panels[0], [time for cell in cells for time in cell.times if time is not None])
    panels[0].set_ylabel("share with the final view")
    _finish(figure, section, cells, lines)
    sizes = ", ".join(map(str, real))
    runs = count_runs(cells, lambda cell: len(cell.used) + cell.failed)
    caption = f"Distribution of the {what}; N = {sizes}; {runs}."
    caption += cite(section.conditions.experiment, "distribution")
    if section.failed():
        caption += " Failed runs are among them: a process that never had that view keeps its curve below 1."
    return Plot(figure, " ".join([caption, *list_caveats(cells)]), "distribution")


def _over_sizes(section: Section, names: tuple[str, ...]) -> Plot:
    """Plot results against cluster size: medians, with bars from minimum to maximum."""
    shown = [name for name in names if any(cell.column(name) for cell in section.cells)]
    counted, sizes = [cell for cell in section.cells if cell.counted], section.sizes()
    labels = list(dict.fromkeys(cell.label for cell in counted))
    figure, lines = create_figure(max(WIDTH, 3.8 * len(shown)), 3.4), {}
    # the series stand side by side, so that equal values and their bars stay visible
    width = max(2.0, sizes[-1] / sizes[0])
    gap = width ** min(0.025, 0.15 / len(labels))
    for panel, name in zip(figure.subplots(1, len(shown), squeeze=False)[0], shown, strict=True):
        for number, label in enumerate(labels):
            series = [cell for cell in counted if cell.label == label]
            cells = [cell for cell in series if cell.column(name)]
            columns = [cell.column(name) for cell in cells]
            middle = [statistics.median(column) for column in columns]
            below = [median - min(column) for median, column in zip(middle, columns, strict=True)]
            above = [max(column) - median for median, column in zip(middle, columns, strict=True)]
            places = [cell.nodes * gap ** (number - (len(labels) - 1) / 2) for cell in cells]
            style = choose_style(section, series[0]) | {"marker": MARKERS[number % len(MARKERS)]}
            lines[label] = panel.errorbar(places, middle, [below, above], capsize=3, **style)[0]
        panel.set_title(fill(find_title(name), 32))
        mark_sizes(panel, sizes)
        highest = max(value for cell in counted for value in cell.column(name))
        panel.set(xlim=(sizes[0] / width**0.15, sizes[-1] * width**0.15))
        panel.set_ylim(0, 1.08 * highest or 1)
        if all(value == int(value) for cell in counted for value in cell.column(name)):
            panel.locator_params(axis="y", integer=True)
    _finish(figure, section, counted, lines)
    caption = (
        "Medians over the successful runs, with bars from minimum to maximum;"
        f" N = {', '.join(map(str, sizes))}; {count_medians(counted)}."
    )
    return Plot(figure, " ".join([caption, *list_caveats(counted)]), "sizes")


def count_medians(cells: Sequence[Cell]) -> str:
    """Return the number of runs behind each median, and that of the failed runs, for captions."""
    return f"{count_runs(cells, lambda cell: len(cell.used))}; {sum(c.failed for c in cells)} failed in all"


def mark_sizes(panel: Axes, sizes: Sequence[int]) -> None:
    """Put these ascending sizes on a logarithmic axis, with a label for each that has room for one."""
    labels, room = {sizes[-1]: f"{sizes[-1]:,}"}, 0.04 * len(f"{sizes[-1]:,} ")
    for size in reversed(sizes[:-1]):
        if min(labels) / size >= max(2.0, sizes[-1] / sizes[0]) ** room:
            labels[size] = f"{size:,}"
    panel.set(xscale="log", xlabel="members (logarithmic)")
    panel.set_xticks(sizes, [labels.get(size, "") for size in sizes])
    panel.minorticks_off()


def _finish(figure: Figure, section: Section, cells: Sequence[Cell], lines: Mapping[str, Any]) -> None:
    legend = {mark_label(label, cells): line for label, line in lines.items()}
    finish(figure, name_section(section, cells), legend, list_used(cells))


def name_section(section: Section, cells: Sequence[Cell]) -> str:
    """Return a figure's title: the experiment, its conditions, and the runs behind each of these series."""
    run = section.cells[0].runs[0]
    title = section.qualify(name_case(run))
    if run.experiment in START and run.joining.is_default:
        title += "; one seed; unencrypted"
    least, most = (pick((len(cell.used) or cell.failed for cell in cells), default=0) for pick in (min, max))
    runs = f"{least} to {most} runs" if least < most else f"{most} run{'' if most == 1 else 's'}"
    return f"{title}; {runs} each"


def list_used(cells: Sequence[Cell]) -> list[tuple[str, Run]]:
    """Return the runs behind the medians of these series, each with the name of its series."""
    return [(cell.name, run) for cell in cells for run in cell.used]


def choose_median(cell: Cell) -> Run:
    """Return the series' run with the median of its experiment's main quantity; of two, the higher."""
    name = find_headline(cell.runs[0].experiment)
    ranked = sorted(zip(cell.used, cell.values, strict=True), key=lambda pair: pair[1].get(name, inf))
    return ranked[len(ranked) // 2][0]


def choose_sample(cell: Cell, begin: str) -> Run | None:
    """Return the run that stands for a series: its median, or else the first that reached ``begin``."""
    return choose_median(cell) if cell.used else next((run for run in cell.counted if run.at(begin)), None)


def mark_label(label: str, cells: Sequence[Cell]) -> str:
    """Return a series' legend label, with notes on its set-up and on the runs that it leaves out."""
    series = [cell for cell in cells if cell.label == label]
    counts = {
        "failed": sum(cell.failed for cell in series),
        "disturbed, left out": sum(len(cell.successful) - len(cell.used) for cell in series),
    }
    notes = ["virtual time"] if series[0].runs[0].is_simulated else []
    notes += filter(None, [_SET_UPS.get(series[0].runs[0].system)])
    notes += [f"{count} {what}" for what, count in counts.items() if count]
    return f"{label} ({'; '.join(notes)})" if notes else label


def name_case(run: Run) -> str:
    """Return the experiment of a run for a title, with its layout."""
    title = HEADINGS.get(run.experiment, run.experiment)
    if run.spread and run.experiment in START:
        title += f", with joins spread over {run.spread:g} s"
    return run.layout.annotate(title)


def plot_view_sizes(shown: list[Run], begin: str, title: str) -> Plot:
    """Plot the size of each process's view over time, with one panel per system on the same axes."""
    experiment, columns = shown[0].experiment, min(len(shown), 3)
    rows = -(-len(shown) // columns)
    figure = create_figure(max(WIDTH, 3.8 * columns), 3.0 * rows)
    panels = figure.subplots(rows, columns, sharex=True, sharey=True, squeeze=False).flatten()
    # the margins show the sizes before the event and after the last change
    length = max(measure_length(run, begin) for run in shown)
    start, end = -0.08 * length, 1.12 * length
    for panel, run in zip(panels, shown, strict=False):
        zero = find_time(run, begin)
        # the faulty member comes last, so that no other line hides it
        for process in sorted(run.members(), key=lambda process: process.role == FAULTY):
            times, sizes = trace_sizes(process, zero, start, end, joins=experiment in START)
            color, alpha = ("C3", 1.0) if process.role == FAULTY else ("C0", max(0.08, run.nodes**-0.5))
            panel.step(times, sizes, where="post", color=color, alpha=alpha, linewidth=1.4, rasterized=True)
            panel.plot(times[1:-1], sizes[1:-1], ".", color=color, markersize=4, rasterized=True)
        for name in (begin, "healed"):
            for moment in (moment for moment in run.moments if moment.name == name):
                panel.axvline(moment.at - zero, color="0.4", linestyle=":", linewidth=1)
        notes = (", virtual time" if run.is_simulated else "") + (", failed" if run.outcome != OK else "")
        panel.set_title(fill(run.describe() + notes, 32))
        panel.tick_params(labelbottom=True)
    for panel in panels[len(shown) :]:
        panel.set_visible(False)
    low, high = panels[0].get_ylim()
    panels[0].set(xlim=(start, end), ylim=(low - 0.5, high + 0.5))
    panels[0].locator_params(axis="y", integer=True, min_n_ticks=1)
    finish(figure, f"{title}; {shown[0].nodes:,} members", {}, [(run.describe(), run) for run in shown])
    figure.supylabel("members in the view", fontsize=FONT)
    figure.supxlabel(f"seconds since {_EVENTS.get(experiment, 'the fault began')}", fontsize=FONT)
    notes = " A process without a view yet is at 0." if experiment in START else ""
    notes += (
        " A system with no success shows its first failed run."
        if any(run.outcome != OK for run in shown)
        else ""
    )
    notes += " Red: views of the faulty member." if experiment in FAULTS else ""
    notes += " The second dotted line marks the repair." if begin == "struck" else ""
    return Plot(
        figure,
        f"The size of each process's view, with a dot for each new view, since the moment '{begin}';"
        f" N = {shown[0].nodes}; the median run of each series.{notes}" + cite(experiment, "views"),
        "views",
    )


def trace_sizes(
    process: Process, zero: float, start: float, end: float, *, joins: bool
) -> tuple[list[float], list[int]]:
    """Return the times and view sizes of one process, for a plot from ``start`` to ``end`` or its death.

    Times are in seconds from ``zero``. With ``joins``, the size is 0 until the first view. Otherwise the
    points begin at that view.
    """
    last = end if process.killed is None else min(end, process.killed - zero)
    views = [(at - zero, size) for at, size in process.views if at - zero <= last]
    before = [size for at, size in views if at <= start] or [0] * joins
    points = [*((start, size) for size in before[-1:]), *(view for view in views if view[0] > start)]
    points += [(last, size) for _, size in points[-1:]]
    return [at for at, _ in points], [size for _, size in points]


def measure_length(run: Run, begin: str) -> float:
    """Return the seconds that a plot of a run must cover, from the moment named ``begin``.

    The plot ends at the last new view, or at a later network repair or timeout.
    """
    times = [at for process in run.members() for at, _ in process.views]
    times += [moment.at for moment in run.moments if moment.name in ("healed", "failed")]
    return max(0.01, max(times, default=0.0) - find_time(run, begin))


def find_time(run: Run, name: str) -> float:
    """Return the time of a moment that the run has reached."""
    moment = run.at(name)
    assert moment is not None, "only runs that reached this moment are shown"
    return moment.at


def _list_samples(section: Section) -> Iterator[Run]:
    """Yield the median run of each series that is not simulated, at the cluster size that most have."""
    good: dict[int, list[Cell]] = {}
    for cell in section.cells:
        if any(run.outcome == OK and run.is_real for run in cell.runs):
            good.setdefault(cell.nodes, []).append(cell)
    if good:
        nodes = max(good, key=lambda size: (len(good[size]), size))
        for cell in good[nodes]:
            yield choose_median(cell)


def choose_style(section: Section, cell: Cell) -> dict[str, Any]:
    """Return the style of a series, which is the same in all figures of a section. Simulations are dashed."""
    turn = section.labels().index(cell.label) // len(_SPARE_COLOURS)
    color = choose_colour(section.cells, cell)
    if cell.runs[0].is_simulated:
        return {"color": color, "linestyle": "--", "markerfacecolor": "white"}
    return {"color": color, "linestyle": ("-", ":", "-.")[turn % 3]}


def choose_colour(cells: Sequence[Cell], cell: Cell) -> str:
    """Return a system's own colour, or a spare one for a simulation or the system's further variants."""
    own, spare = dict(_COLOURS), cycle(_SPARE_COLOURS)
    systems = {one.label: one.runs[0].system for one in cells}
    return {label: own.pop(system, "") or next(spare) for label, system in systems.items()}[cell.label]


def _time_axis(panel: Axes, times: list[float]) -> None:
    positive = [time for time in times if time > 0]
    if positive and max(positive) > WIDE * min(positive):
        panel.set_xscale("log")
        panel.xaxis.set_major_formatter(lambda seconds, _: f"{seconds:g}")
        panel.xaxis.set_minor_formatter("")
