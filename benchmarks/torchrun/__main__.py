"""Injects faults into real torchrun agents, and measures when training continues.

python -m benchmarks.torchrun --python ENV/bin/python [--backends rapid,c10d] [--scenarios kill,freeze]

That Python has PyTorch and this package. Each agent has a network namespace of its own, so this needs root.
The exit status is 1 if a job with the backend rapid fails or misses its time.
"""

import argparse
import shutil
import signal
import sys
import time
from contextlib import closing
from pathlib import Path

from benchmarks.output import Result, record
from benchmarks.torchrun.job import Job, JobError
from benchmarks.torchrun.scenarios import SCENARIOS
from rapid._member.parsing import duration
from rapid._tools.bench.network import Network, obstacle


def measure(backend: str, name: str, options: argparse.Namespace) -> Result:
    """Return the seconds until training continued and the restarts, or why the job failed."""
    scenario, folder = SCENARIOS[name], options.out / f"{backend}-{name}"
    result = Result("torchrun", backend, scenario.nodes, {}, name)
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
                return result._replace(values={"restarts": job.count_restarts(ranks[0])})
            if job.wait_for_group(expected, struck, options.limit) != expected and backend == "rapid":
                raise JobError("the ranks changed their order")
            seconds = job.resumed_at - struck
            job.wait_for_end(expected, options.limit)
        except JobError as error:
            return result._replace(problem=str(error))
        return result._replace(values={"seconds": seconds, "restarts": job.count_restarts(expected[0])})


def meets_target(result: Result) -> bool:
    """Return whether training continued in time after one restart, or ended without any."""
    if result.problem or "seconds" not in result.values:
        return not result.problem and result.values["restarts"] == 0
    return result.values["seconds"] <= SCENARIOS[result.variant].target and result.values["restarts"] == 1


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--python", default=sys.executable, help="an interpreter that has PyTorch")
    parser.add_argument("--backends", default="rapid,c10d", metavar="NAME,...")
    parser.add_argument("--scenarios", default=",".join(SCENARIOS), metavar="NAME,...")
    parser.add_argument("--limit", type=duration, default=30.0, help="for training to continue (30 s)")
    parser.add_argument("--out", type=Path, default=Path("build/torchrun"), metavar="DIR", help="for logs")
    parser.add_argument("--no-targets", action="store_true", help="exit with 0 even if rapid misses one")
    options = parser.parse_args()
    backends, names = options.backends.split(","), options.scenarios.split(",")
    if unknown := (set(backends) - {"rapid", "c10d"}) | (set(names) - SCENARIOS.keys()):
        parser.error(f"unknown: {min(unknown)}; expected rapid or c10d, and {', '.join(SCENARIOS)}")
    if (reason := obstacle()) is not None:
        print(f"no network to break: {reason}", file=sys.stderr)
        return 3
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that no agent is left behind
    results = record(measure(backend, name, options) for name in names for backend in backends)
    missed = [result.variant for result in results if result.system == "rapid" and not meets_target(result)]
    if missed:
        print(
            f"rapid missed its target in {', '.join(missed)}; the logs are in {options.out}", file=sys.stderr
        )
    return int(bool(missed) and not options.no_targets)


if __name__ == "__main__":
    sys.exit(main())
