"""Runs a story with and without each rule of failure detection: python -m tests.availability.ablation."""

from __future__ import annotations

import argparse
import re
from unittest.mock import patch

from tests.availability.__main__ import format_cell
from tests.availability.tell import tell

DELAYS = "rapid.detection.delays.Delays."
LINKS = "rapid.detection.link_quality.LinkQuality."
DETECTOR = "rapid.detection.cut_detector.CutDetector."
EPOCH = "rapid.protocol.epoch."


def returning(value):
    return lambda *arguments, **options: value


RULES = {
    # the name, what to replace and with what, and the story that needs the rule
    "lag lengthens timeouts": ("rapid.detection.delays.TIMEOUT_PER_LAG", 0, "silent/starved/5"),
    "a late failure counts for several": (DELAYS + "count_failures", returning(1), "silent/stalls/5"),
    "stalls void only one probe": (DELAYS + "voids", returning(True), "silent/stalls/5"),
    "queueing needs late timers": (
        DELAYS + "_may_queue",
        lambda self, now: self._is_large,
        "silent/spike/50",
    ),
    "gossip can queue in a small cluster": (DELAYS + "on_gossip", returning(None), "silent/starved/10"),
    "noise excuses a subject": (LINKS + "measure_noise", returning(0.0), "5 healthy, at 30 % TCP loss"),
    "pre-vote": (EPOCH + "pre_vote.PreVote._begin", returning(None), "even split of 10"),
    "a lone kill waits for no wave": (DETECTOR + "reveals_others", returning(False), "killed/quiet/5"),
    "early classic round": (
        EPOCH + "agreement.Agreement.skip_lost_fast_round",
        returning(None),
        "killed/quiet/3",
    ),
}


def main(arguments=None):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", metavar="PATTERN", help="the rules whose names match")
    parser.add_argument("--seeds", type=int, default=10, help="runs of each story")
    options = parser.parse_args(arguments)
    print("| rule | story | with it | without it |\n|---|---|---|---|")
    for name, (target, replacement, story) in RULES.items():
        if re.search(options.only, name):
            with patch(target, replacement):
                without = format_cell(tell(story, options.seeds))
            print(f"| {name} | {story} | {format_cell(tell(story, options.seeds))} | {without} |", flush=True)


if __name__ == "__main__":
    main()
