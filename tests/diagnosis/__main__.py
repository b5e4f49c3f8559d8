"""Judge ``rapid status`` in random worlds: python -m tests.diagnosis planned --seeds 0-499."""

import argparse
import runpy
import sys
import time
from collections import Counter

from rapid.testing import VirtualNetwork
from tests.diagnosis import faulty, planned
from tests.worlds.__main__ import parse_seeds
from tests.worlds.run import silenced_log

WORLDS = {"planned": planned, "faulty": faulty}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("worlds", choices=WORLDS)
    parser.add_argument("--seeds", type=parse_seeds, default="0-99", help="as 17, 0-99 or 3,5,10-20")
    parser.add_argument(
        "--baseline", metavar="FILE", help="rapid/agent/diagnosis.py of 0.4.0, to judge it too"
    )
    parser.add_argument("--timeline", action="store_true", help="print what happened")
    options = parser.parse_args()
    baseline, counts = options.baseline and runpy.run_path(options.baseline)["diagnose"], Counter()
    for seed in options.seeds:
        network = VirtualNetwork(seed=seed, shrink=False)
        try:
            with silenced_log():
                verdict = WORLDS[options.worlds].run_seed(seed, baseline, network)
        except Exception as error:
            counts["broken"] += 1
            print(f"seed {seed}: {error!r:.300}", flush=True)
        else:
            counts.update(runs=verdict.runs, wrong=bool(verdict.mistakes), printing=bool(verdict.printed))
            counts["wrong in the baseline"] += bool(verdict.mistakes_of_baseline)
            for mistake in [*verdict.mistakes[:2], *verdict.printed[:2]]:
                print(f"seed {seed}, {verdict.kind}: {mistake}", flush=True)
        if options.timeline:
            print(network.timeline())
    totals = ", ".join(f"{name}: {count:d}" for name, count in counts.items())
    print(f"{len(options.seeds)} worlds in {time.process_time():.0f} s of CPU; {totals}")
    return bool(counts["broken"] or counts["wrong"] or counts["printing"])


if __name__ == "__main__":
    sys.exit(main())
