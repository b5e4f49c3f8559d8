"""The same experiments in the simulator, for sizes that need more processes than a machine can run."""

from abc import ABC, abstractmethod
from typing import override

from rapid._tools.bench.embedded.settings import slow_settings
from rapid._tools.bench.experiments import SEQUENCES, count_victims
from rapid._tools.bench.fault_delay import draw_delays
from rapid._tools.bench.meter import Moment
from rapid._tools.bench.store import Plan, Process
from rapid._tools.bench.trial import FOUNDER, JOINER
from rapid.overlay.member import Endpoint
from rapid.simulation import World
from rapid.simulation.scenarios import BOOTSTRAP_TIMEOUT, sample_running

EXPERIMENTS = ("bootstrap", "crash", "freeze")
_CRASH = 60.0
"""Virtual seconds within which the survivors must agree, with a probe each second."""


class Simulation(ABC):
    """One simulated run, with the moments and views that a real one records."""

    def __init__(self, plan: Plan, world: World) -> None:
        self.world = world
        self.moments: list[Moment] = []
        self._plan = plan
        self._options = dict(plan.options)
        self._killed: dict[Endpoint, float] = {}

    def run(self) -> None:
        """Simulate the experiment. Raises RapidError if the members do not agree in time."""
        world, experiment, options = self.world, self._plan.experiment, self._options
        world.start(world.hosts[0].endpoint)
        self._agree("released")
        world.start(over=options.get("spread", 0.0))
        self._agree("formed")
        world.run(options["settle"])
        if experiment in SEQUENCES:
            self._record("settled")
        if experiment != "bootstrap":
            world.run(next(draw_delays(self._plan.seed, world.settings.probe_interval)))
            victims = self._choose_victims(count_victims(self._plan.nodes, options))
            self._killed = dict.fromkeys(victims, world.now)
            self._record("killed")
            # the machine of a crashed member refuses connections, and that of a frozen one does not
            world.crash(victims, silent=experiment == "freeze")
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
                self._killed.get(host.endpoint),
                host.index,
                tuple((seen.at, seen.configuration.size) for each in host.processes for seen in each.views),
            )
            for host in self.world.hosts
        ]

    @abstractmethod
    def _choose_victims(self, count: int) -> list[Endpoint]: ...

    @abstractmethod
    def _agree(self, moment: str) -> None:
        """Run the world until its members agree, and record this moment."""

    def _record(self, name: str) -> None:
        self.moments.append(Moment(name, self.world.now))


class IdealSimulation(Simulation):
    """A run of ``--simulated``. Computing takes no virtual time, so it shows only the protocol's delays."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan, World(plan.seed, slow_settings(1.0, 0.0, dict(plan.changes))))
        self.world.add_members(plan.nodes)

    @override
    def _choose_victims(self, count: int) -> list[Endpoint]:
        return sample_running(self.world, count)

    @override
    def _agree(self, moment: str) -> None:
        limits = {
            "released": BOOTSTRAP_TIMEOUT,
            "formed": BOOTSTRAP_TIMEOUT + self._options.get("spread", 0.0),
            "agreed": _CRASH * max(1.0, self.world.settings.probe_interval),
        }
        self.world.expect_agreement(limits[moment])
        self._record(moment)
