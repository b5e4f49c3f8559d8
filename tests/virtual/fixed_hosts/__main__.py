"""Runs the cases of some sizes, or the stories of layouts: ``python -m tests.virtual.fixed_hosts 2
worker``.
"""

import sys
from collections import Counter

from tests.virtual.fixed_hosts import cases, stories
from tests.virtual.fixed_hosts.run import judge


def count_failures(title, check, found):
    outcomes = Counter()
    for case in found:
        try:
            outcomes[check(case)] += 1
        except AssertionError as error:
            outcomes["failed"] += 1
            print(case, error, flush=True)
    print(f"{title}: {dict(outcomes)}", flush=True)
    return outcomes["failed"]


failed = 0
for name in sys.argv[1:] or (*cases.SIZES, *stories.LAYOUTS):
    if name in stories.LAYOUTS:
        failed += count_failures(name, stories.judge, stories.stories(name))
        continue
    size = int(name)
    for kind in cases.KINDS:
        found = [case for style in cases.styles(size) for case in kind(size, style)]
        failed += count_failures(f"{size} hosts, {kind.__name__}", judge, found)
print(f"{failed} failed")
sys.exit(bool(failed))
