"""The part of the report that puts large clusters beside the paper's results and the model's predictions."""

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from statistics import median

from rapid._tools.bench import published
from rapid._tools.bench.drawing import Plot, create_figure, finish
from rapid._tools.bench.experiments import COLD, count_victims
from rapid._tools.bench.phases import split_sequences
from rapid._tools.bench.plots import (
    choose_colour,
    choose_sample,
    list_used,
    mark_label,
    plot_view_sizes,
)
from rapid._tools.bench.results import BEGIN
from rapid._tools.bench.runs import Run
from rapid._tools.bench.sections import Cell, Section, sections
from rapid._tools.bench.tables import HEADINGS, NOTHING, find_title, spread
from rapid._tools.bench.virtual import CAVEATS, MODELS, SIMULATED

INTRODUCTION = (
    "The paper is Suresh et al., Stable and Consistent Membership at Scale with Rapid, USENIX ATC 2018."
    " A tilde marks a value that was read off a chart. The model is one simulation of the same run, with the"
    f" same settings and number of cores. {CAVEATS[MODELS['rapid']]} Measured times"
    " are real seconds. Slowed timers stretch waiting but not computing, so they cost gossip more time than"
    " Rapid, and a time divided by the factor is not that of an unslowed cluster."
)
_MIXED = "Forming a cluster, from running processes unless marked cold"
_SMALLEST = min(published.SIZES) // 2
"""Smaller clusters say nothing about the paper's."""


@dataclass(frozen=True, slots=True)
class Exhibit:
    """A table of results beside those of the Rapid paper, and functions that draw its figures.

    The first row of ``table`` is the header.
    """

    title: str
    text: str
    table: Sequence[Sequence[str]]
    plots: Sequence[Callable[[], Plot]] = ()


def list_exhibits(runs: Iterable[Run]) -> Iterator[Exhibit]:
    """Yield tables and figures that compare these runs with the Rapid paper, by commit and machine."""
    described = None
    for section in sections(_select(runs), compare_commits=False):
        if not (cells := _list_measured(section)):
            continue
        run = cells[0].runs[0]
        if (setup := _describe_setup(run)) != described:
            yield (described := setup)
        for exhibit in _bootstrap(section) if run.experiment == "bootstrap" else _crash(section):
            yield replace(exhibit, title=section.qualify(run.layout.annotate(exhibit.title)))


def _select(runs: Iterable[Run]) -> Iterator[Run]:
    """Yield the bootstrap and crash runs whose sizes are near those of the Rapid paper."""
    for run in split_sequences(runs):
        if run.counts and run.moments and run.system != SIMULATED and run.nodes >= _SMALLEST:
            if run.experiment in ("bootstrap", COLD):
                yield _as_series(run)
            elif run.experiment == "crash":
                yield run


def _as_series(run: Run) -> Run:
    """Relabel a cold or gradual bootstrap as a variant of the plain one, so that one table shows them all.

    All options are dropped except the members per process and the slowdown of timers.
    """
    notes = ["cold"] if run.experiment == COLD else []
    if run.spread:
        notes.append(f"spread over {run.spread:g} s")
    notes += run.joining.list_notes()
    return replace(
        run,
        experiment="bootstrap",
        variant=f"{run.variant} ({', '.join(notes)})".strip() if notes else run.variant,
        options=json.dumps(run.layout.as_options()),
        moments=[replace(one, name="released") if one.name == BEGIN[COLD] else one for one in run.moments],
    )


def _describe_setup(run: Run) -> Exhibit:
    layout = run.layout
    sharing = f"up to {layout.members_per_process}, each with its own port, connections and caches"
    table = [
        ("", "here", "paper"),
        ("machines", run.origin.machine, "100 virtual machines, 200 cores"),
        ("members in a process", sharing if layout.members_per_process > 1 else "1", "1"),
        (
            "timers",
            "defaults, or as labelled"
            + (f", times {layout.slow:g}, in every system" if layout.slow != 1 else ""),
            "defaults",
        ),
        ("Rapid runs on", run.origin.python, "Java"),
        (
            "the joiners",
            "warm: they listen already, and are released at once, unless a label says otherwise",
            "cold: they start 10 s after the seed",
        ),
        ("sizes are recorded", "at every change", "once a second"),
        ("few voters", "five of the members", "Rapid-C, a separate ensemble"),
        ("Rapid detects a crash", "sooner if connections are refused", "when 4 of the last 10 probes failed"),
    ]
    return Exhibit(layout.annotate("Set-up"), f"Commit {run.origin.code}.", table)


def _bootstrap(section: Section) -> Iterator[Exhibit]:
    yield Exhibit(
        "Figure 5: bootstrap time by size",
        "Medians of the successful runs, with minimum and maximum.",
        _tabulate(section, bootstrap_seconds=published.BOOTSTRAP),
        [partial(_plot_times, section)],
    )
    yield Exhibit(
        "Figure 7 and table 1: the sizes that members see",
        "In the paper, Rapid reaches the full size in a few steps, and Memberlist passes through most sizes."
        " Its processes start one after another, which adds sizes; 'rapid bench run --spread' imitates that.",
        _tabulate(section, bootstrap_sizes=published.SIZES),
        list(_list_traces(section)),
    )


