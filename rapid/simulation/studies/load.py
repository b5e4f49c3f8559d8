"""Measures how long a bootstrap and a crash take when members' work costs realistic CPU time."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

from rapid.simulation import scenarios
from rapid.simulation.arguments import require_at_least
from rapid.simulation.engine.processors import Processors
from rapid.simulation.errors import ScenarioError
from rapid.simulation.world import World


@dataclass(frozen=True, slots=True)
class Load:
    """The measured results for one cluster. Times are virtual seconds, or None without agreement in 30 s."""

    nodes: int
    voters: int
    """The number of members that vote. 0 means all."""
    bootstrap: float | None
    """The time from the moment at which all others join the first member until all see all."""
    crash: float | None
    """The time from the crash until all others agree on it."""
    cpu: float
    """The mean CPU seconds per member from the crash until the agreement."""
    sizes: int = 0
    """The number of distinct cluster sizes that members saw in the bootstrap."""


class Part(NamedTuple):
    """The size and number of voters of one cluster to measure. Parts can run in separate processes."""

    nodes: int
    voters: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadStudy:
    """The cluster sizes, and the numbers of voters to compare; 0 means that all members vote.

    ``per_core`` members share a core, and ``crashed`` of them crash at once. Raises :class:`ScenarioError`,
    which names the field, when a value is out of range.
    """

    nodes: tuple[int, ...] = (100, 300, 1000)
    voters: tuple[int, ...] = (0, 5)
    per_core: int = 1
    crashed: int = 10
    seed: int = 1
    seeds: int = 1
    """The number of members through which the others join."""

    def __post_init__(self) -> None:
        require_at_least("per_core", self.per_core, 1, "members")
        require_at_least("crashed", self.crashed, 1, "members")
        require_at_least("seeds", self.seeds, 1, "members")
        for nodes in self.nodes:
            least = max(2 * self.crashed, self.seeds, *self.voters) + 1
            if nodes < least:
                raise ScenarioError(
                    "nodes",
                    f"must be at least {least}, so that a majority of them stays; got {nodes} members",
                )

    def parts(self) -> list[Part]:
        """Return the clusters to measure, the most expensive first, to balance parallel processes."""
        return [Part(nodes, voters) for nodes in sorted(self.nodes)[::-1] for voters in self.voters]

    def measure(self, part: Part) -> Load:
        """Measure the bootstrap of one cluster, and the removal of crashed members from another.

        With few voters, only non-voters crash.
        """
        costs = Processors.measured(members=self.per_core)
        world = self._start_founder(part, costs)
        world.start()
        bootstrap = _time_agreement(world)
        sizes = len({view.configuration.size for process in world.live for view in process.views})
        # without CPU costs, so that the crash is measured even if a bootstrap would time out
        world = self._start_founder(part, Processors(members=self.per_core))
        world.start()
        world.expect_agreement(scenarios.BOOTSTRAP_TIMEOUT)
        world.run(scenarios.STABLE_SECONDS)
        world.set_processors(costs)
        others = [host.endpoint for host in world.hosts[part.voters or 1 :]]
        world.crash(world.rng.sample(others, self.crashed))
        crash = _time_agreement(world)
        return Load(part.nodes, part.voters, bootstrap, crash, world.cpu / part.nodes, sizes)

    def combined(self, measured: Iterable[Load]) -> list[Load]:
        """Combine the parts into one row for each number of voters and size, in the order given."""
        found = {(row.nodes, row.voters): row for row in measured}
        return [found[nodes, voters] for nodes in self.nodes for voters in self.voters]

    def _start_founder(self, part: Part, processors: Processors) -> World:
        """Return a world in which only the first member runs."""
        world = World(self.seed, processors=processors)
        voters = part.voters or part.nodes
        seeds = [f"m{number}:7400" for number in range(self.seeds)] if self.seeds > 1 else None
        world.add_members(voters, seeds=seeds)
        if voters < part.nodes:
            world.add_members(part.nodes - voters, seeds=seeds, votes=False)
        world.start(world.hosts[0].endpoint)
        world.expect_agreement(scenarios.BOOTSTRAP_TIMEOUT)
        return world


def _time_agreement(world: World) -> float | None:
    """Wait until all members agree. Return the virtual seconds taken, or None on a timeout."""
    began = world.now
    return world.now - began if world.run_until(world.agreed, scenarios.BOOTSTRAP_TIMEOUT) else None
