"""Measures and rewrites the section "Availability" of benchmarks/README.md."""

import re

from benchmarks.paper.tables import Figure
from tests.virtual.availability.__main__ import ROOT, run

RUNS, RUNS_WITH_LOSS = 5, 20
REMOVALS = {
    "1 of 10 is killed": "1 of 10 members is killed",
    "1 of 10 loses power": "1 of 10 loses power",
    "1 of 10 loses 80 % of what it sends": "1 of 10 loses 80 % of what it sends",
    "a rack of 4 in 20 receives nothing": "a rack with 4 of 20 members receives nothing",
    "4 of 9 cannot reach a member": "a member is unreachable for 4 of the 9 others",
    "4 of 9 cannot reach a member, 10 s after a spike": "the same, 10 s after a latency spike",
    "4 of 9 cannot reach a member, at 1 % message loss": "the same, at 1 % message loss",
    "12 of 30 lose power, 10 s after a spike": "12 of 30 lose power, 10 s after a latency spike",
    "3 of 7 are 1 s slow": "3 of 7 are slowed by 1 s",
    "8 of 20 are 1 s slow": "8 of 20 are slowed by 1 s",
}
LEASES = {
    "3 owners pause 12 times for 1 s": RUNS,
    "2 of 5 owners lose power": RUNS,
    "1 of 4 owners updates beside a dead host": RUNS,
    "5 owners, at 1 % TCP loss": RUNS,
    "5 owners, at 10 % TCP loss": RUNS_WITH_LOSS,
    "5 owners, at 30 % TCP loss": RUNS,
}
IDLE = "5 owners are idle"
SECTION = """\
## Availability

`make availability` runs fixed [fault scenarios](../docs/internals/verification.md#availability) in
virtual time. This table shows how long it takes to remove the faulty members, as the median and range
of {runs} runs:

| scenario | time until removal, s | view changes | healthy members removed in all runs |
|---|---|---|---|
{removals}

When the owner of a lock or shard loses its lease, its work is interrupted. The next table counts how
often that happened to healthy owners:

| scenario | runs | leases lost in a run |
|---|---|---|
{leases}

Members renew their leases often, so that a few lost packets do no harm. That costs traffic: each of five
idle owners sends {frames} frames per second, including its probes.
"""


def format_section(results):
    """Return the section for these runs of each story."""

    def cell(name, figure):
        return Figure([one[figure] for one in results[name]]).format()

    def total(name, figure):
        return sum(one[figure] for one in results[name])

    removals = (
        f"| {title} | {cell(name, 'stayed')} | {cell(name, 'views')} | {total(name, 'evictions')} |"
        for name, title in REMOVALS.items()
    )
    leases = (f"| {name} | {len(results[name])} | {cell(name, 'interruptions')} |" for name in LEASES)
    frames = cell(IDLE, "frames")
    return SECTION.format(runs=RUNS, removals="\n".join(removals), leases="\n".join(leases), frames=frames)


def main():
    results = {}
    for name, runs in (dict.fromkeys([*REMOVALS, IDLE], RUNS) | LEASES).items():
        results |= run(ROOT, {name: 0}, runs)
    page, section = ROOT / "benchmarks/README.md", format_section(results)
    before, after = re.split(r"(?ms)^## Availability\n.*?(?=^## |\Z)", page.read_text())
    page.write_text(f"{before}{section}\n{after}")
    print(section)


if __name__ == "__main__":
    main()
