"""Random worlds in which items change their owners while these are cut off, suspended or slow."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, override

from rapid.overlay.member import Endpoint
from rapid.protocol.lease.drift import DRIFT
from rapid.simulation.links import Link, Uniform
from rapid.simulation.random_worlds.random_faults import RandomFaults
from rapid.simulation.world import ANY


class Owning(RandomFaults):
    """A small cluster whose clocks drift, and whose members fail just when a view takes items from them.

    A member that is cut off earlier is removed only after its lease has ended anyway. So the faults begin
    within moments of a join, a departure or an update.
    """

    stream = "owning"

    @override
    def populate(self) -> list[Endpoint]:
        rng, world = self.rng, self.world
        self.merging = False
        if rng.random() < 0.5:  # members that miss views then receive a snapshot
            world.settings = replace(world.settings, view_history=1)
        members = world.add_members(rng.randint(3, 8))
        self.drift(members)
        return members

    def drift(self, members: list[Endpoint]) -> None:
        for member in members:
            self.world.drift(member, self.rng.choice((1 - DRIFT, 1.0, 1 + DRIFT)))

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        for _ in range(rng.randint(2, 8)):
            self.begin_fault("change of owners")
            rng.choice((self.grow, self.grow, self.leave, self.restart_one))()
            for _ in range(rng.randint(0, 2)):
                name = rng.choice(list(OWNING))
                world.after(rng.uniform(0.0, 0.4), partial(self._strike, name))
            world.run(0.4 + rng.choice((rng.uniform(0.0, 3.0), rng.uniform(0.0, 12.0))))
            if rng.random() < 0.7:
                world.heal()
        self._calm()

    def grow(self) -> None:
        fresh = self.world.add_members(self.rng.randint(1, 2))
        self.drift(fresh)
        self.members += fresh
        self.world.start(fresh)

    def restart_one(self) -> None:
        self.world.restart(self.spare()[:1], after=self.rng.choice((0.0, 1.0)))

    def _strike(self, name: str) -> None:
        self.begin_fault(name)
        OWNING[name](self)

    def some(self) -> list[Endpoint]:
        """Pick fewer than half of the running members, but at least one."""
        running = self.running(1.0)
        return self.rng.sample(running, self.rng.randint(1, max(1, (len(running) - 1) // 2)))


OWNING: dict[str, Callable[[Owning], Any]] = {
    "owners cut off": lambda w: w.world.isolate(w.some()),
    "owners that hear nothing": lambda w: w.world.black_hole(ANY, w.some(), both=False),
    "owners that nobody hears": lambda w: w.world.black_hole(w.some(), ANY, both=False),
    "owners suspended": lambda w: w.world.pause(w.some(), w.rng.uniform(0.1, 8.0)),
    "late messages": lambda w: w.world.link(
        ANY, ANY, Link(reordering=w.rng.choice((0.1, 0.5)), late=Uniform(0.0, 3.0))
    ),
}
"""The faults that hit owners in these worlds, by name."""
