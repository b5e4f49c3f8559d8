"""Groups runs into sections, whose tables and figures hold only runs under the same conditions."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property

from rapid.bench.phases import split_sequences
from rapid.bench.results import TIMES, Values, compute_values
from rapid.bench.runs import Run, Time
from rapid.bench.store import FAILED, MISSING, OK


@dataclass(frozen=True, slots=True)
class Conditions:
    """The conditions that all runs of a section share. ``code`` is None when commits are compared."""

    experiment: str
    code: str | None
    machine: str
    python: str
    network: str
    options: str

    def __str__(self) -> str:
        options = ", ".join(f"{name} {value:g}" for name, value in json.loads(self.options).items())
        commit = "several commits" if self.code is None else f"commit {self.code}"
        return f"{commit}; {self.machine}; {self.python}; network: {self.network}; {options}"


class Cell:
    """All runs of one system at one size."""

    def __init__(self, label: str, nodes: int, runs: Sequence[Run]) -> None:
        self.label = label
        self.nodes = nodes
        self.runs = runs
        self.counted = [run for run in runs if run.counts]
        """Runs that were neither missing nor interrupted."""
        outcomes = Counter(run.outcome for run in runs)
        self.outcome = ", ".join(
            outcome if outcome == MISSING else f"{count}" if outcome == OK else f"{count} {outcome}"
            for outcome, count in outcomes.items()
        )
        """The number of runs by outcome, as text."""

    @cached_property
    def values(self) -> list[Values]:
        """The numbers of each successful run. The problems of the others are listed beside them."""
        return [compute_values(run) for run in self.runs if run.outcome == OK]

    @cached_property
    def times(self) -> list[Time]:
        """The times of all processes in all these runs, also in failed ones."""
        return [time for run in self.counted for time in TIMES[run.experiment](run)]

    def column(self, name: str) -> list[float]:
        """Return one result from each successful run that has it."""
        return [values[name] for values in self.values if name in values]

    def problems(self) -> list[str]:
        """Return the distinct reasons why runs failed or were missing."""
        return list(dict.fromkeys(run.problem for run in self.runs if run.problem))


@dataclass(frozen=True, slots=True)
class Section:
    """One experiment under one set of conditions."""

    conditions: Conditions
    cells: list[Cell]

    def columns(self) -> list[str]:
        """Return the names of all results, in order."""
        return list(dict.fromkeys(name for cell in self.cells for values in cell.values for name in values))

    def labels(self) -> list[str]:
        """Return the labels of the systems."""
        return list(dict.fromkeys(cell.label for cell in self.cells))

    def sizes(self) -> list[int]:
        """Return the cluster sizes that have runs, ascending."""
        return sorted({cell.nodes for cell in self.cells if cell.counted})

    def number_of_runs(self) -> str:
        """Return the number of runs of each system and size, for captions."""
        counts = {len(cell.counted) for cell in self.cells if cell.counted}
        if not counts:
            return "no runs"
        least, most = min(counts), max(counts)
        return f"{most} run{'s' * (most != 1)}" if least == most else f"{least} to {most} runs"

    def failed(self) -> int:
        """Return the number of failed runs."""
        return sum(run.outcome == FAILED for cell in self.cells for run in cell.runs)


def sections(runs: Iterable[Run], *, compare_commits: bool) -> list[Section]:
    """Group the runs into sections, ordered by their first runs."""
    found: dict[Conditions, dict[tuple[str, int], list[Run]]] = {}
    for run in split_sequences(runs):
        origin = run.origin
        code = None if compare_commits else origin.code
        conditions = Conditions(
            run.experiment, code, origin.machine, origin.python, origin.network, run.options
        )
        label = " ".join(filter(None, (run.system, run.version, run.variant)))
        label += f" ({origin.code})" if compare_commits else ""
        found.setdefault(conditions, {}).setdefault((label, run.nodes), []).append(run)
    return [
        Section(conditions, [Cell(*key, alike) for key, alike in sorted(cells.items(), key=_nodes)])
        for conditions, cells in found.items()
    ]


def _nodes(item: tuple[tuple[str, int], object]) -> int:
    return item[0][1]
