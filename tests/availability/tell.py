"""Runs stories with the library that is on the path, and prints the figures of each as a line of JSON."""

from __future__ import annotations

import json
import logging
import sys

from tests.availability import membership, work

STORIES = membership.STORIES | work.STORIES


def tell(name, seeds):
    """Return the figures of each seed, or the reason why this library cannot run the story."""
    try:
        return [STORIES[name](seed) for seed in range(seeds)]
    except membership.Unsupported as reason:
        return str(reason)


if __name__ == "__main__":
    logging.disable()
    for name in sys.argv[2:]:
        print(json.dumps(tell(name, int(sys.argv[1]))), flush=True)
