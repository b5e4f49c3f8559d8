"""Compares samples: which has the smaller median, by how much, and how significant that is."""

from __future__ import annotations

import math
import statistics
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from rapid.bench.experiments import NOISE
from rapid.bench.phases import split_sequences
from rapid.bench.results import FAULTS, compute_values
from rapid.bench.runs import Run
from rapid.bench.sections import Cell, Section
from rapid.bench.store import OK
from rapid.bench.tables import NOTHING, find_title, spread
from rapid.errors import RapidError

HEADLINES = {
    "idle": "idle_cpu",
    "churn": "restart_seconds",
    "crash": "crash_seconds",
    "freeze": "crash_seconds",
    **dict.fromkeys((*FAULTS, *NOISE), "healthy_removed"),
}
"""The number that ranks the systems in each experiment. Smaller is better."""
_LIKELY, _CLEAR = 0.1, 0.02
"""The p-values below which a difference is called likely and clear."""


class Difference(NamedTuple):
    """How the median of one sample differs from that of another."""

    share: float | None
    """The change relative to the first median. None when that is 0."""
    luck: float
    """The p-value: the probability of such a difference if both samples had the same distribution."""

    def __str__(self) -> str:
        if self.share is None:
            return NOTHING
        return f"{100 * self.share:+.0f} %"

    @property
    def certainty(self) -> str:
        """The significance of the difference, as text."""
        degree = "clear" if self.luck < _CLEAR else "likely" if self.luck < _LIKELY else "not sure"
        return f"{degree} (p = {self.luck:.2g})"


def difference(before: Sequence[float], after: Sequence[float]) -> Difference:
    """Compare two samples, neither of them empty, by their medians and the rank test of Mann and Whitney."""
    first, second = statistics.median(before), statistics.median(after)
    share = 0.0 if first == second else (second - first) / first if first else None
    wins = sum((a > b) + (a == b) / 2 for a in before for b in after)
    pairs = len(before) * len(after)
    deviation = math.sqrt(pairs * (len(before) + len(after) + 1) / 12)
    # the normal distribution is continuous and the number of wins is not: hence one half less
    distance = max(0.0, abs(wins - pairs / 2) - 0.5) / deviation
    return Difference(share, 2 * statistics.NormalDist().cdf(-distance))


def summary(sections: Iterable[Section]) -> tuple[list[str], list[list[str]]]:
    """Return a table of the best system for each experiment and size, with its lead over the next one."""
    header = ["experiment", "N", "measured", "best", "median", "next", "median", "difference", "how sure"]
    rows = []
    for section in sections:
        experiment = section.conditions.experiment
        name = HEADLINES.get(experiment, "bootstrap_seconds")
        for nodes in section.sizes():
            cells = [
                cell
                for cell in section.cells
                if cell.nodes == nodes and cell.column(name) and any(run.is_real for run in cell.runs)
            ]
            ranked = sorted(cells, key=lambda cell: statistics.median(cell.column(name)))
            if ranked:
                case = ranked[0].runs[0].layout.annotate(experiment)
                rows.append([case, str(nodes), find_title(name), *_lead(ranked, name)])
    return header, rows


def _lead(ranked: Sequence[Cell], name: str) -> Iterator[str]:
    best, *others = ranked
    yield from (best.label, spread(best.column(name)))
    if others:
        lead = difference(best.column(name), others[0].column(name))
        yield from (others[0].label, spread(others[0].column(name)), str(lead), lead.certainty)
    else:
        yield from [""] * 4


def two_commits(before: Sequence[Run], after: Sequence[Run] | None) -> tuple[list[Run], list[Run]]:
    """Return the runs of the last commit in each of two files, or of the last two commits in one file."""
    if after is not None:
        return _of_commit(before, -1), _of_commit(after, -1)
    return _of_commit(before, -2), _of_commit(before, -1)


def _of_commit(runs: Sequence[Run], place: int) -> list[Run]:
    commits = list(dict.fromkeys(run.origin.code for run in runs))
    if len(commits) < -place:
        raise RapidError(
            f"no commit to compare: {len(commits)} measured; run 'rapid bench run' on another one, or name a"
            " second file"
        )
    return [run for run in runs if run.origin.code == commits[place]]


def comparison(before: Iterable[Run], after: Iterable[Run]) -> list[list[str]]:
    """Return a row for each number that both have for the same experiment, system, size and options."""
    first, second = _values(before), _values(after)
    rows = []
    for key, samples in first.items():
        for name, sample in samples.items():
            if other := second.get(key, {}).get(name):
                change = difference(sample, other)
                experiment, system, nodes, _ = key
                rows.append(
                    [
                        experiment,
                        system,
                        str(nodes),
                        find_title(name),
                        spread(sample),
                        spread(other),
                        str(change),
                        change.certainty,
                    ]
                )
    return rows


def _values(runs: Iterable[Run]) -> dict[tuple[str, str, int, str], dict[str, list[float]]]:
    found: dict[tuple[str, str, int, str], dict[str, list[float]]] = {}
    for run in split_sequences(runs):
        if run.outcome == OK:
            system = run.layout.annotate(f"{run.system} {run.variant}".strip())
            samples = found.setdefault((run.experiment, system, run.nodes, run.options), {})
            for name, value in compute_values(run).items():
                samples.setdefault(name, []).append(value)
    return found
