"""Groups runs into sections, whose tables and figures hold only runs under the same conditions."""

import json
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import override

from rapid._tools.bench.experiments import START
from rapid._tools.bench.joining import OPTIONS, Joining
from rapid._tools.bench.layout import Layout
from rapid._tools.bench.origin import Circumstances
from rapid._tools.bench.peers import KINSHIP_STREAMS
from rapid._tools.bench.phases import name_outcome, split_sequences
from rapid._tools.bench.results import TIMES, Values, compute_values, is_disturbed, measure_wait
from rapid._tools.bench.runs import Run, Time
from rapid._tools.bench.store import FAILED, MISSING, OK, SPOILED
from rapid._tools.bench.virtual import CAVEATS

_CAVEATS = CAVEATS | {
    "kinship": (
        f"kinship accepts {KINSHIP_STREAMS} streams from one address, which all members of a machine share."
        " In larger clusters that can delay or stall its joins, so compare with kinship-raised."
    )
}
_WORDING = {repr(KeyboardInterrupt()): "stopped by Ctrl-C or a signal"}


@dataclass(frozen=True, slots=True)
class Conditions:
    """The conditions that all runs of a section share.

    ``code`` is the commit. It names both if two ran in turn, and is None when all commits are compared.
    """

    experiment: str
    code: str | None
    circumstances: Circumstances
    options: str

    def describe(self) -> dict[str, str]:
        """Return the commit, environment and options of these benchmark runs as texts, by name."""
        stored = json.loads(self.options)
        numbers = [f"{name} {value:g}" for name, value in stored.items() if name not in OPTIONS]
        options = ", ".join(numbers + Joining.of(stored).list_notes())
        commit = "several commits" if self.code is None else f"commit {self.code}"
        return {"code": commit, **self.circumstances.describe(), "options": options}

    def distinguish(self, everyone: Iterable[Conditions]) -> str:
        """Return, as text, the conditions (such as machine or commit) that tell these runs from similar ones.

        Similar runs are those in ``everyone`` with the same experiment and layout. Seeds and encryption are
        always named, unless they are the default.
        """
        alike = [set(other._itemize()) for other in everyone if other._case == self._case]
        alike.append(set(self._itemize()) - set(Joining.of(json.loads(self.options)).list_notes()))
        return "; ".join(text for text in self._itemize() if any(text not in other for other in alike))

    @property
    def _case(self) -> tuple[str, Layout]:
        return self.experiment, Layout.of(json.loads(self.options))

    def _itemize(self) -> list[str]:
        texts = self.describe()
        options = texts.pop("options").split(", ")
        return list(filter(None, (*texts.values(), *options)))

    @override
    def __str__(self) -> str:
        return "; ".join(filter(None, self.describe().values()))


