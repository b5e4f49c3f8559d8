"""Runs a story with and without each rule of failure detection: python -m
tests.virtual.availability.ablation.
"""

import argparse
import logging
import re
from functools import cache
from statistics import fmean

from tests.virtual.availability.grid import WAIT
from tests.virtual.availability.rules import RULES
from tests.virtual.availability.switch import switch_off
from tests.virtual.availability.tell import tell

UNITS = {"stayed": "s", "messages": "messages", "evictions": "evictions", "alarms": "false alarms"}


def summarize(runs, figure):
    """Return the mean of times and messages, and the sum of rarer events."""
    values = [run.get(figure, 0) for run in runs]
    if figure == "stayed":
        return f"{'over ' * (max(values) > WAIT)}{fmean(min(one, WAIT) for one in values):.1f}"
    return f"{fmean(values) if figure == 'messages' else sum(values):.0f}"


def main(arguments=None):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", metavar="PATTERN", help="the rules whose names match")
    parser.add_argument("--seeds", type=int, help="runs of each story, instead of the rule's own number")
    options, tell_once = parser.parse_args(arguments), cache(tell)
    print("| rule | scenario | runs | with it | without it |\n|---|---|---|---|---|")
    for rule in RULES:
        if re.search(options.only, rule.name):
            seeds = options.seeds or rule.seeds
            with switch_off(rule):
                without = summarize(tell(rule.story, seeds), rule.figure)
            with_it = f"{summarize(tell_once(rule.story, seeds), rule.figure)} {UNITS[rule.figure]}"
            print(f"| {rule.name} | {rule.story} | {seeds} | {with_it} | {without} |", flush=True)


if __name__ == "__main__":
    logging.disable()
    main()
