"""Reads the directory of results, and turns them into the cells of tables."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from benchmarks.applications.figures import Results as Application
from benchmarks.paper.plan import OURS, PARTS
from benchmarks.paper.records import Record, read_records, read_runs
from benchmarks.paper.tables import NOTHING, Figure, Source
from rapid.bench.phases import NOT_REACHED, split_sequences
from rapid.bench.results import VALUES
from rapid.bench.runs import Run
from rapid.bench.store import FAILED, MISSING, OK

BOOTSTRAP = "seconds until all see all"
CRASH = "seconds until all survivors agree"
VIEWS = "view changes of a survivor, most"
_EXACT = "only the faulty one removed, by all (1) or not (0)"
_REMOVED = "seconds until all others removed it"
_OTHERS = "others' CPU, % of the machine"
_LABELS = {"rapid-embedded": "rapid", "rapid-voters": "rapid, five voters", "zookeeper": "ZooKeeper"}

Runs = Sequence[tuple[str, Run]]
"""Runs, each with the name of its part."""


def label(system: str) -> str:
    """Return a system's name in a table."""
    return _LABELS.get(system, system)


class Results:
    """All results in a directory."""

    def __init__(self, out: Path) -> None:
        self.out = out

    @cached_property
    def records(self) -> dict[str, list[Record]]:
        """The records of all steps, by part."""
        return {part: read_records(self.out / part) for part in PARTS}

    @cached_property
    def runs(self) -> Runs:
        """The runs of ``rapid bench run``, with one for each phase of a sequence."""
        return [(part, run) for part in PARTS for run in split_sequences(read_runs(self.out / part))]

    def select(self, experiment: str, system: str | None = None, nodes: int | None = None) -> Runs:
        """Return the runs of an experiment, optionally only of one system and size."""
        return [
            (part, run)
            for part, run in self.runs
            if run.experiment == experiment and system in (None, run.system) and nodes in (None, run.nodes)
        ]

    def sizes(self, experiment: str, *parts: str) -> list[int]:
        """Return the sizes at which an experiment has run, optionally only in these parts."""
        runs = self.select(experiment)
        return sorted({run.nodes for part, run in runs if run.counts and (not parts or part in parts)})

    def peers(self) -> list[str]:
        """Return the other libraries that were planned, including missing ones."""
        return list(dict.fromkeys(run.system for _, run in self.runs if run.system not in OURS))

    def succeeded(self, part: str, prefix: str = "") -> list[Record]:
        """Return the records of a part's successful steps whose names begin with ``prefix``."""
        return [each for each in self.records[part] if each.problem is None and each.name.startswith(prefix)]

    def applications(self, part: str) -> dict[str, list[tuple[Source, Application]]]:
        """Return the runs in the ``results.json`` of a part's steps, by system."""
        found: dict[str, list[tuple[Source, Application]]] = {}
        for record in self.succeeded(part):
            text = (self.out / part / record.name / "results.json").read_text(encoding="utf-8")
            for run in json.loads(text)["runs"]:
                found.setdefault(run["system"], []).append((measured_source(part, record), run))
        return found


def measured_source(part: str, record: Record) -> Source:
    """Return the origin of a step that measured on the machine of ``make paper``."""
    conditions = record.conditions
    return Source(part, conditions.code, f"{conditions.machine}, {conditions.python}", record.others)


def simulated_source(part: str, record: Record) -> Source:
    """Return the origin of a simulation."""
    return Source(part, record.conditions.code)


def measured(runs: Runs, name: str, factor: float = 1.0) -> Figure:
    """Return one result of the successful runs, with the number of failed runs beside it."""
    counted = [(part, run) for part, run in runs if run.counts]
    if not counted:
        is_missing = any(run.outcome == MISSING and NOT_REACHED not in (run.problem or "") for _, run in runs)
        return Figure(template=MISSING if is_missing else NOTHING)
    values = [VALUES[run.experiment](run) if run.outcome == OK else {} for _, run in counted]
    sources = [
        Source(part, run.origin.code, f"{run.origin.machine}, {run.origin.python}", found.get(_OTHERS))
        for (part, run), found in zip(counted, values, strict=True)
    ]
    figure = Figure([factor * found[name] for found in values if name in found], sources, runs=len(counted))
    failed = [run for _, run in counted if run.outcome == FAILED]
    if len(failed) == len(counted):
        timeout = re.match(r"timed out after (\S+ s)", failed[0].problem or "")
        return replace(figure, template=f"not within {timeout[1]}" if timeout else FAILED)
    return replace(figure, template=f"{{}}; {len(failed)} of {len(counted)} failed") if failed else figure


def exact_removals(runs: Runs) -> Figure:
    """Return in how many runs all others removed exactly the faulty member, and how long that took."""
    figure = measured(runs, _REMOVED)
    if not any(run.outcome == OK for _, run in runs):
        return figure
    values = [VALUES[run.experiment](run) for _, run in runs if run.outcome == OK]
    times = [found[_REMOVED] for found in values if found[_EXACT]]
    return replace(figure, values=times, template=f"{len(times)} of {figure.runs}" + ", {} s" * bool(times))


def computed(runs: Sequence[tuple[Source, Application]], compute: Callable[[Application], float]) -> Figure:
    """Return a figure that is computed from each run of an application."""
    return Figure([compute(run) for _, run in runs], [source for source, _ in runs], runs=len(runs))