class Cell:
    """The runs of one series (a system and its settings) at one size. ``suffix`` makes its label unique."""

    def __init__(self, runs: Sequence[Run], suffix: str = "", distinction: str = "") -> None:
        self.distinction = distinction
        """The conditions that distinguish its section from other sections of the same experiment."""
        self.name = runs[0].describe() + suffix
        self.label = runs[0].describe(with_version=True) + suffix
        self.nodes = runs[0].nodes
        stored, runs = len(runs), list(_drop_copies(runs))
        self.runs = runs
        self.counted = [run for run in runs if run.counts]
        """Runs that were neither missing nor interrupted."""
        self.successful = [run for run in runs if run.outcome == OK]
        outcomes = Counter(map(name_outcome, runs)) + Counter(repeated=stored - len(runs))
        self.failed, self._spoiled = outcomes[FAILED], outcomes[SPOILED]
        self.outcome = ", ".join(
            _format_count(count, outcome)
            for outcome, count in sorted(outcomes.items(), key=lambda item: item[0] != OK)
        )
        """The number of runs by outcome, as text."""
        quiet = [run for run in self.successful if not is_disturbed(run)]
        self.disturbed = len(self.successful) - len(quiet)
        self.used = quiet or self.successful
        """The runs behind the figures. Disturbed runs are among them only if there is no other."""

    @property
    def disturbance(self) -> str:
        """A note on the runs that other programs disturbed; empty if there are none."""
        if self.disturbed == len(self.successful):
            return "all disturbed" if self.disturbed else ""
        return f"{self.disturbed} disturbed, left out" if self.disturbed else ""

    @property
    def trouble(self) -> str:
        """A note on the runs that failed, were invalid, or were disturbed by other programs; or empty."""
        failed = f"{self.failed} of {len(self.counted)} failed" if self.failed else ""
        return ", ".join(
            filter(None, (failed, f"{self._spoiled} spoiled" if self._spoiled else "", self.disturbance))
        )

    @property
    def tally(self) -> str:
        """The text of the column "runs": the number of runs by outcome, and a note on disturbed runs."""
        return f"{self.outcome} ({self.disturbance})" if self.disturbed else self.outcome

    @cached_property
    def values(self) -> list[Values]:
        """Each successful run's results, by quantity. Disturbed runs count only if there is no other."""
        return list(map(compute_values, self.used))

    @cached_property
    def all_values(self) -> list[Values]:
        """Each successful run's results by quantity, even if other programs disturbed the run."""
        return list(map(compute_values, self.successful))

    @cached_property
    def times(self) -> list[Time]:
        """Each process's time to reach the expected view, from the reported runs and the failed ones."""
        runs = (*self.used, *(run for run in self.runs if run.outcome == FAILED))
        return [time for run in runs for time in TIMES[run.experiment](run)]

    @cached_property
    def waits(self) -> list[float]:
        """The seconds after which each run timed out; empty unless all runs did."""
        waits = [wait for run in self.counted if (wait := measure_wait(run))]
        return waits if len(waits) == len(self.counted) else []

    def column(self, name: str) -> list[float]:
        """Return the values of the quantity ``name`` in this series' runs that count in the statistics."""
        return [values[name] for values in self.values if name in values]

    def problems(self) -> list[str]:
        """Return each reason why runs did not succeed, after the number and the outcome of those runs."""
        found = Counter((name_outcome(run), run.problem) for run in self.runs if run.problem)
        return [
            f"{_format_count(count, outcome)}: {_WORDING.get(problem, problem)}"
            for (outcome, problem), count in found.items()
        ]


@dataclass(frozen=True, slots=True)
class Section:
    """The benchmark results of one experiment under one set of conditions, such as machine and commit."""

    conditions: Conditions
    cells: list[Cell]

    @property
    def case(self) -> str:
        """The experiment's name for titles, with "(warm)" for a bootstrap of already running processes."""
        experiment = self.conditions.experiment
        return f"{experiment} ({START[experiment]})" if experiment == "bootstrap" else experiment

    def qualify(self, title: str) -> str:
        """Append the conditions that distinguish this section from others of its experiment to a title."""
        return "; ".join(filter(None, (title, self.cells[0].distinction)))

    def columns(self) -> list[str]:
        """Return the names of all results, in order."""
        return list(dict.fromkeys(name for cell in self.cells for values in cell.values for name in values))

    def labels(self) -> list[str]:
        """Return the labels of the series."""
        return list(dict.fromkeys(cell.label for cell in self.cells))

    def sizes(self) -> list[int]:
        """Return the cluster sizes that have runs, ascending."""
        return sorted({cell.nodes for cell in self.cells if cell.counted})

    def failed(self) -> int:
        """Return the number of failed runs."""
        return sum(cell.failed for cell in self.cells)


def count_runs(cells: Sequence[Cell], count: Callable[[Cell], int]) -> str:
    """Return the number of runs of each series and size, for captions."""
    if len(counts := set(map(count, cells))) <= 1:
        return f"{max(counts, default=0)} run{'s' if counts != {1} else ''} of each"
    series: dict[str, list[Cell]] = {}
    for cell in cells:
        series.setdefault(cell.name, []).append(cell)
    return "runs " + "; ".join(
        f"of {name}: {count(own[0])}"
        if len(set(map(count, own))) == 1
        else f"of {name}: {', '.join(f'{count(cell)} at N = {cell.nodes}' for cell in own)}"
        for name, own in series.items()
    )


