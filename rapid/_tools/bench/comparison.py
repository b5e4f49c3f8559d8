"""Pairs the series that are to be compared, such as two commits or two variants, and tabulates the ratios."""

import json
from collections.abc import Iterable, Iterator, Sequence
from statistics import geometric_mean
from typing import NamedTuple

from rapid._tools.bench.experiments import NOISE
from rapid._tools.bench.origin import AFTER, BEFORE
from rapid._tools.bench.ratio import FEWEST_RUNS, estimate_ratio, format_bound, format_change
from rapid._tools.bench.results import DURATIONS, FAULTS
from rapid._tools.bench.runs import Run
from rapid._tools.bench.sections import Cell, Section, sections
from rapid._tools.bench.tables import NOTHING, find_title, spread
from rapid.errors import RapidError

HEADLINES = {
    "idle": "idle_cpu",
    "churn": "restart_seconds",
    "crash": "crash_seconds",
    "freeze": "crash_seconds",
    **dict.fromkeys((*FAULTS, *NOISE), "healthy_removed"),
}
"""The number that ranks the systems in each experiment. Smaller is better."""
RATIO_HEADERS = ("EXPERIMENT", "N", "SYSTEM", "AGAINST", "MEASURED", "RATIO", "VERDICT", "NOTE")
COMPARE_HEADERS = (
    *("EXPERIMENT", "SYSTEM", "N", "MEASURED", "BEFORE", "AFTER"),
    *("CHANGE", "RATIO", "VERDICT", "NOTE"),
)


class Pair(NamedTuple):
    """Two series of benchmark runs to compare. A ratio is ``after`` divided by ``before``."""

    before: Cell
    after: Cell

    def read(self, name: str) -> tuple[list[float], list[float]]:
        """Return the values of the quantity ``name`` in the successful runs of each of the two series."""
        if not self._uses_all:
            return self.before.column(name), self.after.column(name)
        before, after = ([each[name] for each in cell.all_values if name in each] for cell in self)
        return before, after

    def compare(self, name: str) -> tuple[str, str, str]:
        """Compare one quantity in the two series of runs: return its change, ratio and a verdict as text."""
        if (bound := self.find_bound(name)) is not None:
            factor = format_bound(bound)
            return NOTHING, f"at least {factor}", f"timed out: at least {factor} times as long"
        if (bound := Pair(self.after, self.before).find_bound(name)) is not None:
            factor = format_bound(bound)
            return NOTHING, f"at most 1/{factor}", f"the other timed out: at least {factor} times as long"
        samples = self.read(name)
        ratio = estimate_ratio(*samples)
        return format_change(*samples), str(ratio), ratio.verdict

    def find_bound(self, name: str) -> float | None:
        """Return a lower bound of the time ratio ``after / before`` when all runs of ``after`` timed out.

        Return None if some did not time out, or if the bound is below 1.
        """
        finished = self.read(name)[0]
        if name not in DURATIONS or not self.after.waits or min(finished, default=0) <= 0:
            return None
        bound = geometric_mean(self.after.waits) / geometric_mean(finished)
        return bound if bound >= 1 else None

    @property
    def ran_in_turn(self) -> bool:
        """Whether the same benchmark commands measured both series, alternating. True for simulations."""
        before, after = ({run.origin.begun for run in cell.runs} for cell in self)
        return before == after or self.after.runs[0].is_simulated

    @property
    def _uses_all(self) -> bool:
        """Whether to include runs that other programs disturbed, because too few would remain otherwise."""
        return any(cell.disturbed and len(cell.successful) - cell.disturbed < FEWEST_RUNS for cell in self)

    @property
    def note(self) -> str:
        """The comparison's caveats as text, such as failed or disturbed runs."""
        notes = ["simulated"] if self.after.runs[0].is_simulated else []
        if any(cell.failed for cell in self):
            notes.append(f"{self.after.failed} against {self.before.failed} failed")
        if disturbed := self.before.disturbed + self.after.disturbed:
            notes.append(f"{disturbed} disturbed, {'included' if self._uses_all else 'left out'}")
        if not self.ran_in_turn:
            notes.append("not in turn")
        return "; ".join(notes)

    def list_warnings(self) -> Iterator[str]:
        """Yield the reasons why two commits' series may differ for another cause than their code."""
        old, new = (cell.counted[-1] for cell in self)
        first, second = (run.circumstances.describe() for run in (old, new))
        differing = [name for name in first if first[name] != second[name]]
        if {"machine", "python", "network"}.intersection(differing):
            yield "the machines differ, so the times do not compare the commits"
        for name in ("libraries", "environment", "limit"):
            if name in differing:
                before, after = (side[name] or f"the default {name}" for side in (first, second))
                yield f"the conditions differ: {before} before, {after} after"
        if new.is_own and new.sources is not None and old.sources == new.sources:
            yield "both sides ran the same sources"


def find_headline(experiment: str) -> str:
    """Return the name of the measured quantity by which a benchmark experiment is summarized."""
    return HEADLINES.get(experiment, "bootstrap_seconds")


def pair_series(section: Section) -> Iterator[Pair]:
    """Pair each series of runs with the series that it is compared against, at each cluster size.

    That baseline is the other commit, or else another variant of the settings, or else the first system.
    """
    for nodes in section.sizes():
        cells = [cell for cell in section.cells if cell.nodes == nodes and cell.counted]
        for cell in cells:
            baselines = _list_baselines(cell.runs[0], cells)
            if baselines and baselines[0] is not cell:
                yield Pair(baselines[0], cell)


