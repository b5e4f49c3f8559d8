"""Compare block.call with a bare grpc.aio unary call, and with casty, between two processes.

The systems take turns, each in a fresh pair of processes: two event loops that use grpc.aio in one process
wake each other, which would slow the bare call. casty takes part where it is installed.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import platform
import statistics
import sys
from importlib.util import find_spec

from rapid.agent.fleet import Fleet
from rapid.agent.reports import Report
from rapid.parsing import duration

COLUMNS = {
    "median": "median latency, µs",
    "p99": "p99, µs",
    "cpu": "caller's CPU per call, µs",
    "throughput": "calls/s, 64 in flight",
}


async def measure(system: str, size: int, seconds: float) -> Report:
    command = (
        sys.executable,
        "-m",
        "benchmarks.calls.side",
        system,
        f"--size={size}",
        f"--seconds={seconds}",
    )
    async with Fleet() as fleet:
        server = await fleet.launch(command)
        await fleet.until(lambda: server.is_ready, 60, lambda: f"{system} does not listen")
        caller = await fleet.launch((*command, f"--call={server}"))
        await fleet.until(
            lambda: caller.events("figures"), 60 + 3 * seconds, lambda: f"{system} has no figures"
        )
        return caller.events("figures")[0]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size", type=int, default=64, help="bytes in each direction (default: 64)")
    parser.add_argument("--seconds", type=duration, default=3.0, help="of each measurement (default: 3)")
    parser.add_argument("--rounds", type=int, default=5, help="the table has their medians (default: 5)")
    parser.add_argument("--json", action="store_true", help="print the figures of each round as JSON")
    options = parser.parse_args()
    rounds: dict[str, list[Report]] = {"grpc": [], "rapid": []}
    if find_spec("casty") is None:
        print("without casty: install it under Python 3.12 or later to include it", file=sys.stderr)
    else:
        rounds["casty"] = []
    for _ in range(options.rounds):
        for system, reports in rounds.items():
            reports.append(asyncio.run(measure(system, options.size, options.seconds)))
    if options.json:
        print(json.dumps({"python": platform.python_version(), "rounds": rounds}))
        return
    medians = {
        system: {column: statistics.median(report[column] for report in reports) for column in COLUMNS}
        for system, reports in rounds.items()
    }
    print("| |", " | ".join(COLUMNS.values()), "|\n|" + "---|" * (len(COLUMNS) + 1))
    for system, figures in medians.items():
        print(f"| {system} |", " | ".join(f"{figure:,.0f}" for figure in figures.values()), "|")
    print(
        "| rapid / grpc |",
        " | ".join(f"{medians['rapid'][c] / medians['grpc'][c]:.2f}" for c in COLUMNS),
        "|",
    )


if __name__ == "__main__":
    main()
