"""The figures of a section, as SVG. matplotlib is imported only when one is made."""

from __future__ import annotations

import io
import statistics
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

from rapid.bench.experiments import COLD, NOISE
from rapid.bench.results import FAULTS
from rapid.bench.runs import Process, Run
from rapid.bench.sections import Cell, Section
from rapid.bench.store import OK
from rapid.bench.tables import find_title
from rapid.bench.trial import FAULTY
from rapid.errors import MissingExtraError

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure


class Plot(NamedTuple):
    """A figure and its caption."""

    svg: str
    caption: str


TIMES_OF = {
    "bootstrap": "seconds from the release of all joiners to a process's first view of all",
    COLD: "seconds from the start of the first process to a process's first view of all",
    "freeze": "seconds from the silence to a survivor's first view of the right size",
    "crash": "seconds from the kill to a survivor's first view of the right size",
    **dict.fromkeys(FAULTS, "seconds from the beginning of the fault until another removed the faulty one"),
}
OVER_SIZES = {
    "bootstrap": ("bootstrap_seconds", "bootstrap_sizes"),
    COLD: ("bootstrap_seconds", "cpu_seconds"),
    "crash": ("crash_seconds", "crash_views"),
    "freeze": ("crash_seconds", "crash_views"),
    "idle": ("idle_cpu", "idle_bytes", "pss_mb"),
    "churn": ("restart_seconds", "restart_views"),
    **dict.fromkeys(FAULTS, ("removed_by", "fault_views", "healthy_removals")),
    **dict.fromkeys(NOISE, ("healthy_removed", "repair_seconds")),
}
BEGIN = {
    "bootstrap": "released",
    COLD: "started",
    "crash": "killed",
    "freeze": "killed",
    "churn": "restart",
    **dict.fromkeys((*FAULTS, *NOISE), "struck"),
}
_EVENTS = {
    "bootstrap": "all began to join",
    COLD: "the first process started",
    "crash": "the kill",
    "freeze": "the freeze",
    "churn": "the first restart",
}
_WIDE = 20
"""The ratio of the largest to the smallest time above which the axis is logarithmic."""


def plots(section: Section) -> Iterator[Plot]:
    """Yield every figure for which the section has data."""
    if not section.sizes():
        return
    experiment = section.conditions.experiment
    if experiment in TIMES_OF and any(time is not None for cell in section.cells for time in cell.times):
        yield _distributions(section, TIMES_OF[experiment])
    if any(cell.column(name) for cell in section.cells for name in OVER_SIZES.get(experiment, ())):
        yield _over_sizes(section, OVER_SIZES[experiment])
    if experiment in BEGIN and (shown := list(_first_runs(section))):
        yield plot_view_sizes(shown, BEGIN[experiment])


def _distributions(section: Section, what: str) -> Plot:
    """Plot the share of processes that have the view over time, with one panel per size."""
    cells = [cell for cell in section.cells if cell.times]
    # simulated sizes far beyond those of processes would need panels of their own
    real = sorted({cell.nodes for cell in cells if any(run.is_real for run in cell.counted)})
    real = real or sorted({cell.nodes for cell in cells})
    figure = create_figure(max(6.0, 3.2 * len(real)), 3.2)
    panels = figure.subplots(1, len(real), sharey=True, squeeze=False)[0]
    for panel, nodes in zip(panels, real, strict=True):
        shown = [cell for cell in cells if cell.nodes == nodes]
        for cell in shown:
            times = cell.times
            reached = sorted(time for time in times if time is not None)
            shares = [(count + 1) / len(times) for count in range(len(reached))]
            color = _color(section, cell.label)
            panel.step([0.0, *reached], [0.0, *shares], where="post", label=cell.label, color=color)
        _time_axis(panel, [time for cell in shown for time in cell.times if time is not None])
        panel.set_title(f"N = {nodes}")
        panel.set_ylim(0, 1.02)
        panel.legend(fontsize="small")
    panels[0].set_ylabel("share of the members")
    figure.supxlabel("seconds", fontsize="medium")
    sizes = ", ".join(map(str, real))
    caption = f"Distribution of the {what}; N = {sizes}; {section.number_of_runs()} of each."
    if section.failed():
        caption += " Failed runs are among them: a process that never had that view keeps its curve below 1."
    return Plot(render_svg(figure), caption)


