"""Random worlds in which a fault lasts, and may change the view only as often as the manual promises."""

from collections.abc import Callable
from typing import override

from rapid.overlay.member import Endpoint
from rapid.simulation.links import BLACK_HOLE, Flap, Link, Uniform
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.random_worlds.one_faulty import draw_addresses

MOST_CHANGES = 21
"""The view changes that one member with a lasting fault may cause (docs/limits.md)."""
RETURN = 30.0
"""The seconds beyond ``rejoin_damping`` that a repaired member may take to rejoin."""
SECOND_REMOVAL = 60.0
"""The seconds that the removal of a crashed member may take while another one is faulty."""
SEED_RECOVERS = 20.0
"""The seconds after the repair in which an evicted seed checks its links, and learns the present view."""


class LastingFault(RandomWorld):
    """One member, or a rack of them, keeps one fault for ``duration`` seconds, and is then repaired.

    ``changes`` is the number of view changes in that time. In some worlds a healthy member then fails too,
    and after the repair all healthy members are replaced, through a seed that may still be on probation.
    """

    stream = "lastingfault"
    shares = (0.0,)  # leases would be most of the messages
    duration = 600.0
    sizes: tuple[tuple[int, int], ...] = ((4, 1), (5, 1), (6, 1), (8, 1), (8, 3))
    """The choices for the number of all members, and of the faulty ones."""
    churns = 0.5
    """The fraction of these worlds in which a second member fails and the healthy ones are replaced."""
    fault: str | None = None
    """The name of the fault; by default it is drawn."""

    @override
    def prepare(self) -> None:
        rng = self.rng
        self.create_world()
        self.name = self.fault or rng.choice(list(LASTING_FAULT))
        self.sickness: Flap | None = None
        size, faulty = rng.choice(self.sizes)
        check = self._check_health if self.name == "flapping health check" else None
        members = [self.world.add(address, health_check=check) for address in draw_addresses(rng, size)]
        self.faulty = rng.sample(members, faulty)
        self.others = [member for member in members if member not in self.faulty]
        self.changes = 0

    @override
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
        churns = self.rng.random() < self.churns
        if churns and len(self.others) - 1 > len(self.faulty) + 1:
            self.fail_another()
        self.sickness = None
        world.heal()
        if churns:
            self.replace_others()
        world.expect_agreement(world.settings.rejoin_damping + RETURN)

    def fail_another(self) -> None:
        """Crash a healthy member while the fault lasts, and have a new one take its place."""
        world, victim = self.world, self.others.pop()
        self.begin_fault("second failure during a lasting fault")
        world.crash(victim, silent=self.rng.random() < 0.5)
        if not world.run_until(lambda: victim not in (world.newest or ()), SECOND_REMOVAL):
            world.violated("second failure", f"{victim} is not removed ({self.name}); {world.summary()}")
        self.others.append(self._admit(self.others))

    def replace_others(self) -> None:
        """Replace the healthy members one by one, with a formerly faulty member as the only seed."""
        world = self.world
        self.begin_fault("churn after a lasting fault")
        world.run(SEED_RECOVERS)
        for member in self.others:
            self._admit(self.faulty[:1])
            world.leave(member)
            world.run(5.0)
        self._admit(self.faulty[:1])

    def _admit(self, seeds: list[Endpoint]) -> Endpoint:
        joiner = self.world.add(Endpoint(f"n{len(self.world.hosts)}", 7400), seeds=seeds)
        self.expect_admission(joiner)
        return joiner

    def _find_version(self) -> int:
        assert self.world.newest is not None, "the cluster has formed"
        return self.world.newest.version

    def _check_health(self, member: Endpoint) -> bool:
        return not (member in self.faulty and self.sickness and self.sickness.holds(self.world.now))

    def _draw_flap(self) -> Flap:
        bad, good = self.rng.choice(((5, 5), (10, 10), (20, 20), (10, 50), (30, 90), (60, 30), (20, 200)))
        return Flap(bad, good, self.world.now)

    def impair(self, link: Link, peers: list[Endpoint] | None = None) -> None:
        """Apply ``link`` between the faulty members and ``peers`` (default: all others), one way or both."""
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
LASTING_FAULT_EXTRAS = ("second failure during a lasting fault", "churn after a lasting fault")
"""Further conditions that are counted as faults in these worlds."""
