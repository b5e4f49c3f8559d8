"""Injects faults into real torchrun agents, and measures when training continues.

python -m benchmarks.torchrun --python ENV/bin/python [--backends rapid,c10d] [--scenarios kill,freeze]

That Python has PyTorch and this package. Each agent has a network namespace of its own, so this needs root.
The exit status is 1 if a job with the backend rapid fails or misses its time.
"""

from __future__ import annotations

import argparse
import shutil
import signal
import sys
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from benchmarks.torchrun.job import Job, JobError
from rapid.bench.network import Network, between, obstacle
from rapid.parsing import duration


class Scenario(NamedTuple):
    """``strike`` injects the fault, given the nodes by rank, and returns the nodes that must train on."""

    title: str
    nodes: int
    nnodes: str
    strike: Callable[[Job, list[int]], list[int]]
    target: float | None = None


def kill_first(job: Job, ranks: list[int]) -> list[int]:
    job.signal(0, signal.SIGKILL)
    return [node for node in ranks if node != 0]


def freeze(job: Job, ranks: list[int]) -> list[int]:
    job.signal(2, signal.SIGSTOP)
    return [node for node in ranks if node != 2]


def kill_two(job: Job, ranks: list[int]) -> list[int]:
    for node in (3, 4):
        job.signal(node, signal.SIGKILL)
    return [node for node in ranks if node < 3]


def add(job: Job, ranks: list[int]) -> list[int]:
    job.start(2)
    return [*ranks, 2]


def partition(job: Job, ranks: list[int]) -> list[int]:
    job.network.drop(*between(job.network.hosts[:1], job.network.hosts[1:]))
    return [node for node in ranks if node != 0]


def add_spare(job: Job, ranks: list[int]) -> list[int]:
    job.start(2)
    return ranks


SCENARIOS = {
    "kill": Scenario("the first of three nodes is killed", 3, "2:3", kill_first, 10),
    "freeze": Scenario("the third node freezes", 3, "2:3", freeze, 15),
    "kill-two": Scenario("two of five are killed", 5, "2:5", kill_two, 10),
    "add": Scenario("a third node starts", 2, "2:3", add),
    "partition": Scenario("the first node is cut off", 3, "1:3", partition, 15),
    "end": Scenario("a normal end beside a spare", 2, "2:2", add_spare),
}


def measure(backend: str, name: str, options: argparse.Namespace) -> tuple[str, bool]:
    """Return the cell of the table, and whether the job met its target."""
    scenario, folder = SCENARIOS[name], options.out / f"{backend}-{name}"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    # a further node needs some seconds to start before the job ends
    steps = 150 if name in ("end", "add") else 30
    with (
        Network(5) as network,
        closing(Job(network, options.python, backend, scenario.nnodes, steps, folder)) as job,
    ):
        try:
            for node in range(scenario.nodes):
                job.start(node)
            ranks = job.wait_for_group(list(range(scenario.nodes)), since=0, limit=3 * options.limit)
            struck = time.time()
            expected = scenario.strike(job, ranks)
            if expected == ranks:
                job.wait_for_end([*ranks, 2], options.limit)
                return "status 0 everywhere", True
            if job.wait_for_group(expected, struck, options.limit) != expected and backend == "rapid":
                raise JobError("the ranks changed their order")
            seconds = job.resumed_at - struck
            job.wait_for_end(expected, options.limit)
        except JobError as error:
            return str(error), False
        restarts = job.count_restarts(expected[0])
        is_met = seconds <= (scenario.target or seconds) and restarts == 1
        return f"{seconds:.1f} s" + f", {restarts} restarts" * (restarts != 1), is_met


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--python", default=sys.executable, help="an interpreter that has PyTorch")
    parser.add_argument("--backends", default="rapid,c10d", metavar="NAME,...")
    parser.add_argument("--scenarios", default=",".join(SCENARIOS), metavar="NAME,...")
    parser.add_argument("--limit", type=duration, default=40.0, help="for training to continue (40 s)")
    parser.add_argument("--out", type=Path, default=Path("build/torchrun"), metavar="DIR", help="for logs")
    options = parser.parse_args()
    backends, names = options.backends.split(","), options.scenarios.split(",")
    if unknown := (set(backends) - {"rapid", "c10d"}) | (set(names) - SCENARIOS.keys()):
        parser.error(f"unknown: {min(unknown)}; expected rapid or c10d, and {', '.join(SCENARIOS)}")
    if (reason := obstacle()) is not None:
        print(f"no network to break: {reason}", file=sys.stderr)
        return 3
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that no agent is left behind
    print(f"| event | {' | '.join(backends)} |\n|---|{'---|' * len(backends)}", flush=True)
    missed = []
    for name in names:
        results = {backend: measure(backend, name, options) for backend in backends}
        print(f"| {SCENARIOS[name].title} | {' | '.join(cell for cell, _ in results.values())} |", flush=True)
        missed += [name] * ("rapid" in results and not results["rapid"][1])
    if missed:
        print(
            f"rapid missed its target in {', '.join(missed)}; the logs are in {options.out}", file=sys.stderr
        )
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
