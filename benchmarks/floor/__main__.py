"""Measures the minimum cost of a member, without the library: ``python -m benchmarks.floor``.

Processes load only asyncio, protobuf and gRPC, and exchange as many messages as idle members do. In a second
variant, gRPC's keepalive has the pace of the probes, and the messages are rare. Medians over the runs.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from benchmarks.output import Result, record
from rapid._member.parsing import duration
from rapid._tools.bench.meter import Moment, measure

PROCESS = Path(__file__).with_name("process.py")
SUBJECTS = 10
PACES = {"probes": (2.0, 5.0), "keepalive": (10.0, 2.0)}
"""Seconds between two probes of a subject, and of silence until gRPC pings. The first are a member's."""


def costs(nodes: int, pace: tuple[float, float], settle: float, window: float) -> dict[str, float]:
    """Start the processes, connect them, and return their costs."""
    with ExitStack() as ending:
        began, processes, ports = time.time(), [], []
        for _ in range(nodes):
            command = [sys.executable, "-P", str(PROCESS), *map(str, pace)]
            process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
            )
            ending.enter_context(process)
            processes.append(process)
        for process in processes:
            ending.callback(
                process.kill
            )  # kill all before waiting for any, or the survivors would report errors
        for process in processes:
            assert process.stdout is not None
            ports.append(process.stdout.readline().strip())
        groups = [process.pid for process in processes]
        listening = measure("listening", groups)
        for number, process in enumerate(processes):
            others = ports[number + 1 :] + ports[:number]
            print(*others[:SUBJECTS], file=process.stdin, flush=True)
        time.sleep(settle)
        first = measure("idle", groups)
        time.sleep(window)
        last = measure("settled", groups, memory=True)
        if any(process.poll() is not None for process in processes):
            raise SystemExit("a process has ended; see its error above")
    assert first.traffic is not None
    assert last.traffic is not None
    seconds = nodes * (last.at - first.at)
    return {
        "listen_seconds": listening.at - began,
        "start_cpu_ms": 1e3 * _cpu(listening) / nodes,
        "idle_cpu": 100 * (_cpu(last) - _cpu(first)) / seconds,
        "idle_bytes": (last.traffic.bytes - first.traffic.bytes) / seconds,
        "pss_mb": median(usage.pss or 0 for usage in last.usage.values()) / 1e6,
    }


def _cpu(moment: Moment) -> float:
    return sum(usage.user + usage.system for usage in moment.usage.values())


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.floor", description=__doc__)
    parser.add_argument("--nodes", type=int, default=50, metavar="N", help="processes, at least 2 (50)")
    parser.add_argument("--runs", type=int, default=3, metavar="N", help="of both variants in turn (3)")
    parser.add_argument("--settle", type=duration, default=4, metavar="SECONDS", help="time to connect (4)")
    parser.add_argument("--window", type=duration, default=10, metavar="SECONDS", help="time to measure (10)")
    options = parser.parse_args()
    record(
        Result(
            "floor", "grpc", options.nodes, costs(options.nodes, pace, options.settle, options.window), name
        )
        for _ in range(options.runs)
        for name, pace in PACES.items()
    )


if __name__ == "__main__":
    main()
