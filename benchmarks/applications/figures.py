"""The numbers and the figures of the applications. matplotlib is imported only when a figure is made."""

from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any

from benchmarks.output import percentile
from rapid._tools.bench.drawing import create_figure, render_svg

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

type Trace = dict[str, Any]
"""The events of one run, with their times."""
_GAP = 0.1
"""The shortest time without a transaction that counts as a gap, in seconds."""
_BIN = 0.5
"""The width of a bin in a figure, in seconds."""


def summarize_datastore(run: Trace) -> dict[str, float]:
    """Return the throughput around the black hole, the changes of serialiser, and the gaps."""
    before, after = rate(run, run["begun"], run["struck"]), rate(run, run["struck"], run["ended"])
    return {
        "per_second_before": before,
        "per_second_after": after,
        "kept_percent": 100 * after / before,
        "serialiser_changes": changes(run),
        "longest_gap_seconds": max(gaps(run), default=0.0),
        "gap_seconds": sum(gaps(run)),
        "dropped_packets": run["dropped"],
    }


def summarize_discovery(run: Trace) -> dict[str, float]:
    """Return the reloads after the failure, the failed requests, and the latencies."""
    before, after = latencies(run, run["begun"], run["struck"]), latencies(run, run["struck"], run["ended"])
    reloads = [at - run["struck"] for at, _ in run["reloads"] if at >= run["struck"]]
    return {
        "reloads": len(reloads),
        "last_reload_seconds": max(reloads, default=0.0),
        "requests": len(run["done"]),
        "failed_requests": sum(status != 200 for _, _, status in run["done"]),
        "median_before_ms": percentile(before, 50),
        "p99_before_ms": percentile(before, 99),
        "p99_after_ms": percentile(after, 99),
        "longest_after_ms": percentile(after, 100),
    }


def plot_datastore(runs: Sequence[Trace], out: Path) -> None:
    """Plot the throughput of each run. Red marks the black hole, grey a server that changes serialiser."""
    figure, panels = _panels(runs, "seconds since the black hole", "transactions a second")
    for panel, run in zip(panels, runs, strict=True):
        times = [at - run["struck"] for at, _ in run["done"]]
        _rate(panel, times, run["begun"] - run["struck"], run["ended"] - run["struck"])
        for at in terms(run):
            panel.axvline(at - run["struck"], color="0.8", linewidth=0.8, zorder=0)
    save_figure(figure, out)


def plot_discovery(runs: Sequence[Trace], out: Path) -> None:
    """Plot the latency of each request. Red marks the failure and failed requests, grey a reload."""
    figure, panels = _panels(runs, "seconds since the failure", "milliseconds")
    for panel, run in zip(panels, runs, strict=True):
        good = [(at - run["struck"], 1000 * took) for at, took, status in run["done"] if status == 200]
        bad = [(at - run["struck"], 1000 * took) for at, took, status in run["done"] if status != 200]
        panel.plot(*_columns(good), ".", markersize=1.5, color="C0", rasterized=True)
        panel.plot(*_columns(bad), "x", markersize=5, color="C3")
        for at, _ in run["reloads"]:
            panel.axvline(at - run["struck"], color="0.6", linewidth=0.8, zorder=0)
        panel.set_yscale("log")
    save_figure(figure, out)


def save_figure(figure: Figure, out: Path) -> None:
    """Write ``figure.svg`` into a directory."""
    out.mkdir(parents=True, exist_ok=True)
    (out / "figure.svg").write_text(render_svg(figure), encoding="utf-8")


def latencies(run: Trace, begin: float, end: float) -> list[float]:
    """Return the sorted latencies in ms of all requests, even failed ones, between two Unix times."""
    return sorted(1000 * took for at, took, _ in run["done"] if begin <= at < end)


def terms(run: Trace) -> list[float]:
    """Return the Unix times at which any server named a new serialiser under load."""
    named: dict[str, str | None] = {}
    found = []
    for at, server, leader in run["leaders"]:
        if at >= run["begun"] and named.get(server) != leader:
            found.append(at)
        named[server] = leader
    return found


def changes(run: Trace) -> int:
    """Return the most serialiser changes that any server saw after the fault began."""
    seen: dict[str, int] = {}
    for at, server, _ in run["leaders"]:
        if at >= run["struck"]:
            seen[server] = seen.get(server, 0) + 1
    return max(seen.values(), default=0)


def rate(run: Trace, begin: float, end: float) -> float:
    """Return the transactions per second between two Unix times."""
    ends: list[float] = [at for at, _ in run["done"]]
    return sum(begin <= at < end for at in ends) / (end - begin)


def gaps(run: Trace) -> list[float]:
    """Return the gaps of at least ``_GAP`` seconds between transactions after the fault began."""
    ends: list[float] = sorted(at for at, _ in run["done"] if at >= run["struck"])
    marks: list[float] = [run["struck"], *ends, run["ended"]]
    return [gap for earlier, later in pairwise(marks) if (gap := later - earlier) >= _GAP]


def _rate(panel: Axes, times: Sequence[float], begin: float, end: float) -> None:
    """Plot the rate of these events over time."""
    count = int((end - begin) / _BIN)
    counts = [0] * count
    for at in times:
        place = int((at - begin) / _BIN)
        if 0 <= place < count:
            counts[place] += 1
    panel.stairs([found / _BIN for found in counts], [begin + at * _BIN for at in range(count + 1)])
    panel.set_ylim(bottom=0)


def _columns(points: Sequence[tuple[float, float]]) -> tuple[list[float], list[float]]:
    return [x for x, _ in points], [y for _, y in points]


def _panels(runs: Sequence[Trace], across: str, up: str) -> tuple[Figure, list[Axes]]:
    figure = create_figure(max(6.0, 4.2 * len(runs)), 3.2)
    panels = list(figure.subplots(1, len(runs), sharey=True, squeeze=False)[0])
    panels[0].set_ylabel(up)
    for panel, run in zip(panels, runs, strict=True):
        panel.axvline(0, color="C3", linewidth=1)
        panel.set_title(run["system"], fontsize="medium")
        panel.set_xlabel(across)
    return figure, panels
