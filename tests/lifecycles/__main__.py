"""Run many lifecycles: ``python -m tests.lifecycles --seeds 0-4999``."""

import argparse
import logging
import os
import sys
import time

from rapid.testing import VirtualNetwork

from .flapping import run_flapping
from .platforms import PLATFORMS
from .world import choose_event, run_lifecycle


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", default="0-99", help="one seed, or FIRST-LAST")
    parser.add_argument(
        "--defaults", action="store_true", help="no witness and no handler; planned events only"
    )
    parser.add_argument("--platform", choices=PLATFORMS, default="dns", help="the source of the list")
    parser.add_argument("--flapping", action="store_true", help="partitions with the worst answers instead")
    parser.add_argument("--timeline", action="store_true", help="print what happened")
    arguments = parser.parse_args()
    first, _, last = arguments.seeds.partition("-")
    seeds, failed, witness = range(int(first), int(last or first) + 1), 0, not arguments.defaults
    logging.basicConfig(handlers=[logging.FileHandler(os.devnull)])
    for seed in seeds:
        network = VirtualNetwork(seed=seed)
        try:
            if arguments.flapping:
                run_flapping(seed, network)
            else:
                run_lifecycle(seed, witness=witness, network=network, platform=arguments.platform)
        except Exception as error:
            failed += 1
            event = "flapping" if arguments.flapping else choose_event(seed, witness=witness).__name__
            print(f"seed {seed}, {event}: {error!r}", flush=True)
        if (seed + 1) % 100 == 0:
            print(f"up to seed {seed}: {failed} failed", flush=True)
        if arguments.timeline:
            print(network.timeline())
    print(f"{failed} of {len(seeds)} lifecycles failed, in {time.process_time():.0f} s of CPU")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
