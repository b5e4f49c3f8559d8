"""Hosts and the links between them: which are cut, how long they delay, and how much they carry."""

import itertools
from collections.abc import Callable
from dataclasses import dataclass
from ipaddress import IPv4Address
from math import inf
from random import Random
from typing import Any, Protocol

from rapid._member.transport.grpc_options import Options
from rapid._member.transport.virtual import virtual_hosts
from rapid.errors import SettingsError
from rapid.overlay.member import Endpoint
from rapid.testing.engine.process import Machine, Process
from rapid.testing.engine.scheduler import Scheduler
from rapid.testing.streams import Server

LATENCY = (0.0002, 0.001)
"""The least and the most seconds that a frame travels, as within a data centre."""
_FIRST_ADDRESS = int(IPv4Address("250.0.0.1"))
"""Reserved like the addresses of the real-time network, and far from them."""


class Link:
    """The properties of the one-way link from one host to another, such as latency and loss."""

    def __init__(self) -> None:
        self.busy_until = 0.0
        self.reset()

    def reset(self) -> None:
        self.latency = LATENCY
        self.bandwidth = inf
        self.loss = 0.0
        self.is_cut = False
        self.drops_new = self.rejects_new = self.has_proxy = False
        self.largest_packet = inf
        self.choose_backend: Callable[[], VirtualHost] | None = None
        """Returns the host that gets a new connection in place of the target."""


@dataclass(eq=False)
class Condition:
    """Overrides attributes of the links that ``covers`` selects. The latest overlapping condition wins."""

    covers: Callable[[VirtualHost, VirtualHost], bool]
    attributes: dict[str, object]

    def apply(self, source: VirtualHost, target: VirtualHost, link: Link) -> None:
        if self.covers(source, target):
            for name, value in self.attributes.items():
                setattr(link, name, value)


class Circuit(Protocol):
    """The interface through which faults act on a connection between two hosts."""

    def reconsider(self) -> None: ...
    def reset(self, host: VirtualHost) -> None: ...


class Wires:
    """All hosts of a virtual network and their connections."""

    def __init__(
        self,
        scheduler: Scheduler,
        random: Random,
        epoch_ns: int,
        trace: Callable[[str], object],
        connect: Callable[[VirtualHost, VirtualHost | None, int, Options], Circuit],
    ) -> None:
        self.scheduler = scheduler
        self.random = random
        self.epoch_ns = epoch_ns
        self.trace = trace
        self.connect = connect
        self.hosts: dict[str, VirtualHost] = {}
        self.processes: list[Process] = []
        """All processes of the run, including dead ones."""
        self.connections: dict[Circuit, None] = {}
        self._conditions: list[Condition] = []
        self.links: dict[tuple[VirtualHost, VirtualHost], Link] = {}
        self._side_of: dict[VirtualHost, int] = {}
        self._numbers = itertools.count(1)
        # Addresses determine the rings and the owners, so they vary with the random seed.
        self._first = _FIRST_ADDRESS + (random.getrandbits(16) << 8)

    def add_host(self, name: str | None = None) -> VirtualHost:
        host = VirtualHost(
            self, str(IPv4Address(self._first + len(self.hosts))), name or f"m{next(self._numbers)}"
        )
        self.hosts[host.address] = virtual_hosts[host.address] = host
        return host

    def start_process(self, machine: Machine) -> Process:
        process = Process(self.scheduler, machine, Random(self.random.getrandbits(64)), self._locate)
        self.processes.append(process)
        return process

    def link(self, source: VirtualHost, target: VirtualHost) -> Link:
        if (link := self.links.get((source, target))) is None:
            link = self.links[source, target] = Link()
            for condition in self._conditions:
                condition.apply(source, target, link)
        return link

    def impose(self, condition: Condition) -> None:
        self._conditions.append(condition)
        for (source, target), link in self.links.items():
            condition.apply(source, target, link)

    def lift(self, condition: Condition) -> None:
        """Remove a condition, and recompute its links from the remaining conditions."""
        self._conditions.remove(condition)
        for (source, target), link in self.links.items():
            if condition.covers(source, target):
                link.reset()
                for other in self._conditions:
                    other.apply(source, target, link)

    def divide(self, side_of: dict[VirtualHost, int]) -> None:
        """Set the partition, given each host's side. Hosts that are not listed form one more side."""
        self._side_of = side_of
        self.changed()

    def is_routed(self, source: VirtualHost, target: VirtualHost) -> bool:
        """Return whether packets currently get from ``source`` to ``target``."""
        side_of = self._side_of
        return (
            side_of.get(source) == side_of.get(target)
            and not (source.is_off or target.is_off)
            and not self.link(source, target).is_cut
        )

    def changed(self) -> None:
        """Notify all connections that a fault has begun or ended."""
        for connection in list(self.connections):
            connection.reconsider()

    def close(self) -> None:
        for address in self.hosts:
            virtual_hosts.pop(address, None)

    def _locate(self, address: str) -> Process:
        if (host := self.hosts.get(address)) is None:
            raise SettingsError(
                "listen", f"{address} is not on this virtual network; listen on network.address()"
            )
        return host.boot()


class VirtualHost:
    """One address, with its machine and the process that runs there."""

    def __init__(self, wires: Wires, address: str, name: str) -> None:
        self.wires = wires
        self.address = address
        self.machine = Machine(wires.scheduler, name, wires.epoch_ns)
        self.process = self._start_process()
        self.servers: dict[int, Server] = {}
        self.is_off = False
        """Whether the machine has lost power or sleeps, so that not even its kernel answers."""
        self.on_boot: list[Callable[[], object]] = []
        """Called once, when the next process starts."""

    def _start_process(self) -> Process:
        process = self.wires.start_process(self.machine)
        process.default_host = self.address
        return process

    def boot(self) -> Process:
        """Return the process of this host, which is a new one after a crash."""
        if self.process.is_dead:
            self.process = self._start_process()
            self.is_off = False
            self.wires.changed()
            while self.on_boot:
                self.on_boot.pop()()
        return self.process

    def crash(self, *, silent: bool) -> None:
        """Kill the process. Its kernel ends the connections; with ``silent``, only at the next start."""
        self.is_off = silent
        self.servers.clear()
        self.process.kill()
        for connection in list(self.wires.connections):
            connection.reset(self)
        self.wires.changed()

    def bind(self, port: int, service: Any, options: Options) -> tuple[Server, int]:
        server = Server(self.servers, self.address, port, service, options)
        return server, server.port

    def dial(self, endpoint: Endpoint, options: Options) -> Circuit:
        peer = self.wires.hosts.get(endpoint.host)
        if peer is not None and (choose := self.wires.link(self, peer).choose_backend):
            peer = choose()
        return self.wires.connect(self, peer, endpoint.port, options)
