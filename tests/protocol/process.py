"""One node without any other: what it is told, and what it puts out."""

from random import Random
from typing import Any

from rapid.consensus.statements import NO_RANK
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.protocol.durable import DurableState
from rapid.protocol.messages import Decided, Message, Probe, ProbeAck
from rapid.protocol.outputs import Event, HealthCheckRequest, Notify, Output, Send
from rapid.settings import Settings
from tests.protocol.builders import new_node

from .harness import at, view

LAN = Settings.lan()


class Process:
    """One node and what it puts out."""

    def __init__(self, number: int = 0, **options: Any) -> None:
        self.node = new_node(at(number), options.pop("settings", LAN), Random(number), **options)
        self.outputs: list[Output] = []

    def events[Kind](self, kind: type[Kind]) -> list[Kind]:
        return [event for event in self._events() if isinstance(event, kind)]

    def _events(self) -> list[Event]:
        self.outputs += self.node.drain()
        return [output.event for output in self.outputs if isinstance(output, Notify)]

    def sent[Kind](self, kind: type[Kind]) -> list[tuple[Endpoint, Kind]]:
        self.outputs += self.node.drain()
        sends = [output for output in self.outputs if isinstance(output, Send)]
        return [(output.to, output.message) for output in sends if isinstance(output.message, kind)]

    def run(self, until: float) -> None:
        """Wake it whenever it asks for that, up to this time."""
        while (due := self.node.deadline()) is not None and due <= until:
            self.node.wake(due)
            self.outputs += self.node.drain()

    def run_answered(self, until: float, *, healthy: bool = True) -> None:
        """The same, while all others answer its probes, and the application finds them healthy or not."""
        while (due := self.node.deadline()) is not None and due <= until:
            self.node.wake(due)
            for output in self.node.drain():
                if isinstance(output, Send) and isinstance(probe := output.message, Probe):
                    position = self.node._context.position()
                    self.node.receive(ProbeAck(output.to, probe.target, probe.sequence, *position), due)
                elif isinstance(output, HealthCheckRequest):
                    endpoint, node_id = output.member.endpoint, output.member.node_id
                    self.node.on_health_checked(endpoint, node_id, output.sequence, healthy, due)

    @property
    def reported(self) -> list[Endpoint]:
        """The members that it reports as failed."""
        assert self.node.epoch is not None
        return self.node.epoch.detector.reported

    def hears(self, message: Message, now: float = 1.0) -> None:
        self.node.receive(message, now, "a connection")


def founder(**options: Any) -> Process:
    process = Process(**options)
    process.node.start(0.0)
    return process


def member_of(size: int, me: int = 0, **options: Any) -> Process:
    """A member of a view with others, none of which answers. It goes on with the state of an earlier one."""
    process = Process(me, **options)
    process.node.restore(state_of(size, me, process.node.settings), 0.0)
    process.node.on_discovered([at(1)], 0.0)
    return process


def state_of(size: int, me: int = 0, settings: Settings = LAN) -> DurableState:
    members = [Member(at(number), NodeId.draw(Random(f"member {number}"))) for number in range(size)]
    configuration = Configuration.of(ClusterId(b"c" * 16), 7, members, settings.k)
    return DurableState(members[me], configuration, (ClusterId(b"b" * 16),), NO_RANK, (NO_RANK, None), None)


def removal(configuration: Configuration, number: int) -> Cut:
    member = configuration.member(at(number))
    assert member is not None
    return Cut.of([Removal(member.endpoint, member.node_id)])


def decide(process: Process, cut: Cut, now: float = 1.0) -> None:
    """Another member reports this decision."""
    mine = view(process.node)
    process.hears(Decided(at(1), mine.cluster_id, mine.version, cut.digest, cut), now)
