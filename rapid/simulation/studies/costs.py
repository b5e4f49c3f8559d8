"""Measures the messages and bytes of a view change, from a crash until all other members agree."""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from typing import Any, override

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import Message, Probe, ProbeAck
from rapid.protocol.node import Node
from rapid.simulation import scenarios
from rapid.simulation.errors import ScenarioError
from rapid.simulation.world import World


@dataclass(frozen=True, slots=True)
class Traffic:
    """Messages and bytes per member, over all members that did not crash: the mean and the maximum."""

    mean_sent: float
    most_sent: int
    mean_received: float
    most_received: int
    mean_bytes: float
    """Bytes of the sent messages as encoded, without the overhead of frames, gRPC and TCP."""
    most_bytes: int


@dataclass(frozen=True, slots=True)
class Cost:
    """The cost of one crash among ``nodes`` members. All others agreed after ``seconds`` of virtual time."""

    nodes: int
    seconds: float
    change: Traffic
    """All messages except probes and acks: alerts, the proposal, votes, the decision, repairs."""
    probing: Traffic
    """Probes and their acks in that time. Their rate is the same when nothing happens."""


@dataclass(slots=True)
class Ledger:
    """The messages and bytes of each member."""

    sent: Counter[Endpoint] = field(default_factory=Counter)
    received: Counter[Endpoint] = field(default_factory=Counter)
    bytes: Counter[Endpoint] = field(default_factory=Counter)

    def traffic(self, members: list[Endpoint]) -> Traffic:
        def over(counts: Counter[Endpoint]) -> tuple[float, int]:
            found = [counts[member] for member in members]
            return sum(found) / len(found), max(found)

        return Traffic(*over(self.sent), *over(self.received), *over(self.bytes))


class Meter:
    """Counts the messages that its nodes send and receive while it is ``running``."""

    def __init__(self, size: Callable[[Message], int]) -> None:
        self.running = False
        self.change = Ledger()
        self.probing = Ledger()
        self._size = size

    def node(self, *parts: Any, **options: Any) -> Node:
        """Create a metered node with the arguments of :class:`Node`."""
        return _MeteredNode(self, *parts, **options)

    def start(self, world: World) -> None:
        """Begin to count in the world of this meter's nodes."""
        self.running = True
        world.watch(self._sent)

    def _sent(self, sender: Endpoint, message: Message) -> None:
        ledger = self._ledger(message)
        ledger.sent[sender] += 1
        ledger.bytes[sender] += self._size(message)

    def received(self, receiver: Endpoint, message: Message) -> None:
        self._ledger(message).received[receiver] += 1

    def _ledger(self, message: Message) -> Ledger:
        return self.probing if isinstance(message, Probe | ProbeAck) else self.change


class _MeteredNode(Node):
    """A node that reports every message that it receives to a :class:`Meter`."""

    def __init__(self, meter: Meter, *parts: Any, **options: Any) -> None:
        super().__init__(*parts, **options)
        self._meter = meter

    @override
    def receive(self, message: Message, now: float, reply_to: Hashable | None = None) -> None:
        if self._meter.running:
            self._meter.received(self.member.endpoint, message)
        super().receive(message, now, reply_to)


@dataclass(frozen=True, slots=True, kw_only=True)
class CostStudy:
    """The cluster sizes to measure. ``size`` returns the encoded size of a message in bytes.

    Raises :class:`ScenarioError`, which names the field, when a value is out of range.
    """

    size: Callable[[Message], int]
    nodes: tuple[int, ...] = (50, 200, 1000, 5000)
    seed: int = 1

    def __post_init__(self) -> None:
        for nodes in self.nodes:
            if nodes < 3:
                raise ScenarioError(
                    "nodes", f"must be at least 3, so that two can agree on a crash; got {nodes} members"
                )

    def parts(self) -> list[int]:
        """Return the sizes, the most expensive first, so that parallel processes finish together."""
        return sorted(self.nodes, reverse=True)

    def measure(self, nodes: int) -> Cost:
        """Form a cluster, crash one member and its host, and wait until the others agree.

        Raises :class:`InvariantViolation` when they do not.
        """
        meter = Meter(self.size)
        world = World(self.seed, make_node=meter.node)
        world.add_members(nodes)
        world.start()
        world.expect_agreement(scenarios.BOOTSTRAP_TIMEOUT)
        world.run(scenarios.STABLE_SECONDS)
        crashed = scenarios.sample_running(world, 1)
        meter.start(world)
        world.crash(crashed, silent=True)
        seconds = world.expect_agreement(60.0)
        members = [process.host.endpoint for process in world.live]
        return Cost(nodes, seconds, meter.change.traffic(members), meter.probing.traffic(members))

    def combined(self, measured: Iterable[Cost]) -> list[Cost]:
        """Combine the parts into one row for each size, in the order given."""
        found = {cost.nodes: cost for cost in measured}
        return [found[nodes] for nodes in self.nodes]
