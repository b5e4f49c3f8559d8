"""Measure what ``rapid.preload()`` saves a forked worker: ``python -m benchmarks.preload``. Linux only.

A parent imports ``asyncio`` and ``rapid``, calls ``preload`` or not, and forks. The child founds a cluster,
and reports its CPU time and its private memory.
"""

import argparse
import subprocess
import sys

from benchmarks.output import Result, record

# a program of its own, because the imports of this module would count as preloading
PARENT = """
import asyncio, os, sys, time
import rapid

async def work():
    async with rapid.Cluster("127.0.0.1:0"):
        with open("/proc/self/smaps_rollup") as lines:
            private = sum(int(line.split()[1]) for line in lines if line.startswith("Private_"))
        print(1000 * time.process_time(), private * 1024 / 1e6)

if sys.argv[1] == "preloaded":
    rapid.preload()
if os.fork():
    sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
asyncio.run(work())
"""


def measure(variant: str) -> Result:
    """Return the costs of one worker until its member has started."""
    output = subprocess.check_output([sys.executable, "-c", PARENT, variant], timeout=60)
    cpu, memory = map(float, output.split())
    return Result("preload", "rapid", 1, {"cpu_ms": cpu, "private_mb": memory}, variant)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.preload", description=__doc__)
    parser.add_argument("--runs", type=int, default=5)
    runs = parser.parse_args().runs
    record(measure(variant) for _ in range(runs) for variant in ("plain", "preloaded"))


if __name__ == "__main__":
    main()
