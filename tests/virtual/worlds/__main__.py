"""Runs random worlds of any kind: python -m tests.virtual.worlds locks --seeds 0-4999 --jobs 2."""

import argparse
import multiprocessing
import os
import subprocess
import sys
import time
from collections import Counter
from contextlib import nullcontext
from functools import partial
from pathlib import Path

from tests.virtual.worlds.availability import Availability
from tests.virtual.worlds.kinds import FULL_BATCH, KINDS, REQUIRED_EVENTS

ROOT = Path(__file__).parents[3]


def parse_seeds(text):
    seeds = []
    for part in text.split(","):
        first, _, last = part.partition("-")
        seeds += range(int(first), int(last or first) + 1)
    if not seeds:
        raise ValueError(text)
    return seeds


def parse_arguments(arguments):
    from tests.virtual.lifecycles.platforms import PLATFORMS

    parser = argparse.ArgumentParser(
        prog="python -m tests.virtual.worlds",
        description=__doc__,
        epilog="\n".join(["kinds:", *(f"  {name:<12}{kind.__doc__}" for name, kind in KINDS.items())]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("kind", choices=KINDS, nargs="?", default="members", metavar="KIND", help="(members)")
    parser.add_argument("--seeds", type=parse_seeds, default="0-99", help="as 17, 0-99 or 3,5,10-20")
    parser.add_argument("--jobs", type=int, default=1, help="processes to run them in")
    parser.add_argument("--replay", type=int, default=0, metavar="N", help="repeat N in another process")
    parser.add_argument("--time-limit", type=float, default=float("inf"), help="stop after so many seconds")
    parser.add_argument("--all", action="store_true", help="print each seed with its hash, also if it passes")
    parser.add_argument("--timeline", action="store_true", help="print the events of each seed")
    parser.add_argument("--crossed", action="store_true", help="the same as the kind crossed")
    group = parser.add_argument_group("for the kind containers")
    group.add_argument("--platform", choices=PLATFORMS, default="dns", help="the source of the list")
    group.add_argument("--defaults", action="store_true", help="no witness, no handler, only planned events")
    group.add_argument("--flapping", action="store_true", help="partitions with the worst answers instead")
    options = parser.parse_args(arguments)
    options.kind = "crossed" if options.crossed else options.kind
    variant = [f"--platform={options.platform}"] * (options.platform != "dns")
    variant += [f"--{flag}" for flag in ("defaults", "flapping") if getattr(options, flag)]
    if variant and options.kind != "containers":
        parser.error(f"{' '.join(variant)}: only for the kind containers")
    options.world = [options.kind, *variant]
    return options


def replay(digests, jobs=1, world=("members",)):
    """Run seeds again in another process, with other hashes of strings; return those that differ."""
    other = "2" if os.environ.get("PYTHONHASHSEED") == "1" else "1"
    seeds = ",".join(map(str, digests))
    command = [
        sys.executable,
        "-m",
        "tests.virtual.worlds",
        *world,
        "--all",
        "--seeds",
        seeds,
        "--jobs",
        str(jobs),
    ]
    ran = subprocess.run(
        command, cwd=ROOT, env=os.environ | {"PYTHONHASHSEED": other}, stdout=subprocess.PIPE, text=True
    )
    lines = [line.split() for line in ran.stdout.splitlines() if line.startswith("seed ")]
    again = {int(words[1]): words[2] for words in lines}
    return [seed for seed, digest in digests.items() if again.get(seed) != digest]


def run_all(options):
    """Yield each seed with its result, until the time limit."""
    deadline, run = time.monotonic() + options.time_limit, partial(KINDS[options.kind], options=options)
    jobs = options.jobs
    with multiprocessing.get_context("spawn").Pool(jobs) if jobs > 1 else nullcontext() as pool:
        for seed, result in zip(options.seeds, (pool.imap if pool else map)(run, options.seeds), strict=True):
            yield seed, result
            if time.monotonic() > deadline:
                return


def main(arguments=None):
    options, began = parse_arguments(arguments), time.monotonic()
    digests, counts, broken, failed, availability = {}, Counter(), Counter(), 0, Availability()
    for seed, result in run_all(options):
        if options.timeline:
            print(result.timeline)
        if options.all or options.timeline or result.problems:
            verdict = "; ".join(f"{promise}: {text}" for promise, text in result.problems.items())
            print(f"seed {seed} {result.digest} [{result.story}]: {verdict or 'ok'}", flush=True)
        digests[seed] = result.digest
        counts += result.counts
        availability += result.availability
        broken.update(list(result.problems))
        failed += bool(result.problems)
    if counts:
        print("occurred:", ", ".join(f"{name} {count}" for name, count in sorted(counts.items())))
    if availability.runs:
        print("availability:", availability)
    print(f"seeds {options.seeds[0]} to {seed}, in {time.monotonic() - began:.0f} s")
    print(f"{failed} of {len(digests)} worlds failed", *(f"| {one}: {n}" for one, n in broken.most_common()))
    if failed:
        print(f"to see one: python -m tests.virtual.worlds {' '.join(options.world)} --timeline --seeds SEED")
    differing = []
    if options.replay > 0:
        if "-" in digests.values():
            raise SystemExit(f"--replay: worlds of the kind {options.kind} have no hash")
        chosen = list(digests.items())[:: max(1, len(digests) // options.replay)][: options.replay]
        differing = replay(dict(chosen), options.jobs, options.world)
        print(f"{len(differing)} of {len(chosen)} replayed worlds differ", *differing)
    required = REQUIRED_EVENTS.get(options.kind, ()) if len(digests) >= FULL_BATCH else ()
    absent = [name for name in required if not counts[name]]
    if absent:
        print("no world had:", ", ".join(absent))
    return 1 if failed or differing or absent else 0


if __name__ == "__main__":
    sys.exit(main())
