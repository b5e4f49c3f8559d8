"""Random worlds in which one member dies, and must be removed within the time that the manual promises."""

from collections.abc import Callable
from functools import partial
from typing import override

from rapid.overlay.member import Endpoint
from rapid.simulation.links import Link, Uniform
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.random_worlds.one_faulty import draw_addresses
from rapid.simulation.world import ANY

FAULTS = "killed", "silent", "deaf"


class DeadMember(RandomWorld):
    """A member is killed, falls silent or receives nothing, during or just after a delay of all members."""

    stream = "deadmember"

    @override
    def prepare(self) -> None:
        rng = self.rng
        world = self.create_world()
        size = rng.choice((3, 5, rng.randint(3, 12), rng.randint(3, 21)))
        self.members = [world.add(address) for address in draw_addresses(rng, size)]
        self._stalls = False

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        world.run(rng.uniform(6.0, 10.0))
        self.begin_fault(name := rng.choice(list(DEAD_MEMBER)))
        disturb, *bounds = DEAD_MEMBER[name]
        disturb(self)
        fault, victim = rng.choice(FAULTS), rng.choice(self.members)
        if fault == "deaf":
            world.black_hole(ANY, victim, both=False)
        else:
            world.crash(victim, silent=fault == "silent")
        bound = bounds[FAULTS.index(fault)]
        is_removed = world.run_until(lambda: world.newest is not None and victim not in world.newest, bound)
        # the removal of healthy members may have left only one other, which is no majority
        if not is_removed and world.newest is not None and world.newest.size > 2:
            world.violated("detection", f"{victim} is {fault}, but still a member after {bound} s ({name})")
        self._stalls = False
        world.heal()
        if fault != "deaf":
            world.restart(victim)
        self.settle()

    def spike(self) -> None:
        latency = self.rng.uniform(0.1, 1.5)
        self._disturb(Link(latency=Uniform(latency, 1.2 * latency)))

    def outage(self) -> None:
        self._disturb(Link(loss=1.0, tcp=self.tcp))

    def _disturb(self, link: Link) -> None:
        self.world.link(ANY, ANY, link)
        self.world.run(self.rng.uniform(1.0, 8.0))
        self.world.heal()
        self.world.run(self.rng.uniform(0.0, 5.0))

    def lose_packets(self) -> None:
        self.world.link(ANY, ANY, Link(loss=self.rng.uniform(0.01, 0.1), tcp=True))
        self.world.run(self.rng.uniform(0.0, 15.0))

    def stall(self) -> None:
        """Pause every member repeatedly for up to a second, as an application that holds the GIL would."""
        self._stalls, longest = True, self.rng.uniform(0.1, 1.0)
        for member in self.members:
            self.world.after(self.rng.random(), partial(self._hold, member, longest))
        self.world.run(self.rng.uniform(0.0, 8.0))

    def _hold(self, member: Endpoint, longest: float) -> None:
        if self._stalls and self.is_alive(member):
            self.world.pause(member, seconds := longest * self.rng.uniform(0.8, 1.0))
            self.world.after(seconds + 0.1, partial(self._hold, member, longest))


DEAD_MEMBER: dict[str, tuple[Callable[[DeadMember], None], float, float, float]] = {
    "death in a quiet cluster": (lambda world: None, 2.0, 10.0, 10.0),
    "death among stalling members": (DeadMember.stall, 15.0, 30.0, 45.0),
    "death after a latency spike": (DeadMember.spike, 15.0, 30.0, 30.0),
    "death at packet loss": (DeadMember.lose_packets, 15.0, 30.0, 30.0),
    "death after an outage": (DeadMember.outage, 30.0, 45.0, 45.0),
}
"""Each scenario's disturbance, and the seconds allowed to remove a killed, silent or deaf member.

The bounds are those of docs/limits.md.
"""
