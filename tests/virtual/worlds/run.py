"""Runs the world of one seed."""

import logging
import os
import tempfile
import time
import traceback
from collections import Counter
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random

import rapid
from rapid.testing import VirtualNetwork
from tests.virtual.worlds.availability import Availability, measure
from tests.virtual.worlds.plan import draw_plan
from tests.virtual.worlds.story import Story
from tests.virtual.worlds.world import Stuck, World

# a state file is flushed at each vote, which takes most of a world's time on a disk
MEMORY = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None


@dataclass
class Outcome:
    seed: int
    violations: list[tuple[str, str]]
    digest: str
    told: list[str]
    counts: Counter
    members: int
    seconds: float
    cpu: float
    timeline: str
    availability: Availability

    @property
    def promises(self):
        """The names of the promises that were broken."""
        return list(dict.fromkeys(promise for promise, _ in self.violations))

    def __str__(self):
        verdict = "; ".join(f"{promise} {dict(self.violations[::-1])[promise]}" for promise in self.promises)
        return (
            f"seed {self.seed} {self.digest} [{', '.join(self.told)}]: {verdict or 'ok'}; {self.availability}"
        )


@contextmanager
def silenced_log():
    """Keep the library's log from the terminal. The timeline has its events."""
    logger = logging.getLogger("rapid")
    disabled, logger.disabled = logger.disabled, True
    try:
        yield
    finally:
        logger.disabled = disabled


def run_seed(seed, *, with_timeline=False, only=None, members=None):
    began, plan = time.process_time(), draw_plan(Random(f"plan {seed}"))
    if members is not None:
        shards = replace(plan.works[0], shards=members)
        seeds = members if seed // 200 % 2 else plan.seeds  # a long list has its own rules
        plan = replace(plan, members=members, seeds=seeds, works=(shards, *plan.works[1:]))
    network = VirtualNetwork(
        rapid.Settings.lan(lease=plan.lease), seed=seed, eager=plan.eager, time_limit=600, shrink=False
    )
    with tempfile.TemporaryDirectory(dir=MEMORY) as folder, silenced_log():
        world = World(network, plan, Path(folder))
        story, violations, counts, details = Story(world), [], Counter(), ""

        async def main(network):
            try:
                with suppress(Stuck):
                    await story.tell(only)
            finally:  # the clean-up of killed processes comes later
                violations.extend(world.ledger.violations)
                counts.update(world.ledger.counts)

        try:
            network.run(main)
        except Exception as error:
            violations.append(("no error", f"at {network.now:.3f} s: {error!r:.300}"))
            error.__notes__.pop()
            details = "".join(traceback.format_exception(error))
    timeline = f"{plan}\n{network.timeline()}\n{details}" if with_timeline else ""
    counts.update(story.told)
    availability = measure(network, healed="work resumes" not in dict(violations))
    cpu = time.process_time() - began
    return Outcome(
        seed,
        violations,
        network.digest,
        story.told,
        counts,
        plan.members,
        network.now,
        cpu,
        timeline,
        availability,
    )
