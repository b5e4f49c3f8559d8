"""Measures how the time and the traffic of a bootstrap grow with the number of processes."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from math import log
from statistics import linear_regression

from rapid.protocol.messages import Message
from rapid.simulation import scenarios
from rapid.simulation.arguments import require_at_least
from rapid.simulation.errors import ScenarioError
from rapid.simulation.studies.costs import Meter
from rapid.simulation.world import World


@dataclass(frozen=True, slots=True)
class Bootstrap:
    """The bootstrap of a cluster of ``nodes`` members, from the moment at which all others join the first."""

    nodes: int
    seconds: float
    """Virtual seconds until every member had all others in its view."""
    sizes: int
    """The number of distinct sizes among all installed views."""
    messages: float
    """Messages sent per member until then, including probes and acks."""
    bytes: float
    """Bytes sent per member as encoded messages, without the overhead of frames, gRPC and TCP."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GrowthStudy:
    """The cluster sizes to measure. ``size`` returns the encoded size of a message in bytes.

    Raises :class:`ScenarioError`, which names the field, when a value is out of range.
    """

    size: Callable[[Message], int]
    nodes: tuple[int, ...] = (100, 300, 1000, 3000, 10_000)
    seed: int = 1

    def __post_init__(self) -> None:
        if len(set(self.nodes)) < 2:
            raise ScenarioError("nodes", "expected at least two sizes to compare")
        for nodes in self.nodes:
            require_at_least("nodes", nodes, 2, "members")

    def parts(self) -> list[int]:
        """Return the sizes, the most expensive first, so that parallel processes finish together."""
        return sorted(self.nodes, reverse=True)

    def measure(self, nodes: int) -> Bootstrap:
        """Let all others join the first member at once, and wait until they agree.

        Raises :class:`InvariantViolation` when they do not.
        """
        meter = Meter(self.size)
        world = World(self.seed, make_node=meter.node)
        world.add_members(nodes)
        world.start(world.hosts[0].endpoint)
        world.expect_agreement(scenarios.BOOTSTRAP_TIMEOUT)
        meter.start(world)
        world.start()
        seconds = world.expect_agreement(scenarios.BOOTSTRAP_TIMEOUT)
        sizes = {seen.configuration.size for process in world.live for seen in process.views}
        members = [process.host.endpoint for process in world.live]
        parts = [ledger.traffic(members) for ledger in (meter.change, meter.probing)]
        messages, volume = sum(part.mean_sent for part in parts), sum(part.mean_bytes for part in parts)
        return Bootstrap(nodes, seconds, len(sizes), messages, volume)

    def combined(self, measured: Iterable[Bootstrap]) -> list[Bootstrap]:
        """Combine the parts into one row for each size, in the order given."""
        found = {row.nodes: row for row in measured}
        return [found[nodes] for nodes in self.nodes]


def exponents(rows: Sequence[Bootstrap]) -> dict[str, float]:
    """Fit N^x to the time, the messages and the bytes of whole clusters, and return each exponent x."""
    sizes = [log(row.nodes) for row in rows]
    totals = {
        "seconds": [row.seconds for row in rows],
        "messages": [row.messages * row.nodes for row in rows],
        "bytes": [row.bytes * row.nodes for row in rows],
    }
    return {
        name: linear_regression(sizes, [log(value) for value in values]).slope
        for name, values in totals.items()
    }
