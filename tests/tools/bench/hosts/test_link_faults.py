"""A link fault drops the faulty member's packets in one direction, unknown to the sender, and no others."""

import itertools
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from rapid._tools.agent.fleet import Fleet
from rapid._tools.bench.deployment import LocalDeployment
from rapid._tools.bench.hosts.remote.packet_filter import PacketFilter
from rapid._tools.bench.network import Direction, NamespaceHost, Network, inbound, outbound

pytestmark = pytest.mark.many_hosts

PACKETS = 200
NAMES = ("faulty", "neighbour", "remote")
PAIRS = list(itertools.permutations(NAMES, 2))


class Members:
    """The sockets of three members. Each listens on one port, and has connected to both others."""

    def __init__(self, stack: ExitStack, places: list[tuple[NamespaceHost, str]], group: int) -> None:
        self._stack, self._group = stack, group
        self._hosts = {name: host for name, (host, _) in zip(NAMES, places, strict=True)}
        self._datagrams, listeners = {}, {}
        for name, (host, address) in zip(NAMES, places, strict=True):
            self._datagrams[name], listeners[name] = self._open(name, socket.SOCK_DGRAM), self._open(name)
            for each in (self._datagrams[name], listeners[name]):
                each.bind((host.address, int(address.rpartition(":")[2])))
            listeners[name].listen()
        self._streams = []
        for client, server in PAIRS:
            calling = self._open(client)
            calling.connect(listeners[server].getsockname())
            called = stack.enter_context(listeners[server].accept()[0])
            self._streams += [((client, server), calling, called), ((server, client), called, calling)]

    def datagrams(self) -> dict[tuple[str, str], int]:
        """Return how many of ``PACKETS`` datagrams arrive, by sender and receiver."""
        arrived = dict.fromkeys(PAIRS, 0)
        for (sender, receiver), _ in itertools.product(PAIRS, range(PACKETS)):
            self._datagrams[sender].sendto(b"x", self._datagrams[receiver].getsockname())
            arrived[sender, receiver] += _receive(self._datagrams[receiver], 0)
        for pair in PAIRS:
            while _receive(self._datagrams[pair[1]], 0.05):
                arrived[pair] += 1
        return arrived

    def silent_streams(self) -> list[tuple[str, str]]:
        """Return the sender and receiver of each half of a connection in which a byte does not arrive."""
        for _, sending, _ in self._streams:
            sending.send(b"x")
        return sorted(pair for pair, _, receiving in self._streams if not _receive(receiving, 0.3))

    def _open(self, name: str, kind: int = socket.SOCK_STREAM) -> socket.socket:
        own = os.getegid()
        with self._hosts[name].entered():
            os.setegid(self._group if name == "faulty" else own)
            try:
                return self._stack.enter_context(socket.socket(type=kind))
            finally:
                os.setegid(own)


def _receive(receiver: socket.socket, seconds: float) -> int:
    receiver.settimeout(seconds)
    with suppress(BlockingIOError, TimeoutError):
        return len(receiver.recv(1))
    return 0


Drop = Callable[[Direction | None, int], None]


@pytest.fixture(params=["one machine", "hosts"])
def cluster(request: pytest.FixtureRequest) -> Iterator[tuple[Members, Drop]]:
    """Three members, and a function that sets the fault. On hosts, the neighbour shares the faulty host."""
    with Network(3) as network, ExitStack() as stack:
        first, second, _ = network.hosts
        if request.param == "hosts":
            places = [(first, ":20000"), (first, ":20001"), (second, ":20000")]
            with first.entered():
                rules = PacketFilter("faults", f"{first.address}:20000")

            def drop(direction: Direction | None, percent: int) -> None:
                with first.entered():
                    rules.drop(direction and direction.__name__, percent)

            yield Members(stack, places, rules.group), drop
        else:
            local = LocalDeployment(Fleet(), Path(), network, None)
            addresses = local.allocate(3)

            def drop(direction: Direction | None, percent: int) -> None:
                local.drop(addresses[0], direction, percent) if direction else local.heal(addresses[0])

            yield Members(stack, list(zip(network.hosts, addresses, strict=True)), os.getegid()), drop


def affected(direction: Direction) -> list[tuple[str, str]]:
    return [pair for pair in PAIRS if pair[direction is inbound] == "faulty"]


@pytest.mark.parametrize("direction", [inbound, outbound])
def test_a_share_of_the_datagrams_is_lost_until_the_fault_heals(
    cluster: tuple[Members, Drop], direction: Direction
) -> None:
    members, drop = cluster
    for percent, least, most in ((100, 0, 0), (80, 10, 75)):
        drop(direction, percent)
        for pair, count in members.datagrams().items():
            assert least <= count <= most if pair in affected(direction) else count == PACKETS, pair
        drop(None, 0)
        assert members.datagrams() == dict.fromkeys(PAIRS, PACKETS)


@pytest.mark.parametrize("direction", [inbound, outbound])
def test_connections_of_either_side_fall_silent_in_one_direction(
    cluster: tuple[Members, Drop], direction: Direction
) -> None:
    members, drop = cluster
    assert members.silent_streams() == []
    drop(direction, 100)
    assert members.silent_streams() == sorted(2 * affected(direction))
