"""Runs stories with the library that is on the path, and prints the figures of each as a line of JSON."""

import gc
import json
import logging
import sys

from tests.virtual.availability import grid, membership, tree, weak_spots, work

STORIES = membership.STORIES | grid.STORIES | tree.STORIES | weak_spots.STORIES | work.STORIES


def tell(name, seeds, first=0):
    """Return the figures of each seed."""
    return [STORIES[name](seed) for seed in range(first, seeds)]


if __name__ == "__main__":
    logging.disable()
    gc.freeze()
    gc.set_threshold(100_000)  # nearly all objects of a world live until its end
    for name, first in json.load(sys.stdin).items():
        print(json.dumps(tell(name, int(sys.argv[1]), first)), flush=True)
