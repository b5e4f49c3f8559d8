"""Print whose CPU time the restarts in a results file have used.

rapid bench run churn --nodes 80 --restarts 6 --runs 3 --peers rapid-embedded --db restart.sqlite
python -m benchmarks.restart_cpu restart.sqlite
"""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Sequence
from itertools import pairwise
from pathlib import Path

from rapid._tools.bench.runs import Run, load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import Store
from rapid._tools.bench.tables import format_markdown, spread
from rapid.errors import RapidError

HEADER = (
    "system",
    "N",
    "runs",
    "restarts",
    "seconds",
    "CPU s of the other members",
    "CPU s of the new process",
)


def split_restarts(run: Run) -> Iterator[tuple[float, float, float]]:
    """Yield each restart's duration, and the CPU seconds of the other processes and of the new one.

    The CPU time of the process that leaves is unknown, because it has exited by the next measurement.
    """
    for before, after in pairwise(run.moments):
        if before.name == "restart":
            others = sum(used - before.cpu[key] for key, used in after.cpu.items() if key in before.cpu)
            new = sum(used for key, used in after.cpu.items() if key not in before.cpu)
            yield after.at - before.at, others, new


def main(arguments: Sequence[str] | None = None) -> None:
    """Print a row for each system and size, with the median and range of its restarts."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("file", type=Path, help="results of churn or lifecycle-long")
    file, rows = parser.parse_args(arguments).file, []
    if not file.is_file():
        parser.error(f"{file} does not exist")
    try:
        with Store(file, read_only=True) as store:
            found = sections(load(store), compare_commits=False)
    except RapidError as problem:
        parser.error(str(problem))
    for cell in (cell for section in found for cell in section.cells):
        if restarts := [restart for run in cell.used for restart in split_restarts(run)]:
            columns = map(spread, zip(*restarts, strict=True))
            rows.append([cell.label, str(cell.nodes), cell.tally, str(len(restarts)), *columns])
    if not rows:
        parser.error(f"{file} has no successful run of churn or lifecycle-long")
    print(format_markdown(HEADER, rows))


if __name__ == "__main__":
    main()