def _crash(section: Section) -> Iterator[Exhibit]:
    options = json.loads(section.conditions.options)
    cases = ", ".join(f"{count_victims(nodes, options)} of {nodes}" for nodes in section.sizes())
    yield Exhibit(
        "Figure 8: simultaneous crashes",
        f"Here {cases} members are killed. In the paper 10 of 1000 fail, and Rapid removes them in one view.",
        _tabulate(section, crash_views=published.VIEWS, crash_seconds=published.CRASH),
        list(_list_traces(section)),
    )


def _list_measured(section: Section) -> list[Cell]:
    return [cell for cell in section.cells if cell.runs[0].system not in MODELS.values()]


def _find_model(section: Section, cell: Cell) -> Cell | None:
    wanted = MODELS.get(cell.runs[0].system), cell.runs[0].variant, cell.nodes
    found = (one for one in section.cells if (one.runs[0].system, one.runs[0].variant, one.nodes) == wanted)
    return next(found, None)


def _tabulate(section: Section, **quantities: published.Published) -> list[list[str]]:
    rows = [["system", "N", "runs", "quantity", "measured", "model, simulated", "paper"]]
    for name, values in quantities.items():
        for cell in _list_measured(section):
            results = (_format_result(each, name) for each in (cell, _find_model(section, cell)))
            quoted = published.quote(values, cell.runs[0].system, cell.nodes)
            rows.append([cell.label, str(cell.nodes), cell.tally, find_title(name), *results, quoted])
    return rows


def _format_result(cell: Cell | None, name: str) -> str:
    """Return the median or, if no run succeeded, how far the first one got."""
    if cell is None:
        return NOTHING
    if not cell.column(name) and (problems := [run.problem for run in cell.runs if run.problem]):
        return problems[0].splitlines()[0]
    return spread(cell.column(name))


def _list_traces(section: Section) -> Iterator[Callable[[], Plot]]:
    """Yield functions that plot view sizes over time, for each cluster size."""
    begin = BEGIN[section.conditions.experiment]
    for nodes in section.sizes():
        samples = (choose_sample(cell, begin) for cell in section.cells if cell.nodes == nodes)
        if shown := [run for run in samples if run is not None]:
            title = _MIXED if shown[0].experiment == "bootstrap" else HEADINGS[shown[0].experiment]
            yield partial(plot_view_sizes, shown, begin, section.qualify(shown[0].layout.annotate(title)))


def _plot_times(section: Section) -> Plot:
    """Plot a bar for each system and size, with marks for the model and the paper."""
    figure, cells = create_figure(8.0, 3.6), _list_measured(section)
    panel, sizes, labels = figure.subplots(), section.sizes(), list(dict.fromkeys(c.label for c in cells))
    width = 0.8 / len(labels)
    marks: dict[tuple[str, str], list[tuple[float, float]]] = {}
    legend: dict[str, object] = {}
    for cell in cells:
        number = labels.index(cell.label)
        place = sizes.index(cell.nodes) + (number + 0.5) * width - 0.4
        times = cell.column("bootstrap_seconds")
        height = median(times) if times else _measure_wait(cell.runs[0])
        colour = choose_colour(section.cells, cell)
        bar = panel.bar(place, height, 0.9 * width, color=colour, alpha=0.8 if times else 0.3)
        if (marked := mark_label(cell.label, cells)) not in legend or times:
            legend[marked] = bar
        if times:
            panel.vlines(place, min(times), max(times), color="0.2")
        else:
            panel.bar_label(bar, ["not formed"], fontsize="small", rotation=90, label_type="center")
        if (model := _find_model(section, cell)) and (predicted := model.column("bootstrap_seconds")):
            marks.setdefault(("model, simulated", "o"), []).append((place - width / 5, median(predicted)))
        index, row = (
            published.find_counterpart(cell.runs[0].system),
            published.BOOTSTRAP_SECONDS.get(cell.nodes),
        )
        if index is not None and row:
            marks.setdefault(("the paper, on 200 cores", "D"), []).append((place + width / 5, row[index]))
    for (label, marker), points in marks.items():
        face = "white" if marker == "o" else "black"
        (legend[label],) = panel.plot(*zip(*points, strict=True), marker, color="black", markerfacecolor=face)
    panel.set_xticks(range(len(sizes)), [f"{size:,} members" for size in sizes])
    panel.set(ylabel=find_title("bootstrap_seconds"), xlim=(-0.6, len(sizes) - 0.4))
    finish(figure, section.qualify(cells[0].runs[0].layout.annotate(_MIXED)), legend, list_used(cells))
    caption = (
        "Bars are medians, with a line from minimum to maximum. A pale bar ends where its run was given up."
    )
    return Plot(figure, caption, "bootstrap")


def _measure_wait(run: Run) -> float:
    released = run.at("released")
    return run.moments[-1].at - released.at if released else 0.0
