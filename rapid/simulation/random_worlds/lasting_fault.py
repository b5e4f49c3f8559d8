"""Random worlds in which a fault lasts, and may change the view only as often as the manual promises."""

from __future__ import annotations

from collections.abc import Callable

from rapid.overlay.member import Endpoint
from rapid.protocol.node import Node
from rapid.simulation.links import BLACK_HOLE, Flap, Link, Uniform
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.random_worlds.one_faulty import draw_addresses
from rapid.simulation.world import World

MOST_CHANGES = 21
"""The view changes that one member with a lasting fault may cause (docs/concepts.md)."""
RETURN = 30.0
"""The seconds that a return after the repair may take beyond ``rejoin_damping``."""


class LastingFault(RandomWorld):
    """One member, or a rack of them, keeps one fault for ``duration`` seconds, and is then repaired.

    ``changes`` is the number of view changes until the repair.
    """

    stream = "lastingfault"
    shares = (0.0,)  # leases would be most of the messages
    duration = 600.0
    sizes: tuple[tuple[int, int], ...] = ((4, 1), (5, 1), (6, 1), (8, 1), (8, 3))
    """The choices for the number of all members, and of the faulty ones."""
    fault: str | None = None
    """The name of the fault; by default it is drawn."""

    def prepare(self, make_node: Callable[..., Node], canary: bool) -> None:
        rng = self.rng
        self.world = World(self.seed, make_node=make_node, canary=canary)
        self.name = self.fault or rng.choice(list(LASTING_FAULT))
        self.sickness: Flap | None = None
        size, faulty = rng.choice(self.sizes)
        check = self._check_health if self.name == "flapping health check" else None
        members = [self.world.add(address, health_check=check) for address in draw_addresses(rng, size)]
        self.faulty = rng.sample(members, faulty)
        self.others = [member for member in members if member not in self.faulty]
        self.changes = 0

    def course(self) -> None:
        world = self.world
        self.form()
        world.run(self.rng.uniform(6.0, 10.0))
        self.begin_fault(self.name)
        before = self._find_version()
        LASTING_FAULT[self.name](self)
        world.run(self.duration)
        self.changes = self._find_version() - before
        if self.changes > MOST_CHANGES * len(self.faulty):
            faulty = ", ".join(map(str, self.faulty))
            world.violated("damping", f"{self.changes} view changes for {faulty} ({self.name})")
        self.sickness = None
        world.heal()
        world.expect_agreement(world.settings.rejoin_damping + RETURN)

    def _find_version(self) -> int:
        assert self.world.newest is not None, "the cluster has formed"
        return self.world.newest.version

    def _check_health(self, member: Endpoint) -> bool:
        return not (member in self.faulty and self.sickness and self.sickness.holds(self.world.now))

    def _draw_flap(self) -> Flap:
        bad, good = self.rng.choice(((5, 5), (10, 10), (20, 20), (10, 50), (30, 90), (60, 30), (20, 200)))
        return Flap(bad, good, self.world.now)

    def impair(self, link: Link, peers: list[Endpoint] | None = None) -> None:
        """Give the faulty members this link to the others or to ``peers``, from them, or both."""
        ends = self.rng.sample((self.faulty, peers or self.others), 2)
        self.world.link(ends[0], ends[1], link, both=self.rng.random() < 0.3)

    def flip_flop(self) -> None:
        self.impair(Link(loss=1.0, flap=self._draw_flap(), tcp=self.tcp))

    def lose_packets(self) -> None:
        self.impair(Link(loss=self.rng.uniform(0.4, 0.9), tcp=self.tcp))

    def slow_down(self) -> None:
        latency = self.rng.uniform(0.4, 1.5)
        self.impair(Link(latency=Uniform(latency, 1.5 * latency)))

    def cut_from_some(self) -> None:
        self.impair(BLACK_HOLE, self.rng.sample(self.others, self.rng.randint(2, len(self.others) - 1)))

    def sicken(self) -> None:
        self.sickness = self._draw_flap()


LASTING_FAULT: dict[str, Callable[[LastingFault], None]] = {
    "lasting flip-flop": LastingFault.flip_flop,
    "lasting packet loss": LastingFault.lose_packets,
    "lasting slow link": LastingFault.slow_down,
    "lasting partial reachability": LastingFault.cut_from_some,
    "flapping health check": LastingFault.sicken,
}
"""All faults, by name."""
