"""How a script hands over its results: as runs of ``rapid bench``, which it prints and may store."""

import math
import os
import shlex
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from rapid._tools.bench import report
from rapid._tools.bench.meter import machine_busy
from rapid._tools.bench.origin import origin
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import FAILED, OK, Plan, Store
from rapid._tools.bench.tables import format_markdown

DB = "RAPID_BENCH_DB"
"""The environment variable that names the results file. Without it, a script only prints its tables."""


class Result(NamedTuple):
    """One run. ``values`` are by identifiers that name the unit. A run with a ``problem`` has failed."""

    experiment: str
    system: str
    nodes: int
    values: Mapping[str, float]
    variant: str = ""
    problem: str | None = None


def record(results: Iterable[Result]) -> list[Result]:
    """Draw the results from a generator that measures them, then store them, print them and return them."""
    began, foreign, found = time.monotonic(), _read_foreign_cpu(), []
    for result in results:
        found.append(result)
        print(result.system, result.variant, result.problem or "done", file=sys.stderr, flush=True)
    here = replace(origin("shared"), command=shlex.join(["python", *sys.orig_argv[1:]]))
    others = 100 * (_read_foreign_cpu() - foreign) / (time.monotonic() - began) / here.cores
    with Store(Path(os.environ.get(DB, ":memory:"))) as store:
        session = store.session(here)
        for each in found:
            plan = Plan(each.experiment, each.system, "", each.nodes, 1, variant=each.variant)
            values = {**each.values, "others_cpu": min(100.0, max(0.0, others))}
            outcome = FAILED if each.problem else OK
            store.end(store.begin(session, plan), outcome, each.problem, measurements=values)
        for section in sections((run for run in load(store) if run.origin == here), compare_commits=False):
            print(f"\n{section.conditions.experiment}\n\n{format_markdown(*report.table(section))}")
            print(*report.problems(section), sep="\n")
    return found


def percentile(ascending: Sequence[float], percent: float) -> float:
    """Return a percentile of sorted values, or 0 if there are none."""
    return ascending[max(0, math.ceil(len(ascending) * percent / 100) - 1)] if ascending else 0.0


def summarize_times(seconds: Iterable[float]) -> dict[str, float]:
    """Return the number of these times, their median, their 95th percentile and the longest."""
    ascending = sorted(1000 * each for each in seconds)
    percents = {"median_ms": 50, "p95_ms": 95, "longest_ms": 100}
    return {"count": len(ascending)} | {name: percentile(ascending, at) for name, at in percents.items()}


def _read_foreign_cpu() -> float:
    """Return the machine's CPU seconds without those of this process and its descendants that have ended."""
    return machine_busy() - sum(os.times()[:4])