def _over_sizes(section: Section, names: tuple[str, ...]) -> Plot:
    """Plot results against cluster size: medians, with bars from minimum to maximum."""
    shown = [name for name in names if any(cell.column(name) for cell in section.cells)]
    figure = create_figure(max(6.0, 3.6 * len(shown)), 3.4)
    for panel, name in zip(figure.subplots(1, len(shown), squeeze=False)[0], shown, strict=True):
        sizes = set()
        for label in section.labels():
            cells = [cell for cell in section.cells if cell.label == label and cell.column(name)]
            if not cells:
                continue
            columns = [cell.column(name) for cell in cells]
            middle = [statistics.median(column) for column in columns]
            below = [median - min(column) for median, column in zip(middle, columns, strict=True)]
            above = [max(column) - median for median, column in zip(middle, columns, strict=True)]
            sizes |= {cell.nodes for cell in cells}
            panel.errorbar(
                [cell.nodes for cell in cells],
                middle,
                [below, above],
                marker="o",
                capsize=3,
                label=label,
                color=_color(section, label),
            )
        panel.set_title(find_title(name), fontsize="medium")
        panel.set_xscale("log")
        panel.set_xticks(sorted(sizes), [str(size) for size in sorted(sizes)])
        panel.minorticks_off()
        panel.set_xlabel("N")
        panel.set_ylim(bottom=0)
        panel.legend(fontsize="small")
    sizes_text = ", ".join(map(str, section.sizes()))
    return Plot(
        render_svg(figure),
        f"Medians over the successful runs, with bars from minimum to maximum; N ="
        f" {sizes_text}; {section.number_of_runs()} of each, {section.failed()} failed in all.",
    )


