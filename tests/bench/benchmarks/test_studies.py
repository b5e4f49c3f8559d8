"""The benchmarks that are commands of their own come to their end, and measure something."""

from __future__ import annotations

import subprocess
import sys

import pytest


def lines_of(*command: str) -> list[str]:
    command = (sys.executable, "-m", *command)
    run = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    return run.stdout.splitlines()


@pytest.mark.skipif(sys.platform != "linux", reason="memory is read from /proc")
def test_the_benchmark_without_the_library_measures_both_paces() -> None:
    table = lines_of("benchmarks.floor", "--nodes", "3", "--runs", "1", "--settle", "0", "--window", "1")[4:]
    rows = [[float(cell) for cell in line.split("|")[1:-1]] for line in table]
    assert [row[:2] for row in rows] == [[2, 5], [10, 2]]
    for _, _, listening, start, _, _, pss in rows:
        assert min(listening, start, pss) > 0
