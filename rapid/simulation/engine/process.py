"""The hosts of a world and the processes that run on them."""

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from math import inf
from typing import Any, override

from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint, NodeId
from rapid.protocol.durable import DurableState
from rapid.protocol.messages import Message
from rapid.protocol.node import Node
from rapid.protocol.outputs import Event
from rapid.settings import Settings
from rapid.simulation.links import Link

type SimulatedHealthCheck = Callable[[Endpoint], bool | None]
"""Returns whether the member at an address is healthy, or None for a check that never ends."""


@dataclass(frozen=True, slots=True)
class InstalledView:
    """A view that a process installed."""

    at: float
    """The virtual time of the installation, in seconds."""
    configuration: Configuration
    """The view, as the protocol keeps it."""
    cut: Cut | None
    """The changes from the previous view. None when the process received the view as a whole."""
    skipped: int
    """The number of versions that the process skipped before this view."""


@dataclass(eq=False, repr=False, slots=True)
class Host:
    """One address with its current process, if any, and the state of its machine and links."""

    index: int
    endpoint: Endpoint
    seeds: tuple[Endpoint, ...]
    metadata: Mapping[str, str] | None
    settings: Settings
    options: dict[str, Any]
    """Further arguments for the nodes that run here, by name."""
    health_check: SimulatedHealthCheck | None = None
    """The application's health check, when it has one."""
    disk: DurableState | None = None
    """The state that the last process stored. The next process resumes from it."""
    service: int = 0
    """The number of the service that runs here. Processes of two services never form one cluster."""
    process: Process | None = None
    processes: list[Process] = field(default_factory=list)
    down: bool = False
    """Whether the machine is off: then it does not even refuse connections."""
    delay: float = 0.0
    """Seconds that a process takes to handle one message."""
    rate: float = 1.0
    """How fast the clocks of its processes run, as a multiple of virtual time."""
    links: dict[Host, Link] = field(default_factory=dict)
    ingress: Link | None = None
    egress: Link | None = None
    groups: int = 0
    """A bitmap of the groups of a partition that this host is in. With 0 it reaches everyone."""

    @property
    def last_number(self) -> int:
        """The number of the last process that started here, or -1 when there was none."""
        return self.processes[-1].number if self.processes else -1

    @override
    def __repr__(self) -> str:
        return str(self.endpoint)


class Process:
    """One process, from its start to its end."""

    def __init__(self, host: Host, number: int, node: Node, now: float, clock: float) -> None:
        self.host: Host = host
        """The host that runs the process; ``host.endpoint`` is its address."""
        self.number: int = number
        """The process's index among all processes of its world."""
        self.ordinal: int = len(host.processes) + 1
        """The process's position among those of its host, from 1."""
        self.node: Node = node
        """The protocol in this process. :meth:`World.call` calls its methods."""
        self.node_id: NodeId = node.node_id
        """Its current node id: an evicted process takes a new one."""
        self.joining_id: NodeId | None = None
        """Its node id in the cluster that it is about to merge into."""
        self.service: int = host.service
        self.seeds: tuple[Endpoint, ...] = ()
        """The addresses through which it joins."""
        self.has_discovery: bool = False
        """Whether it was started with seeds, and so can look them up again."""
        self.alive: bool = True
        """Whether the process has not ended. A paused process is alive."""
        self.evicted: bool = False
        """Whether it was evicted and has not installed a view since."""
        self.done: bool = False
        """Whether it left, could not join, or was evicted and does not rejoin."""
        self.ended_by: Event | None = None
        """The event that told the application that the process is ``done``."""
        self.paused: bool = False
        # input that waits for the end of a pause, as calls to be made then
        self.inbox: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        # messages that a slow process has received and not handled
        self.queue: deque[tuple[Message, Process]] = deque()
        # when it has handled the first of them
        self.busy_until: float = 0.0
        # when its node will be woken
        self.wake_at: float = inf
        # when the last message to each host arrives: later ones do not overtake it
        self.arrivals: dict[Host, float] = {}
        # hosts that have refused or reset a connection, which the node is about to learn
        self.refusals: set[Host] = set()
        # hosts to which no connection could be opened, which the node is about to learn
        self.unsent: set[Host] = set()
        self.quorum_lost: bool = False
        """Whether the last event about the quorum was that it is lost."""
        self.views: list[InstalledView] = []
        """The views that it has installed, the oldest first."""
        self.events: list[tuple[float, Event]] = []
        """The events for its application with their times, without views and rejected messages."""
        self._since = now
        self._local = clock
        self._rate = host.rate

    def clock(self, now: float) -> float:
        """Convert virtual time to the time on this process's own monotonic clock."""
        return self._local + (now - self._since) * self._rate

    def when(self, local: float) -> float:
        """Convert a time on this process's clock to virtual time."""
        return self._since + (local - self._local) / self._rate

    def drift(self, now: float, rate: float) -> None:
        """Make this clock run ``rate`` times as fast as virtual time from now on."""
        self._local, self._since, self._rate = self.clock(now), now, rate

    @property
    def configuration(self) -> Configuration | None:
        """The last installed view."""
        return self.views[-1].configuration if self.views else None

    @property
    def membership(self) -> Configuration | None:
        """The view of which the process is currently a member, or None."""
        epoch = self.node.epoch
        return (
            epoch.configuration if epoch is not None and self.host.endpoint in epoch.configuration else None
        )

    @property
    def live(self) -> bool:
        """Whether it runs (or is paused), and is in a cluster or trying to join one."""
        return self.alive and not self.done

    @override
    def __repr__(self) -> str:
        return f"{self.host.endpoint}#{self.ordinal}"
