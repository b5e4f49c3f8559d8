"""Compare the latency of calls in this checkout and in a release: ``python -m benchmarks.calls.ratios``.

Both run echo.py. All processes stay alive and take short turns, so that they meet the same noise.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from benchmarks.output import Result, record

ROOT = Path(__file__).parents[2]
RELEASE = "d1493ad"
"""The commit of 0.4.0."""
CASES = {"1 MB": (False, 1_000_000), "local, 64 B": (True, 64), "remote, 64 B": (False, 64)}
"""Whether the caller owns the shard, and the bytes in each direction."""


class Echo:
    """A process of echo.py, with the library of a tree."""

    def __init__(self, stack: ExitStack, tree: Path, *arguments: str) -> None:
        command = [sys.executable, "-P", str(Path(__file__).with_name("echo.py")), *arguments]
        environment = os.environ | {"PYTHONPATH": str(tree)}
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=environment)
        stack.enter_context(self._process)
        self.address, library = self._read().split(maxsplit=1)
        if not Path(library).is_relative_to(tree):
            raise SystemExit(f"a process has imported {library.strip()}, which is not in {tree}")

    def measure(self, seconds: float) -> float:
        """Call for so many seconds, and return the median latency."""
        print(seconds, file=self._process.stdin, flush=True)
        return float(self._read())

    def _read(self) -> str:
        assert self._process.stdout is not None
        if not (line := self._process.stdout.readline()):
            raise SystemExit("a process has ended without its figures")
        return line


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.calls.ratios", description=__doc__)
    parser.add_argument("--release", default=RELEASE, metavar="COMMIT", help="(default: that of 0.4.0)")
    parser.add_argument("--rounds", type=int, default=5, help="the table has their medians (default: 5)")
    parser.add_argument("--seconds", type=float, default=0.5, help="of each turn (default: 0.5)")
    record(compare(parser.parse_args()))


def compare(options: argparse.Namespace) -> Iterator[Result]:
    """Yield the medians of both versions for each case."""
    with tempfile.TemporaryDirectory() as release:
        archive = subprocess.check_output(["git", "archive", options.release, "rapid"], cwd=ROOT)
        subprocess.run(["tar", "x", "-C", release], input=archive, check=True)
        for case, (is_local, size) in CASES.items():
            with ExitStack() as stack:
                callers = [
                    Echo(stack, tree, "local" if is_local else Echo(stack, tree, "serve").address, str(size))
                    for tree in (ROOT, Path(release))
                ]
                # the first turn warms up
                _, *turns = (
                    [one.measure(options.seconds) for one in callers] for _ in range(1 + options.rounds)
                )
            ours, theirs = (1000 * median(column) for column in zip(*turns, strict=True))
            values = {"median_ms": ours, "release_ms": theirs, "ratio": ours / theirs}
            yield Result("call-ratios", "rapid", 1 if is_local else 2, values, case)


if __name__ == "__main__":
    main()
