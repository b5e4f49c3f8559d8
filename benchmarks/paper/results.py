"""Reads the directory of results, which has a results file for each part, and selects runs from it."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from benchmarks.paper.plan import FLOOR, OURS, PARTS, RESULTS, Step
from benchmarks.paper.tables import Entry, Figure
from rapid._tools.bench.phases import NOT_REACHED, split_sequences
from rapid._tools.bench.results import compute_values, measure_wait
from rapid._tools.bench.runs import Run, load
from rapid._tools.bench.store import FAILED, MISSING, OK, Store
from rapid._tools.bench.tables import NOTHING

STEP = "step"
"""The experiment of the run that records a whole command. Its system is the step's name."""
_TIMEOUT = re.compile(r"timed out after (\S+ s)")
_LABELS = {
    "rapid-embedded": "rapid",
    "rapid-voters": "rapid, five voters",
    "zookeeper": "ZooKeeper",
    FLOOR: "bare grpcio",
}


def label(system: str) -> str:
    """Return a system's name in a table."""
    return _LABELS.get(system, system)


def read_runs(folder: Path) -> list[Run]:
    """Return the runs of a part."""
    if not (folder / RESULTS).exists():
        return []
    with Store(folder / RESULTS) as store:
        return list(load(store))


def has_outcomes(runs: Sequence[Run], step: Step, *outcomes: str) -> bool:
    """Return whether each run that a step must store has one of these outcomes."""
    runs = [run for run in runs if run.joining == step.joining]
    stored = {(run.experiment, run.system, run.nodes, run.number) for run in runs if run.outcome in outcomes}
    return stored >= set(step.runs or [(STEP, step.name, 0, 1)])


def is_done(runs: Sequence[Run], step: Step) -> bool:
    """Return whether a step needs no further attempt. A failed run is a result, a missing peer is not."""
    return has_outcomes(runs, step, OK, FAILED) if step.runs else has_outcomes(runs, step, OK)


def drop_timed_out(runs: Sequence[Run], step: Step) -> Iterator[Step]:
    """Yield a step without the systems whose bootstrap has only timed out so far, unless none remains."""
    kept = []
    for planned in step.runs:
        alike = [run for run in runs if (run.experiment, run.system, run.nodes) == planned[:3] and run.counts]
        waits = [measure_wait(run) for run in alike if run.joining == step.joining]
        if not (planned[0] == "bootstrap" and waits and all(waits)):
            kept.append(planned)
    if len(kept) == len(step.runs):
        yield step
    elif kept:
        peers = f"--peers={','.join(system for _, system, *_ in kept)}"
        command = tuple(peers if word.startswith("--peers=") else word for word in step.command)
        yield replace(step, command=command, runs=tuple(kept))


@dataclass(frozen=True, slots=True)
class Results:
    """A selection of runs, with one for each phase of a sequence."""

    entries: Sequence[Entry]

    @classmethod
    def read(cls, out: Path) -> Results:
        """Return all runs in a directory."""
        return cls(
            [
                Entry(name, run, compute_values(run) if run.outcome == OK else {}, part.is_simulated)
                for name, part in PARTS.items()
                for run in split_sequences(read_runs(out / name))
            ]
        )

    def __iter__(self) -> Iterator[Run]:
        return (entry.run for entry in self.entries)

    def of(self, *parts: str) -> Results:
        """Return the runs of these parts."""
        return Results([entry for entry in self.entries if entry.part in parts])

    def where(self, **fields: object) -> Results:
        """Return the runs whose fields have these values."""
        return Results([e for e in self.entries if all(getattr(e.run, n) == v for n, v in fields.items())])

    def distinct(self, field: str) -> list[Any]:
        """Return the values of a field in the runs that have ended, in order of appearance."""
        return list(dict.fromkeys(getattr(run, field) for run in self if run.counts))

    def list_systems(self) -> list[str]:
        """Return this library's two programs and the other libraries, including missing ones."""
        return list(dict.fromkeys([*OURS, *(run.system for run in self if run.experiment != STEP)]))

    def list_steps(self) -> list[Entry]:
        """Return the last attempt of each step."""
        return list({(e.part, e.run.system): e for e in self.where(experiment=STEP).entries}.values())

    def figure(self, quantity: str, factor: float = 1.0) -> Figure:
        """Return one quantity of the successful runs, with the number of failed runs beside it."""
        counted = [entry for entry in self.entries if entry.run.counts]
        if not counted:
            is_missing = any(
                run.outcome == MISSING and NOT_REACHED not in (run.problem or "") for run in self
            )
            return Figure(template=MISSING if is_missing else NOTHING)
        figure = Figure([factor * e.values[quantity] for e in counted if quantity in e.values], counted)
        failed = [entry.run for entry in counted if entry.run.outcome == FAILED]
        if len(failed) < len(counted):
            how = "timed out" if all(_TIMEOUT.match(run.problem or "") for run in failed) else FAILED
            return (
                replace(figure, template=f"{{}}; {len(failed)} of {len(counted)} {how}") if failed else figure
            )
        problem = failed[0].problem or ""
        if timeout := _TIMEOUT.match(problem):
            return replace(figure, template=f"not within {timeout[1]}")
        # a script says in a few words how its run failed
        return replace(figure, template=problem if failed[0].measurements else FAILED)

    def count_exact(self) -> Figure:
        """Return in how many runs all others removed exactly the faulty member, and how long that took."""
        figure = self.figure("removal_seconds")
        if not any(run.outcome == OK for run in self):
            return figure
        times = [entry.values["removal_seconds"] for entry in self.entries if entry.values.get("is_exact")]
        template = f"{len(times)} of {len(figure.entries)}" + (", {} s" if times else "")
        return replace(figure, values=times, template=template)
