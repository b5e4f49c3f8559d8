"""Exports the runs as CSV or JSON, with one row for each run and all its conditions. It needs no extra."""

import csv
import io
import json
import math
import re
import time
from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import Any

from rapid._tools.bench.experiments import EXPERIMENTS, SEQUENCES, START
from rapid._tools.bench.joining import OPTIONS
from rapid._tools.bench.origin import LIMIT
from rapid._tools.bench.phases import name_outcome, split_sequences
from rapid._tools.bench.results import compute_values, is_disturbed, measure_others
from rapid._tools.bench.runs import Run
from rapid._tools.bench.store import OK

type Row = dict[str, Any]
FORMATS = ("csv", "json")
_NOT_TEXT = re.compile(
    r"\s*[=+\-@].*|[\t\r].*"  # a formula
    r"|(?!\d+\.\d+\.\d+$)\s*[.($]?\d[\d\s.,/:%e+\-)]*"  # a number, a date or a time, but no version
    r"|true|false|nan|n/?a|null|none|inf|#n/a",
    re.IGNORECASE | re.DOTALL,
)
"""Matches text that a spreadsheet or pandas would read as a formula, a number or a date."""
_TIME = "begun"
_PHASES = {phase for phases in SEQUENCES.values() for phase in phases}


def list_rows(runs: Iterable[Run]) -> list[Row]:
    """Return a row for each run. All rows have the same columns, with None where a run has no value."""
    runs = list(runs)
    conditions = [
        _align(list(map(read, runs))) for read in (_identify, _list_options, _list_settings, _describe)
    ]
    taken = {name for part in conditions for row in part[:1] for name in row}
    # a script's measurement may have the same name as a column of conditions
    measured = [
        {("measured_" if n in taken else "") + n: v for n, v in _measure(run).items()} for run in runs
    ]
    parts = zip(conditions[0], _align(measured), *conditions[1:], strict=True)
    rows = [{name: value for part in row for name, value in part.items()} for row in parts]
    has_setups = not all(run.joining.is_default for run in runs)
    for row, run in zip(rows, runs, strict=True):
        added = _list_additions(run) | (asdict(run.joining) if has_setups else {})
        row.update({("run_" if name in row else "") + name: value for name, value in added.items()})
    return rows


def _list_additions(run: Run) -> Row:
    """Return the last columns. They must not move or replace another column."""
    return {
        "seed": None if run.measurements else run.seed,  # a script has its own
        "platform": run.origin.platform,
    }


def _align(rows: Sequence[Row]) -> list[Row]:
    empty = dict.fromkeys(name for row in rows for name in row)
    return [empty | row for row in rows]


def encode(rows: Sequence[Row], kind: str) -> bytes:
    """Return the rows, of which there is at least one, in one of ``FORMATS``."""
    if kind == "json":
        finite = [{name: _spell_infinite(value) for name, value in row.items()} for row in rows]
        return f"{json.dumps(finite, indent=1, allow_nan=False)}\n".encode()
    text = io.StringIO()
    writer = csv.writer(text)
    writer.writerow(map(_keep_text, rows[0]))
    for row in rows:
        writer.writerow(value if name == _TIME else _keep_text(value) for name, value in row.items())
    # without a byte order mark, Excel assumes the local code page
    return text.getvalue().encode("ascii" if text.getvalue().isascii() else "utf-8-sig")


def _keep_text(value: object) -> object:
    return f"'{value}" if isinstance(value, str) and _NOT_TEXT.fullmatch(value) else value


def _spell_infinite(value: object) -> object:
    return str(value) if isinstance(value, float) and not math.isfinite(value) else value


def _identify(run: Run) -> Row:
    phases = list(split_sequences([run]))
    row: Row = {
        "run": run.id,
        "experiment": run.experiment,
        "start": START.get(phases[0].experiment),
        "system": run.system,
        "variant": run.variant or None,
        "nodes": run.nodes,
        "number": run.number,
        "simulated": run.is_simulated,
        "outcome": run.outcome,
        "disturbed": any(map(is_disturbed, phases)),
    }
    # also for an experiment that ran alone, so that one selection fits all rows
    for phase in phases:
        if phase.experiment in _PHASES:
            row[f"{phase.experiment}_outcome"] = name_outcome(phase)
            row[f"{phase.experiment}_disturbed"] = is_disturbed(phase)
    return row


def _measure(run: Run) -> Row:
    """Return a run's results as export columns. In a combined experiment, each is prefixed by its part."""
    row: Row = {}
    for phase in split_sequences([run]):
        prefix = f"{phase.experiment}_" if run.experiment in SEQUENCES else ""
        for name, value in (compute_values(phase) if phase.outcome == OK else phase.measurements).items():
            row[prefix + name.removeprefix(prefix)] = value
    return row | {"others_cpu": measure_others(run)}


def _list_options(run: Run) -> Row:
    layout = run.layout
    shape = {"members_per_process": layout.members_per_process, "slow": layout.slow}
    limit = run.origin.step_limit
    # formats 1 to 4, which have no sources, did not record the limit, and a script has none
    if limit is None and run.origin.sources and run.experiment in EXPERIMENTS and not run.measurements:
        limit = LIMIT * layout.slow
    options = {name: value for name, value in json.loads(run.options).items() if name not in OPTIONS}
    return {**options, **shape, "limit": limit}


def _describe(run: Run) -> Row:
    """Return the columns that describe the code and the machine."""
    origin = run.origin
    return {
        "version": run.version or None,
        "commit": origin.code,
        "dirty": bool(origin.dirty),
        "side": origin.side or None,
        "sources": run.sources,
        "processor": origin.cpu,
        "cores": origin.cores,
        "memory_bytes": origin.memory,
        "kernel": origin.kernel,
        "python": origin.python,
        **{f"{name}_version": version for name, version in json.loads(origin.libraries).items()},
        "network": origin.network,
        "environment": run.circumstances.describe()["environment"] or None,
        _TIME: time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(run.begun)),
        "command": origin.command,
        "problem": run.problem,
    }


def _list_settings(run: Run) -> Row:
    """Return the settings that the members reported, or else those that they were presumably given."""
    if run.settings is not None:
        reported = json.loads(run.settings)
        return {"settings": "reported", **{n: math.inf if v == "inf" else v for n, v in reported.items()}}
    defaults = json.loads(run.origin.settings) if run.is_own and not run.measurements else {}
    defaults.pop("join_timeout", None)  # the harness derives it from its limit
    given = defaults | json.loads(run.changes)
    slowed = {name: one * run.layout.slow if isinstance(one, float) else one for name, one in given.items()}
    return {"settings": "assumed" if slowed else None, **slowed}
