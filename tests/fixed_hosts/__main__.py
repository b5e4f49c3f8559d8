"""Runs all cases for these numbers of hosts, and counts outcomes: ``python -m tests.fixed_hosts 2 3``."""

import sys
from collections import Counter

from tests.fixed_hosts import cases
from tests.fixed_hosts.run import judge

failed = 0
for size in map(int, sys.argv[1:] or cases.SIZES):
    for kind in cases.KINDS:
        outcomes = Counter()
        for case in (case for style in cases.styles(size) for case in kind(size, style)):
            try:
                outcomes[judge(case)] += 1
            except AssertionError as error:
                failed += 1
                print(case, error, flush=True)
        print(f"{size} hosts, {kind.__name__}: {dict(outcomes)}", flush=True)
print(f"{failed} failed")
sys.exit(bool(failed))