def plot_view_sizes(shown: list[Run], begin: str) -> Plot:
    """Plot the size of each process's view over time, with one panel per system on the same axes."""
    experiment, columns = shown[0].experiment, min(len(shown), 3)
    rows = -(-len(shown) // columns)
    figure = create_figure(max(6.0, 3.8 * columns), 3.0 * rows)
    panels = figure.subplots(rows, columns, sharex=True, sharey=True, squeeze=False).flatten()
    # the margins show the sizes before the event and after the last change
    length = max(_measure_length(run, begin) for run in shown)
    start, end = -0.08 * length, 1.12 * length
    for panel, run in zip(panels, shown, strict=False):
        zero = _find_time(run, begin)
        # the faulty member comes last, so that no other line hides it
        for process in sorted(run.members(), key=lambda process: process.role == FAULTY):
            times, sizes = trace_sizes(process, zero, start, end, joins=experiment in ("bootstrap", COLD))
            color, alpha = ("C3", 1.0) if process.role == FAULTY else ("C0", max(0.08, run.nodes**-0.5))
            panel.step(times, sizes, where="post", color=color, alpha=alpha, linewidth=1.4, rasterized=True)
            panel.plot(times[1:-1], sizes[1:-1], ".", color=color, markersize=4, rasterized=True)
        for name in (begin, "healed"):
            for moment in (moment for moment in run.moments if moment.name == name):
                panel.axvline(moment.at - zero, color="0.4", linestyle=":", linewidth=1)
        panel.set_title(run.system + ", failed" * (run.outcome != OK), fontsize="medium")
        panel.tick_params(labelbottom=True)
        panel.grid(axis="y", color="0.92")
    for panel in panels[len(shown) :]:
        panel.set_visible(False)
    low, high = panels[0].get_ylim()
    panels[0].set(xlim=(start, end), ylim=(low - 0.5, high + 0.5))
    panels[0].locator_params(axis="y", integer=True, min_n_ticks=1)
    if not shown[0].layout.is_plain:
        figure.suptitle(f"N = {shown[0].nodes}, {shown[0].layout}", fontsize="medium")
    figure.supylabel("members in the view", fontsize="medium")
    figure.supxlabel(f"seconds since {_EVENTS.get(experiment, 'the fault began')}", fontsize="medium")
    notes = " A process without a view yet is at 0." * (experiment in ("bootstrap", COLD))
    notes += " A system with no success shows its first failed run." * any(run.outcome != OK for run in shown)
    notes += " Red: views of the faulty member." * (experiment in FAULTS)
    notes += " The second dotted line marks the repair." * (begin == "struck")
    return Plot(
        render_svg(figure),
        f"The size of each process's view, with a dot for each new view, since the moment '{begin}';"
        f" N = {shown[0].nodes}; one run of each system, the first successful one.{notes}",
    )


def trace_sizes(
    process: Process, zero: float, start: float, end: float, *, joins: bool
) -> tuple[list[float], list[int]]:
    """Return a process's line from ``start`` to ``end`` or its death, in seconds from ``zero``.

    With ``joins``, the line is at 0 until the first view. Otherwise it begins there.
    """
    last = end if process.killed is None else min(end, process.killed - zero)
    views = [(at - zero, size) for at, size in process.views if at - zero <= last]
    before = [size for at, size in views if at <= start] or [0] * joins
    points = [*((start, size) for size in before[-1:]), *(view for view in views if view[0] > start)]
    points += [(last, size) for _, size in points[-1:]]
    return [at for at, _ in points], [size for _, size in points]


def _measure_length(run: Run, begin: str) -> float:
    """Return the seconds from the event to the last new view, or to a later repair or timeout."""
    times = [at for process in run.members() for at, _ in process.views]
    times += [moment.at for moment in run.moments if moment.name in ("healed", "failed")]
    return max(0.01, max(times, default=0.0) - _find_time(run, begin))


def _find_time(run: Run, name: str) -> float:
    moment = run.at(name)
    assert moment is not None, "only runs that reached this moment are shown"
    return moment.at


def _first_runs(section: Section) -> Iterator[Run]:
    """Yield one run per real system, at the largest size that most systems have."""
    good: dict[int, list[Cell]] = {}
    for cell in section.cells:
        if any(run.outcome == OK and run.is_real for run in cell.runs):
            good.setdefault(cell.nodes, []).append(cell)
    if good:
        nodes = max(good, key=lambda size: (len(good[size]), size))
        for cell in good[nodes]:
            yield next(run for run in cell.runs if run.outcome == OK)


def _color(section: Section, label: str) -> str:
    """Return the color of a system, which is the same in all figures of a section."""
    return f"C{section.labels().index(label) % 10}"


def _time_axis(panel: Axes, times: list[float]) -> None:
    positive = [time for time in times if time > 0]
    if positive and max(positive) > _WIDE * min(positive):
        panel.set_xscale("log")


def create_figure(width: float, height: float) -> Figure:
    """Return an empty figure of this size in inches."""
    try:
        from matplotlib.figure import Figure
    except ImportError as absent:
        raise MissingExtraError("a report", "bench", "matplotlib") from absent
    return Figure(figsize=(width, height), layout="constrained")


def render_svg(figure: Figure) -> str:
    """Return the ``svg`` element of a figure."""
    from matplotlib import rc_context

    text = io.StringIO()
    # reproducible output, with text kept as text
    with rc_context({"svg.hashsalt": "rapid", "svg.fonttype": "none"}):
        figure.savefig(text, format="svg", dpi=150, metadata={"Date": None})
    found = text.getvalue()
    return found[found.index("<svg") :]
