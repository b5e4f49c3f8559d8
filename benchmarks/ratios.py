"""Compare this checkout with the last release: ``python -m benchmarks.ratios``.

Both run the same plain program, in turn. One cluster yields the start, the bootstrap, the idle cost, the
memory and the kill of a tenth. The tables give medians, and the checkout's median divided by the release's.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median

from rapid.agent.table import table
from rapid.bench.runs import load
from rapid.bench.sections import Cell, Section, sections, spread
from rapid.bench.store import Store

PAIRS = (("rapid-embedded", "rapid-release"), ("rapid-voters", "rapid-release-voters"))
"""The peers of the checkout and of the release: with all voting, and with five voters."""
OTHERS = "others' CPU, % of the machine"
FIGURES = (
    ("start: CPU ms", "bootstrap", "CPU ms of a start"),
    ("bootstrap: s", "bootstrap", "seconds until all see all"),
    ("bootstrap: CPU s", "bootstrap", "CPU s, all together"),
    ("start and bootstrap: CPU s", "bootstrap", "CPU s, with the starts"),
    ("bootstrap: distinct sizes", "bootstrap", "distinct sizes"),
    ("idle: % of a core", "idle", "CPU, % of a core"),
    ("idle: B/s", "idle", "B/s"),
    ("idle: PSS MB", "idle", "PSS, MB per member"),
    ("idle: RSS MB", "idle", "RSS, MB per member"),
    ("kill: s", "crash", "seconds until all survivors agree"),
    ("kill: CPU s", "crash", "CPU s, all together"),
    ("kill: views", "crash", "view changes of a survivor, most"),
    ("others' CPU in bootstrap, %", "bootstrap", OTHERS),
    ("others' CPU in kill, %", "crash", OTHERS),
)


def compare(found: Sequence[Section], peers: Sequence[str], nodes: int) -> Iterator[str]:
    """Yield the lines of the table for one size. ``peers`` begins with the checkout and the release."""
    cells: dict[tuple[str, str], Cell] = {
        (section.conditions.experiment, cell.runs[0].system): cell
        for section in found
        for cell in section.cells
        if cell.nodes == nodes
    }
    rows = []
    for title, experiment, name in FIGURES:
        columns = [cells[key].column(name) if (key := (experiment, peer)) in cells else [] for peer in peers]
        ours, release = columns[:2]
        has_ratio = ours and release and median(release) and name != OTHERS
        ratio = f"{median(ours) / median(release):.2f}" if has_ratio else ""
        rows.append([title, ratio, *map(spread, columns)])
    yield from table([f"N = {nodes}", "ratio", *peers], rows)
    for (experiment, peer), cell in cells.items():
        if peer in peers:
            yield from (f"{peer}, {experiment}: {cell.outcome}: {problem}" for problem in cell.problems())


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.ratios", description=__doc__)
    add = parser.add_argument
    add("--nodes", default="100,200", metavar="N,...", help="sizes of the clusters (%(default)s)")
    add("--runs", default="5", metavar="N", help="runs of each system and size (%(default)s)")
    add("--idle", default="10", metavar="SECONDS", help="duration of the idle phase (%(default)s)")
    add("--settle", default="3", metavar="SECONDS", help="pause after a change (%(default)s)")
    add("--voters", action="store_true", help="also compare with five voters")
    add("--peers", default="", metavar="NAME,...", help="other libraries, such as kinship,memberlist")
    add("--db", type=Path, metavar="FILE", help="keep the results in this new file")
    options = parser.parse_args()
    if options.db is not None and options.db.exists():
        parser.error(f"--db {options.db}: the file exists; name a new one")
    pairs = PAIRS if options.voters else PAIRS[:1]
    others = [name for name in options.peers.split(",") if name]
    peers = [*(peer for pair in pairs for peer in pair), *others]
    with tempfile.TemporaryDirectory() as scratch:
        db = options.db or Path(scratch, "results.sqlite")
        command = [sys.executable, "-m", "rapid", "bench", "run", "lifecycle", f"--db={db}"]
        command += [f"--peers={','.join(peers)}", f"--nodes={options.nodes}", f"--runs={options.runs}"]
        command += [f"--window={options.idle}", f"--settle={options.settle}"]
        status = subprocess.run(command, stdout=sys.stderr, check=False).returncode
        if status not in (0, 1) or not db.exists():
            return status
        with Store(db) as store:
            found = sections(load(store), compare_commits=False)
    print(found[0].conditions)
    for nodes in found[0].sizes():
        for pair in pairs:
            print("", *compare(found, [*pair, *others], nodes), sep="\n")
    return status


if __name__ == "__main__":
    sys.exit(main())
