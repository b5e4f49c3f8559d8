"""Run a study of ``rapid simulate`` and record its rows: ``python -m benchmarks.paper.studies costs ...``."""

import json
import subprocess
import sys
from collections.abc import Iterator, Mapping
from typing import Any

from benchmarks.output import Result, record

_CASES = ("voters", "h", "l", "failed")
"""The columns that tell the rows of one size apart."""


def run_study(name: str, *options: str) -> Iterator[Result]:
    """Yield a result for each row."""
    command = [sys.executable, "-m", "rapid", "simulate", name, "--json", *options]
    found = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    for row in found["rows"]:
        nodes = row.pop("nodes", None) or found["parameters"]["nodes"]
        variant = " ".join(f"{key}={row.pop(key)}" for key in _CASES if key in row)
        yield Result(name, "rapid", nodes, dict(_flatten(row)), variant)


def _flatten(row: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, float]]:
    for key, value in row.items():
        if isinstance(value, dict):
            yield from _flatten(value, f"{prefix}{key}_")
        elif isinstance(value, int | float):
            yield prefix + key, value


if __name__ == "__main__":
    record(run_study(*sys.argv[1:]))
