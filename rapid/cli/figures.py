"""Plots for the studies of ``rapid simulate``. matplotlib is imported only when a plot is requested."""

from math import nan
from pathlib import Path

lazy from matplotlib import rc_context, rcdefaults
lazy from matplotlib.axes import Axes
lazy from matplotlib.figure import Figure

from rapid.errors import RapidError
from rapid.simulation.errors import ScenarioError
from rapid.simulation.studies.conflicts import Conflicts
from rapid.simulation.studies.costs import Cost
from rapid.simulation.studies.growth import Bootstrap, exponents
from rapid.simulation.studies.load import Load
from rapid.simulation.studies.spectrum import PAPER_BOUND, Spectrum


def check(file: Path) -> None:
    """Check before the study runs that a plot can be written to this file.

    Raises :class:`ScenarioError` for a bad name, :class:`RapidError` when matplotlib is not installed.
    """
    formats = _create_figure().canvas.get_supported_filetypes()
    if file.suffix[1:].lower() not in formats:
        raise ScenarioError("plot", f"{file}: name a file that ends in one of .{', .'.join(sorted(formats))}")
    if not file.parent.is_dir():
        raise ScenarioError("plot", f"{file}: the directory {file.parent} does not exist")


def conflicts(rows: list[Conflicts], file: Path) -> None:
    """Plot the conflict rate over the number of failed members: one panel for each H, one line for each L."""
    highs = list(dict.fromkeys(row.h for row in rows))
    lows = list(dict.fromkeys(row.l for row in rows))
    figure = _create_figure(2 + 2.2 * len(highs), 3)
    panels = figure.subplots(1, len(highs), sharey=True, squeeze=False)[0]
    for panel, h in zip(panels, highs, strict=True):
        for low in lows:
            line = [row for row in rows if (row.h, row.l) == (h, low)]
            panel.plot(
                [row.failed for row in line], [100 * row.rate for row in line], marker="o", label=f"L = {low}"
            )
        panel.set_title(f"H = {h}")
        _set_axis(panel, [row.failed for row in rows], "failed members", base=2)
    panels[0].set_ylabel("conflicting proposals, %")
    panels[-1].legend()
    _save(figure, file)


def spectrum(rows: list[Spectrum], file: Path) -> None:
    """Plot the observer graph's expansion (lambda/2K) by cluster size: mean, range and the paper's bound."""
    figure = _create_figure(6, 3.5)
    panel = figure.subplots()
    sizes, means = [row.nodes for row in rows], [row.mean for row in rows]
    spans = [
        [row.mean - row.least for row in rows],
        [row.most - row.mean for row in rows],
    ]
    panel.errorbar(sizes, means, spans, marker="o", capsize=3, label="mean, minimum and maximum")
    panel.axhline(PAPER_BOUND, color="tab:red", linestyle="--", label=f"the paper's bound, {PAPER_BOUND}")
    _set_axis(panel, sizes)
    panel.set_ylabel("lambda / 2K")
    panel.legend()
    _save(figure, file)


def costs(rows: list[Cost], file: Path) -> None:
    """Plot the messages and the bytes that a member sends for a view change over the cluster size."""
    figure = _create_figure(8, 3.5)
    sizes = [row.nodes for row in rows]
    messages, volume = figure.subplots(1, 2)
    for label, traffics in (
        ("the view change", [row.change for row in rows]),
        ("probes and acks", [row.probing for row in rows]),
    ):
        messages.plot(sizes, [traffic.mean_sent for traffic in traffics], marker="o", label=label)
        volume.plot(sizes, [traffic.mean_bytes / 1000 for traffic in traffics], marker="o", label=label)
    for panel, title in ((messages, "messages sent per member"), (volume, "kB sent per member")):
        _set_axis(panel, sizes)
        panel.set_ylim(bottom=0)
        panel.set_title(title)
        panel.legend()
    _save(figure, file)


def growth(rows: list[Bootstrap], file: Path) -> None:
    """Plot the time, and the total messages and bytes, over the cluster size on logarithmic axes."""
    figure = _create_figure(10, 3.5)
    sizes = [row.nodes for row in rows]
    grown = exponents(rows)
    for panel, name, title, values in zip(
        figure.subplots(1, 3),
        grown,
        ("virtual seconds", "total messages", "total MB"),
        (
            [row.seconds for row in rows],
            [row.messages * row.nodes for row in rows],
            [row.bytes * row.nodes / 1e6 for row in rows],
        ),
        strict=True,
    ):
        panel.plot(sizes, values, marker="o")
        panel.set_yscale("log")
        _set_axis(panel, sizes)
        panel.set_title(f"{title}: N^{grown[name]:.2f}")
    _save(figure, file)


def load(rows: list[Load], file: Path) -> None:
    """Plot the times of a bootstrap and a crash over the cluster size, a line for each number of voters."""
    figure = _create_figure(8, 3.5)
    bootstrap, crash = figure.subplots(1, 2)
    for voters in dict.fromkeys(row.voters for row in rows):
        label = f"{voters} voters" if voters else "all vote"
        line = [row for row in rows if row.voters == voters]
        sizes = [row.nodes for row in line]
        bootstrap.plot(sizes, [_nan_if_missing(row.bootstrap) for row in line], marker="o", label=label)
        crash.plot(sizes, [_nan_if_missing(row.crash) for row in line], marker="o", label=label)
    for panel, title in ((bootstrap, "bootstrap, seconds"), (crash, "crash, seconds")):
        _set_axis(panel, [row.nodes for row in rows])
        panel.set_ylim(bottom=0)
        panel.set_title(title)
        panel.legend()
    _save(figure, file)


def _nan_if_missing(seconds: float | None) -> float:
    """Return the seconds, or NaN for None, which leaves a gap in the plot."""
    return nan if seconds is None else seconds


def _set_axis(panel: Axes, values: list[int], label: str = "members", base: int = 10) -> None:
    """Make the horizontal axis logarithmic, with ticks at the measured values only."""
    shown = sorted(set(values))
    panel.set_xscale("log", base=base)
    panel.set_xticks(shown, [str(value) for value in shown])
    panel.minorticks_off()
    panel.set_xlabel(label)


def _create_figure(width: float = 1, height: float = 1) -> Figure:
    try:
        rcdefaults()  # a user's matplotlibrc would change the plot, and may even need LaTeX
        return Figure(figsize=(width, height), layout="constrained")
    except ImportError as absent:
        raise RapidError("a plot needs matplotlib: pip install 'rapid-membership[analysis]'") from absent


def _save(figure: Figure, file: Path) -> None:
    is_svg = file.suffix.lower() == ".svg"
    # the same data gives the same bytes, and letters stay text
    with rc_context({"svg.hashsalt": "rapid", "svg.fonttype": "none"}):
        figure.savefig(file, metadata={"Date": None} if is_svg else None)
