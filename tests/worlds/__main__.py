"""Runs random worlds of real members: python -m tests.worlds --seeds 0-4999 --jobs 2 --replay 200."""

from __future__ import annotations

import argparse
import multiprocessing
import os
import subprocess
import sys
import time
from collections import Counter
from contextlib import nullcontext
from pathlib import Path

from tests.worlds import run
from tests.worlds.availability import Availability
from tests.worlds.crossed import run as crossed

ROOT = Path(__file__).parents[2]


def parse_seeds(text):
    seeds = []
    for part in text.split(","):
        first, _, last = part.partition("-")
        seeds += range(int(first), int(last or first) + 1)
    if not seeds:
        raise ValueError(text)
    return seeds


def replay(digests, jobs=1, *, is_crossed=False):
    """Run seeds again in another process, with other hashes of strings; return those that differ."""
    other = "2" if os.environ.get("PYTHONHASHSEED") == "1" else "1"
    seeds = ",".join(map(str, digests))
    command = [sys.executable, "-m", "tests.worlds", "--all", "--seeds", seeds, "--jobs", str(jobs)]
    command += ["--crossed"] * is_crossed
    ran = subprocess.run(
        command, cwd=ROOT, env=os.environ | {"PYTHONHASHSEED": other}, stdout=subprocess.PIPE, text=True
    )
    lines = [line.split() for line in ran.stdout.splitlines() if line.startswith("seed ")]
    again = {int(words[1]): words[2] for words in lines}
    return [seed for seed, digest in digests.items() if again.get(seed) != digest]


def run_all(run_seed, seeds, jobs, time_limit):
    deadline = time.monotonic() + time_limit
    with multiprocessing.get_context("spawn").Pool(jobs) if jobs > 1 else nullcontext() as pool:
        for outcome in pool.imap(run_seed, seeds) if jobs > 1 else map(run_seed, seeds):
            yield outcome
            if time.monotonic() > deadline:
                return


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=parse_seeds, default="0-99", help="as 17, 0-99 or 3,5,10-20")
    parser.add_argument("--jobs", type=int, default=1, help="processes to run them in")
    parser.add_argument("--replay", type=int, default=0, metavar="N", help="repeat N in another process")
    parser.add_argument("--time-limit", type=float, default=float("inf"), help="stop after so many seconds")
    parser.add_argument("--all", action="store_true", help="print each seed with its hash, also if it passes")
    parser.add_argument("--timeline", action="store_true", help="print the plan and all events of each seed")
    parser.add_argument("--crossed", action="store_true", help="all blocks at once; --timeline shrinks")
    options = parser.parse_args()
    run_seed, availability = (crossed if options.crossed else run).run_seed, Availability()
    if options.timeline:
        outcomes = (run_seed(seed, with_timeline=True) for seed in options.seeds)
    else:
        outcomes = run_all(run_seed, options.seeds, options.jobs, options.time_limit)
    digests, counts, broken, failed, virtual, cpu = {}, Counter(), Counter(), 0, Counter(), Counter()
    for outcome in outcomes:
        if options.all or options.timeline or outcome.violations:
            print(f"{outcome.timeline}{outcome}", flush=True)
        digests[outcome.seed] = outcome.digest
        counts += outcome.counts
        availability += outcome.availability
        broken.update(outcome.promises)
        failed += bool(outcome.violations)
        virtual[outcome.members] += outcome.seconds
        cpu[outcome.members] += outcome.cpu
    print("occurred:", ", ".join(f"{name} {count}" for name, count in sorted(counts.items())))
    print("availability:", availability)
    speeds = ", ".join(f"{virtual[size] / cpu[size]:.0f} with {size} members" for size in sorted(cpu))
    print(f"{cpu.total() / len(digests):.2f} s of CPU a world; virtual seconds in each of them: {speeds}")
    print(
        f"{failed} of {len(digests)} worlds failed", *(f"| {name}: {n}" for name, n in broken.most_common())
    )
    if failed:
        print(f"to see one: python -m tests.worlds{' --crossed' * options.crossed} --timeline --seeds SEED")
    differing = []
    if options.replay > 0:
        chosen = list(digests.items())[:: max(1, len(digests) // options.replay)][: options.replay]
        differing = replay(dict(chosen), options.jobs, is_crossed=options.crossed)
        print(f"{len(differing)} of {len(chosen)} replayed worlds differ", *differing)
    return 1 if failed or differing else 0


if __name__ == "__main__":
    sys.exit(main())