def _list_baselines(run: Run, cells: Sequence[Cell]) -> list[Cell]:
    """Return the series that could be the baseline for this run, the most suitable first."""
    alike = [cell for cell in cells if cell.runs[0].system == run.system]
    if run.origin.side and run.is_own:
        wanted = run.variant, BEFORE
        return [cell for cell in alike if (cell.runs[0].variant, cell.runs[0].origin.side) == wanted]
    if len(alike) > 1 or run.is_simulated:
        return sorted(alike, key=lambda cell: not _has_defaults(cell.runs[0]))
    real = [cell for cell in cells if not cell.runs[0].is_simulated and cell.runs[0].origin.side != BEFORE]
    return sorted(real, key=lambda cell: not _has_defaults(cell.runs[0]))


def _has_defaults(run: Run) -> bool:
    return bool(json.loads(run.changes).items() <= json.loads(run.origin.settings).items())


def tabulate_ratios(found: Iterable[Section]) -> list[list[str]]:
    """Return a table row for each two compared series of runs, with the ratio of their main quantity."""
    rows = []
    for section in found:
        name = find_headline(section.conditions.experiment)
        for pair in pair_series(section):
            if not pair.after.runs[0].measurements:  # a script's rows measure different things
                _, ratio, verdict = pair.compare(name)
                case = [
                    section.case,
                    str(pair.after.nodes),
                    _qualify(pair.after.name, pair.after),
                    _shorten(pair),
                ]
                rows.append([*case, find_title(name), ratio, verdict, pair.note])
    return rows


def _qualify(name: str, cell: Cell) -> str:
    return f"{name} [{cell.distinction}]" if cell.distinction else name


def _shorten(pair: Pair) -> str:
    """Return the label of the first of two compared series, without the library's name if they share it."""
    system = f"{pair.after.runs[0].system} "
    return pair.before.name.removeprefix(system)


def two_commits(before: Sequence[Run], after: Sequence[Run] | None) -> tuple[list[Run], list[Run]]:
    """Return the runs of the last commit in each of two files, or of the last two commits in one file.

    If the last command in one file ran two versions in turn, these are the two.
    """
    if after is not None:
        return _of_commit(before, -1), _of_commit(after, -1)
    if before and (pair := before[-1].origin.pair):
        sides = ([r for r in before if (r.origin.pair, r.origin.side) == (pair, s)] for s in (BEFORE, AFTER))
        if all(found := list(sides)):
            return found[0], found[1]
    return _of_commit(before, -2), _of_commit(before, -1)


def _of_commit(runs: Sequence[Run], place: int) -> list[Run]:
    commits = list(dict.fromkeys(run.origin.code for run in runs))
    if len(commits) < -place:
        raise RapidError(
            f"no commit to compare: {len(commits)} measured; add --against REVISION to 'rapid bench run', or"
            " name a second file"
        )
    return [run for run in runs if run.origin.code == commits[place]]


def match_series(before: Iterable[Run], after: Iterable[Run]) -> list[Pair]:
    """Pair the series that have the same experiment, system, variant, size and options.

    If a side has such a series under several conditions, the one with the latest run counts.
    """
    first, second = _index_series(before), _index_series(after)
    by_values = {(case, cell.runs[-1].deviation): cell for (case, _), cell in second.items()}
    # labels come first, since the two commits may have different defaults
    return [
        Pair(cell, other)
        for (case, label), cell in first.items()
        if (other := second.get((case, label)) or by_values.get((case, cell.runs[-1].deviation)))
    ]


def count_series(runs: Iterable[Run]) -> int:
    """Return the number of series with a result, counting each size and set of conditions."""
    return sum(bool(cell.counted) for one in sections(runs, compare_commits=False) for cell in one.cells)


def _index_series(runs: Iterable[Run]) -> dict[tuple[object, ...], Cell]:
    found: dict[tuple[object, ...], Cell] = {}
    for cell in (cell for section in sections(runs, compare_commits=False) for cell in section.cells):
        run = cell.runs[-1]
        key = (run.experiment, run.system, run.nodes, run.options), run.variant
        if cell.counted and (key not in found or found[key].runs[-1].id < run.id):
            found[key] = cell
    return found


def comparison(pairs: Iterable[Pair]) -> list[list[str]]:
    """Return a table row for each quantity of each two compared series; one row if either has no result."""
    rows = []
    for pair in pairs:
        old, new = (cell.runs[0] for cell in pair)
        system = f"{new.system} {new.variant}".strip()
        if (old.system, old.variant) != (new.system, new.variant):
            system += f" against {_shorten(pair)}"
        system = _qualify(new.layout.annotate(system), pair.after)
        columns = ([name for values in cell.values for name in values] for cell in pair)
        before, after = map(dict.fromkeys, columns)
        # the load of other programs is no result, and the note has it
        names = [name for name in before if name in after and name != "others_cpu"]
        for name in names or [*before, *after, find_headline(new.experiment)][:1]:
            case = [new.experiment, system, str(new.nodes), find_title(name)]
            rows.append([*case, *map(spread, pair.read(name)), *pair.compare(name), pair.note])
    return rows
