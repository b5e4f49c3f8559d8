"""The benchmarks that are commands of their own come to their end, and measure something."""

from __future__ import annotations

import sys

import pytest

from tests.support.processes import run_command


def lines_of(*command: str) -> list[str]:
    command = (sys.executable, "-m", *command)
    run = run_command(*command, timeout=60)
    return run.stdout.splitlines()


@pytest.mark.slow
@pytest.mark.linux
def test_the_benchmark_without_the_library_measures_both_paces() -> None:
    lines = lines_of("benchmarks.floor", "--nodes", "3", "--runs", "1", "--settle", "0", "--window", "1")
    rows = [line.split(" | ") for line in lines if line.startswith("| grpc")]
    assert [row[0] for row in rows] == ["| grpc probes", "| grpc keepalive"]
    for _, _, _, listening, start, _, _, pss, _ in rows:
        assert min(float(cell.replace(",", "")) for cell in (listening, start, pss)) > 0
