"""The numbers and the figure of exclusive work."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from benchmarks.applications.figures import Trace, save_figure
from benchmarks.exclusive.intervals import Interval, idle, overlap
from rapid._tools.bench.drawing import create_figure

if TYPE_CHECKING:
    from matplotlib.axes import Axes

NAMES = {
    "exclusive": "singleton",
    "plain": "singleton(exclusive=False)",
    "election": "kazoo's Election",
}
BEFORE = 1.0
"""Seconds before a fault that the figure shows."""


def during(run: Trace, fault: str) -> list[Interval]:
    """Return the work on the job from the start of a fault until all processes were back."""
    since, until = run["faults"][fault]
    spans = [Interval(max(begin, since), min(end, until), process) for begin, end, process in run["work"]]
    return [span for span in spans if span.begin <= span.end]


def summarize_fault(run: Trace, fault: str) -> dict[str, float]:
    """Return the seconds with no worker and with two, and each member's packets before the faults."""
    work = during(run, fault)
    nobody = sum(idle(work, *run["faults"][fault]))
    return {"nobody_seconds": nobody, "two_seconds": overlap(work), "packets_per_second": run["packets"]}


def plot_faults(runs: Sequence[Trace], out: Path) -> None:
    """Plot when each process had the job around each fault, with a row for each run."""
    faults = list(runs[0]["faults"])
    figure = create_figure(3.2 * len(faults), 0.6 + 1.2 * len(runs))
    panels = figure.subplots(len(runs), len(faults), sharex="col", squeeze=False)
    for row, run in zip(panels, runs, strict=True):
        for panel, fault in zip(row, faults, strict=True):
            _work(panel, run, fault)
        row[0].set_ylabel(NAMES[run["system"]], fontsize="x-small")
    for panel, fault in zip(panels[0], faults, strict=True):
        panel.set_title(fault, fontsize="medium")
    figure.supxlabel("seconds since the beginning of the fault", fontsize="medium")
    save_figure(figure, out)


def _work(panel: Axes, run: Trace, fault: str) -> None:
    """Draw a bar for each interval, on a red background where two overlap."""
    since, until = run["faults"][fault]
    shown = [Interval(*span) for span in run["work"] if span[1] >= since - BEFORE and span[0] <= until]
    lines = {process: line for line, process in enumerate(dict.fromkeys(span.process for span in shown))}
    for begin, end, process in shown:
        panel.barh(lines[process], end - begin, left=begin - since, height=0.7, color="C0")
    for begin, end in _shared(shown):
        panel.axvspan(begin - since, end - since, color="C3", alpha=0.5)
    panel.axvline(0, color="0.5", linewidth=0.8)
    panel.set_xlim(-BEFORE, until - since)
    panel.set_yticks([])


def _shared(spans: Iterable[Interval]) -> list[tuple[float, float]]:
    """Return the times at which a process started or resumed work while another was working."""
    found, reached = [], float("-inf")
    for begin, end, _ in sorted(spans):
        if min(end, reached) > begin:
            found.append((begin, min(end, reached)))
        reached = max(end, reached)
    return found
