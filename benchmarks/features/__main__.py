"""Print the CPU time of each feature through each interface, at a usual size and at ten times that."""

import argparse
import json
import os
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from statistics import median

from benchmarks.features import cases
from rapid._tools.bench.tables import format_markdown

HERE = Path(__file__).parents[2]
LIMIT = 300
"""The seconds that one case may take."""


def measure(checkout: Path, name: str, interface: str, size: int) -> dict[str, float]:
    """Run a case in a new process with a checkout's package, and return the CPU seconds of its operations."""
    command = [sys.executable, "-P", cases.__file__, name, interface, str(size)]
    variables = {key: value for key, value in os.environ.items() if not key.startswith("RAPID_")}
    variables["PYTHONPATH"] = os.pathsep.join(filter(None, (str(checkout), os.environ.get("PYTHONPATH"))))
    try:
        done = subprocess.run(command, env=variables, capture_output=True, check=True, timeout=LIMIT)
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
        cause = (error.stderr or str(error).encode()).decode().splitlines()[-1]
        print(f"{name}, {interface}, {size} failed in {checkout}: {cause}", file=sys.stderr)
        return {}
    return dict(json.loads(done.stdout))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.features", description=__doc__)
    add = parser.add_argument
    add("cases", nargs="*", metavar="CASE", help=f"some of {', '.join(cases.CASES)} (default: all)")
    add("--against", type=Path, metavar="DIR", help="another checkout, which runs in turn with this one")
    add("--runs", type=int, default=1, metavar="N", help="print medians of this many runs (default: 1)")
    add("--size", type=int, metavar="N", help="one size, in place of each case's two")
    options = parser.parse_args()
    if unknown := set(options.cases) - set(cases.CASES):
        parser.error(f"there is no case {min(unknown)}")
    if options.against and not (options.against / "rapid" / "__init__.py").is_file():
        parser.error(f"{options.against} is not a checkout")
    checkouts, has_failed = [HERE, options.against] if options.against else [HERE], False
    for name in options.cases or cases.CASES:
        _, usual, unit, interfaces = cases.CASES[name]
        sizes = [options.size] if options.size else [usual, 10 * usual]
        columns = [(checkout, size) for size in sizes for checkout in checkouts]
        rows = defaultdict[tuple[str, str], dict[tuple[Path, int], list[float]]](lambda: defaultdict(list))
        for run in range(options.runs):
            for interface in filter(cases.is_installed, interfaces):
                for checkout, size in reversed(columns) if run % 2 else columns:
                    found = measure(checkout, name, interface, size)
                    has_failed |= not found and checkout == HERE
                    for operation, seconds in found.items():
                        rows[operation, interface][checkout, size].append(1e6 * seconds)
        header = [f"{size:,} {unit}" + ("" if at == HERE else f", {at.name}") for at, size in columns]
        table = [
            [*key, *(f"{median(row[one]):,.1f}" if one in row else "failed" for one in columns)]
            for key, row in sorted(rows.items())
        ]
        print(format_markdown([f"{name}, µs of CPU", "interface", *header], table), end="\n\n", flush=True)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