def sections(runs: Iterable[Run], *, compare_commits: bool) -> list[Section]:
    """Group the runs into sections, ordered by their first runs."""
    found: dict[Conditions, list[Run]] = {}
    for run in split_sequences(runs):
        code = None if compare_commits else run.origin.pair or run.origin.code
        found.setdefault(Conditions(run.experiment, code, run.circumstances, run.options), []).append(run)
    return [
        _make_section(conditions, own, conditions.distinguish(found)) for conditions, own in found.items()
    ]


def _make_section(conditions: Conditions, runs: Sequence[Run], distinction: str) -> Section:
    series: dict[tuple[str, str], list[Run]] = {}
    for run in _unify_labels(runs):
        needs_code = conditions.code is None and not (run.origin.side and run.is_own)
        suffix = f" ({run.origin.code})" if needs_code else ""
        series.setdefault((run.describe(with_version=True), suffix), []).append(run)
    cells = (cell for (_, end), alike in series.items() for cell in _make_cells(alike, end, distinction))
    return Section(conditions, sorted(cells, key=lambda cell: cell.nodes))


def _unify_labels(runs: Sequence[Run]) -> Iterator[Run]:
    """Give runs with equal settings the longest of their labels, so that they form one series."""

    def identify(run: Run) -> tuple[object, ...]:
        return run.is_own, run.origin.settings, run.deviation

    models = {identify(run): run for run in sorted(runs, key=lambda run: len(run.variant))}
    for run in runs:
        model = models[identify(run)]
        yield replace(run, variant=model.variant, changes=model.changes)


def _drop_copies(runs: Iterable[Run]) -> Iterator[Run]:
    """Yield the runs without duplicate simulations, which have the same random seed and the same course.

    Older results files and simultaneous commands repeat seeds.
    """
    seen = set()
    for run in runs:
        course = run.seed or run.number, run.outcome, *(moment.at for moment in run.moments)
        if not (run.is_simulated and run.counts and course in seen):
            yield run
        seen.add(course)


def _format_count(count: int, outcome: str) -> str:
    return outcome if outcome == MISSING else f"{count}" if outcome == OK else f"{count} {outcome}"


def tell_apart(found: Sequence[Section]) -> list[str]:
    """Return a label for each section of results: its options, and the conditions that not all share."""
    texts = [section.conditions.describe() for section in found]
    shared = {name for name in texts[0] if len({each[name] for each in texts}) == 1} if texts else set()
    shown = (
        [text for name, text in each.items() if name == "options" or name not in shared] for each in texts
    )
    return ["; ".join(filter(None, parts)) for parts in shown]


def list_caveats(cells: Iterable[Cell]) -> list[str]:
    """Return the caveat of each system that has one, such as the omissions of a simulator's model."""
    systems = (cell.runs[0].system for cell in cells)
    return list(dict.fromkeys(_CAVEATS[system] for system in systems if system in _CAVEATS))


def _make_cells(runs: Sequence[Run], suffix: str, distinction: str) -> Iterator[Cell]:
    """Group runs of one label by cluster size, and by the settings and sources that members reported."""
    reports = [_read_report(run) if run.settings or run.outcome == OK else None for run in runs]
    known = [report for report in reports if report is not None] or [{}]
    names = dict.fromkeys(name for report in known for name in report)
    differing = [name for name in names if len({report.get(name) for report in known}) > 1]
    cells: dict[tuple[str, int], list[Run]] = {}
    current = known[0]
    for run, report in zip(runs, reports, strict=True):
        # a run that failed before any member reported belongs with the previous one
        current = current if report is None else report
        apart = " ".join(f"{name}={current[name]}" for name in differing if name in current)
        mark = f" [{apart or 'not reported'}]" if differing else ""
        cells.setdefault((suffix + mark, run.nodes), []).append(run)
    return (Cell(alike, mark, distinction) for (mark, _), alike in cells.items())


def _read_report(run: Run) -> dict[str, object]:
    return {} if run.settings is None else {"sources": run.sources, **json.loads(run.settings)}
