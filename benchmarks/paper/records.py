"""The directory of results: a folder for each part, with a record and a log for each step."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from benchmarks.paper.plan import RESULTS, Step
from rapid.bench.runs import Run, load
from rapid.bench.store import FAILED, MISSING, OK, Store

_SUFFIX = ".step.json"


@dataclass(frozen=True, slots=True)
class Conditions:
    """The conditions of all steps of a part. ``machine`` is the one that runs ``make paper``."""

    code: str
    machine: str
    python: str
    inventory: str | None
    scale: str


@dataclass(frozen=True, slots=True)
class Record:
    """A step that has ended. ``problem`` is None if it succeeded."""

    name: str
    command: list[str]
    conditions: Conditions
    seconds: float
    others: float
    """The share of the machine's CPU that other programs took meanwhile, in per cent."""
    output: str
    problem: str | None

    def parse(self) -> Any:
        """Return the output of a step that prints JSON."""
        return json.loads(self.output)


def write_record(folder: Path, record: Record) -> None:
    """Write a record atomically, so that an interruption leaves no partial one."""
    partial = folder / f"{record.name}.partial"
    partial.write_text(json.dumps(asdict(record), indent=1), encoding="utf-8")
    partial.replace(folder / f"{record.name}{_SUFFIX}")


def read_records(folder: Path) -> list[Record]:
    """Return the records of a part, by name."""
    found = [json.loads(file.read_text(encoding="utf-8")) for file in sorted(folder.glob(f"*{_SUFFIX}"))]
    return [Record(**fields | {"conditions": Conditions(**fields["conditions"])}) for fields in found]


def read_runs(folder: Path) -> list[Run]:
    """Return the runs of ``rapid bench run`` in a part."""
    if not (folder / RESULTS).exists():
        return []
    with Store(folder / RESULTS) as store:
        return list(load(store))


def has_outcomes(folder: Path, step: Step, outcomes: tuple[str, ...] = (OK, FAILED, MISSING)) -> bool:
    """Return whether each run of a step is stored with one of these outcomes."""
    if not (folder / RESULTS).exists():
        return False
    with Store(folder / RESULTS) as store:
        rows = store.rows("select outcome, experiment, system, nodes, number from runs")
    return set(step.runs) <= {row[1:] for row in rows if row[0] in outcomes}


def is_done(folder: Path, step: Step) -> bool:
    """Return whether a step needs no further attempt. A failed run is a result, a missing peer is not."""
    if step.runs:
        return has_outcomes(folder, step, (OK, FAILED))
    return any(record.name == step.name and record.problem is None for record in read_records(folder))
