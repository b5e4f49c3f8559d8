"""Predicts a real run with the simulator: the same timers, voters and victims, on as many cores."""

import time
from dataclasses import replace
from typing import override

from rapid._member.transport.capacity import MAX_CONNECTIONS
from rapid._tools.agent.fleet import Overdue
from rapid._tools.bench.embedded.settings import slow_settings
from rapid._tools.bench.peers import named
from rapid._tools.bench.progress import Progress
from rapid._tools.bench.simulated import Simulation
from rapid._tools.bench.store import Plan
from rapid.overlay.member import Endpoint
from rapid.simulation import Processors, World

EXPERIMENTS = ("bootstrap", "crash", "freeze", "bootstrap-crash")
_STEP = 0.5
"""Virtual seconds between two updates of the progress."""
LIMIT_FACTOR = 3
"""Simulating a step may take this many times ``--limit``, in real time."""


class Prediction(Simulation):
    """A simulation with CPU costs. Its run raises TimeoutError if simulating a step takes too long."""

    def __init__(self, plan: Plan, cores: int, limit: float, progress: Progress) -> None:
        self._limit = limit
        self._progress = progress
        settings = slow_settings(plan.layout.slow, 2 * limit, dict(plan.changes))
        processors = replace(
            Processors.measured(cores=cores), prompt_timers=True, connections=MAX_CONNECTIONS
        )
        super().__init__(plan, World(plan.seed, settings, processors=processors))
        voters = min(named(plan.system.removesuffix("-model")).voters or plan.nodes, plan.nodes)
        self.world.add_members(voters)
        if voters < plan.nodes:
            self.world.add_members(plan.nodes - voters, votes=False)

    @override
    def _choose_victims(self, count: int) -> list[Endpoint]:
        return [host.endpoint for host in self.world.hosts[-count:]]

    @override
    def _agree(self, moment: str) -> None:
        world, began, patience = self.world, self.world.now, LIMIT_FACTOR * self._limit
        deadline = time.monotonic() + patience
        while not world.run_until(world.agreed, min(_STEP, self._limit)):
            passed = world.now - began
            self._progress.step("virtual seconds:", passed, self._limit)
            if passed >= self._limit and not world.starting:
                self._record("failed")
                raise Overdue(f"timed out after {self._limit:g} s: {world.summary()}")
            if time.monotonic() > deadline:
                raise TimeoutError(f"simulating {passed:.0f} s took over {patience:g} s; raise --limit")
        self._record(moment)
