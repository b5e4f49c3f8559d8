"""Prints how this code and the last release fare in the same stories."""

import argparse
import hashlib
import inspect
import json
import os
import re
import subprocess
import sys
from math import inf
from pathlib import Path
from statistics import mean, median

from scripts.releases import COMMITS, LAST
from scripts.uv import unpack
from tests.virtual.availability import work
from tests.virtual.availability.tell import STORIES

ROOT = Path(__file__).parents[3]
BUILD = ROOT / "build/availability"
HERE = "main"
COUNTS = {
    "evictions": "healthy removed",
    "interruptions": "interrupted",
    "floods": "flooded",
    "quorum losses": "quorum losses",
}
TOLERANCE = 1.15
LEGEND = f"""
A time is the median for which a faulty member stayed, with the longest in parentheses and the median of the
views until then; "stays" is over a minute. Counts are sums over {{seeds}} seeds, and left out where they are
0: healthy members that were removed, lost leases of healthy owners, members that flooded their gossip,
reports of a lost quorum, and runs that did not heal unaided.
"!" marks more than {TOLERANCE} times the best release's time, or more healthy members removed."""


def export(version):
    """Return a folder with the library of a release."""
    return unpack(COMMITS[version], BUILD / version / "source", "rapid")


def run(folder, first_seeds, seeds):
    """Run each story from its first seed up to ``seeds``, with the library in this folder."""
    command = [sys.executable, "-P", "-m", "tests.virtual.availability.tell", str(seeds)]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, (folder, ROOT)))}
    asked = json.dumps(first_seeds).encode()
    printed = subprocess.run(command, input=asked, env=environment, check=True, stdout=subprocess.PIPE).stdout
    return dict(zip(first_seeds, map(json.loads, printed.splitlines()), strict=True))


def find_cache(version, name):
    """Return the file with a release's runs of a story. Its name changes with the code of the story."""
    sources = [Path(__file__).with_name(shared) for shared in ("membership.py", "realism.py")]
    sources.append(Path(inspect.getfile(getattr(STORIES[name], "func", STORIES[name]))))
    if name in work.STORIES:
        sources.append(ROOT / "tests/virtual/worlds/availability.py")
    key = hashlib.sha256(b"".join((name.encode(), *map(Path.read_bytes, sources)))).hexdigest()[:16]
    return BUILD / version / f"{key}.json"


def run_release(version, names, seeds):
    """Return the results of a release, and run only the seeds that no earlier call has run."""
    files = {name: find_cache(version, name) for name in names}
    results = {name: json.loads(file.read_text()) if file.exists() else [] for name, file in files.items()}
    if missing := {name: len(runs) for name, runs in results.items() if len(runs) < seeds}:
        for name, runs in run(export(version), missing, seeds).items():
            results[name] += runs
            files[name].write_text(json.dumps(results[name]))
    return {name: runs[:seeds] for name, runs in results.items()}


def is_worse(runs, released):
    """Return whether these runs are clearly slower than the best release's, or evict more members."""
    if not released:
        return False
    stayed, *stays = (median(one.get("stayed", 0) for one in column) for column in (runs, *released))
    evicted, *evictions = (sum(one.get("evictions", 0) for one in column) for column in (runs, *released))
    return stayed > TOLERANCE * min(stays) or evicted > min(evictions)


def format_cell(runs):
    parts = []
    if stays := [one["stayed"] for one in runs if "stayed" in one]:
        parts.append("stays" if median(stays) == inf else f"{median(stays):.1f} s")
        if len(stays) > 1 and max(stays) < inf:
            parts[-1] += f" ({max(stays):.1f})"
        if median(stays) < inf and "views" in runs[0]:
            views = median(one["views"] for one in runs)
            parts.append(f"{views:g} view{'s' * (views != 1)}")
        if 0 < stays.count(inf) < len(stays):
            parts.append(f"stays in {stays.count(inf)} of {len(stays)}")
    if "members" in runs[0]:
        parts.append(f"{mean(one['members'] for one in runs):.2f} members on average")
    if "frames" in runs[0]:
        parts.append(f"{median(one['frames'] for one in runs):.1f} frames/s each")
    for name, text in COUNTS.items():
        if count := sum(one.get(name, 0) for one in runs):
            parts.append(f"{count} {text}")
    if count := sum(not one.get("healed", True) for one in runs):
        parts.append(f"{count} not healed")
    return ", ".join(parts) or "no harm"


def format_table(names, columns):
    rows = [["story", *columns]]
    for name in names:
        *released, here = cells = [column[name] for column in columns.values()]
        rows.append([name, *map(format_cell, cells)])
        rows[-1][-1] += " !" * is_worse(here, released)
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    rows.insert(1, ["-" * width for width in widths])
    return "\n".join(f"| {' | '.join(map(str.ljust, row, widths, strict=True))} |" for row in rows)


def main(arguments=None):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--only", default="", metavar="PATTERN", help="the stories whose names match, such as 'spike/(3|5)$'"
    )
    parser.add_argument("--seeds", type=int, default=5, help="runs of each story")
    parser.add_argument("--releases", nargs="*", choices=COMMITS, default=[LAST], help="by default the last")
    options = parser.parse_args(arguments)
    if options.seeds < 1:
        parser.error("--seeds must be at least 1")
    if not (names := [name for name in STORIES if re.search(options.only, name)]):
        parser.error(f"no story matches {options.only!r}; they are:\n" + "\n".join(STORIES))
    columns = {version: run_release(version, names, options.seeds) for version in options.releases}
    columns[HERE] = run(ROOT, dict.fromkeys(names, 0), options.seeds)
    print(format_table(names, columns), LEGEND.format(seeds=options.seeds), sep="\n")


if __name__ == "__main__":
    main()
