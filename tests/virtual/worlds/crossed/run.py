"""Runs the crossed world of one seed."""

import tempfile
import time
import traceback
from collections import Counter
from pathlib import Path
from random import Random

import rapid
from rapid.testing import VirtualNetwork
from tests.virtual.worlds.availability import measure
from tests.virtual.worlds.crossed.world import World, draw_plan
from tests.virtual.worlds.run import MEMORY, Outcome, silenced_log


def run_seed(seed, *, with_timeline=False):
    """Return the outcome of a world. With ``with_timeline``, a failure is shrunk to the fewest faults."""
    began, plan, worlds = time.process_time(), draw_plan(Random(f"crossed {seed}")), []
    settings = rapid.Settings.lan(lease=plan.lease)
    network = VirtualNetwork(settings, seed=seed, eager=plan.eager, strict=True, shrink=with_timeline)
    violations, details = [], ""
    with tempfile.TemporaryDirectory(dir=MEMORY) as folder, silenced_log():

        async def main(network):
            worlds.append(World(network, plan, Path(tempfile.mkdtemp(dir=folder))))
            await worlds[-1].run()

        try:
            network.run(main)
        except Exception as error:
            is_stuck = isinstance(error, rapid.WaitTimeout) and not worlds[0].has_healed
            promise = getattr(error, "promise", "heals" if is_stuck else "no error")
            violations.append((promise, f"at {network.now:.3f} s: {error!r:.300}"))
            details = "".join(traceback.format_exception(error))
    timeline = f"{plan}\n{details or network.timeline()}\n" if with_timeline else ""
    told = [fault.kind for fault in network.faults if fault.began > 0]
    counts, availability = (
        worlds[0].oracle.counts + Counter(told),
        measure(network, healed=worlds[0].has_healed),
    )
    cpu = time.process_time() - began
    return Outcome(
        seed, violations, network.digest, told, counts, plan.members, network.now, cpu, timeline, availability
    )
