"""Predicts a real run with the simulator: the same timers, voters and victims, on as many cores."""

from __future__ import annotations

import time
from dataclasses import replace

from rapid._member.transport.capacity import MAX_CONNECTIONS
from rapid._tools.agent.fleet import Overdue
from rapid._tools.bench.embedded.settings import slow_settings
from rapid._tools.bench.experiments import SEQUENCES, count_victims
from rapid._tools.bench.fault_delay import draw_delays
from rapid._tools.bench.meter import Moment
from rapid._tools.bench.peers import named
from rapid._tools.bench.progress import Progress
from rapid._tools.bench.store import Plan, Process
from rapid._tools.bench.trial import FOUNDER, JOINER
from rapid.simulation import Processors, World

EXPERIMENTS = ("bootstrap", "crash", "freeze", "bootstrap-crash")
_STEP = 0.5
"""Virtual seconds between two updates of the progress."""
LIMIT_FACTOR = 3
"""Simulating a step may take this many times ``--limit``, in real time."""


class Prediction:
    """One simulated run, with the moments and views that a real one records."""

    def __init__(self, plan: Plan, cores: int, limit: float, progress: Progress) -> None:
        self.moments: list[Moment] = []
        self._plan = plan
        self._limit = limit
        self._progress = progress
        self._killed: dict[int, float] = {}
        settings = slow_settings(plan.layout.slow, 2 * limit, dict(plan.changes))
        processors = replace(
            Processors.measured(cores=cores), prompt_timers=True, connections=MAX_CONNECTIONS
        )
        self.world = World(plan.seed, settings, processors=processors)
        voters = min(named(plan.system.removesuffix("-model")).voters or plan.nodes, plan.nodes)
        self.world.add_members(voters)
        if voters < plan.nodes:
            self.world.add_members(plan.nodes - voters, votes=False)

    def run(self) -> None:
        """Simulate the experiment. Raises Overdue without agreement in time, and TimeoutError if too slow."""
        world, experiment, options = self.world, self._plan.experiment, dict(self._plan.options)
        world.start(world.hosts[0].endpoint)
        self._agree("released")
        world.start(over=options.get("spread", 0.0))
        self._agree("formed")
        world.run(options["settle"])
        if experiment in SEQUENCES:
            self._record("settled")
        if count := count_victims(self._plan.nodes, options):
            world.run(next(draw_delays(self._plan.seed, world.settings.probe_interval)))
            victims = world.hosts[-count:]
            self._killed = {host.index: world.now for host in victims}
            self._record("killed")
            world.crash([host.endpoint for host in victims], silent=experiment == "freeze")
            self._agree("agreed")
            world.run(options["settle"])
        self._record("settled")

    def processes(self) -> list[Process]:
        """Return every member with its views so far."""
        return [
            Process(
                str(host.endpoint),
                JOINER if host.index else FOUNDER,
                0.0,
                self._killed.get(host.index),
                host.index,
                tuple((seen.at, seen.configuration.size) for each in host.processes for seen in each.views),
            )
            for host in self.world.hosts
        ]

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

    def _record(self, name: str) -> None:
        self.moments.append(Moment(name, self.world.now))
