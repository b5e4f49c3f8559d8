"""Random worlds in which members stop cleanly while a minority of the voters fails."""

from functools import partial
from math import inf
from typing import override

from rapid.overlay.member import Endpoint
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.random_worlds.checks import Stability
from rapid.simulation.random_worlds.one_faulty import draw_addresses

LONGEST_LEAVE = 20.0
"""Seconds that a leave may take (docs/guides/applications.md)."""
PLANNED_STOPS = {"stops at once": 0.0, "stops in quick succession": 2.0, "stops one by one": 10.0}
"""The seconds over which the stops are spread."""


class PlannedStops(RandomWorld):
    """Members leave while others have failed, mostly undetected so far. The rest must keep a quorum."""

    stream = "plannedstops"
    shares = 0.0, 0.0, 0.5, 1.0

    @override
    def prepare(self) -> None:
        rng = self.rng
        world = self.create_world()
        voters = rng.choice((3, 5, rng.randint(1, 7), rng.randint(2, 7), rng.randint(8, 26)))
        others = rng.choice((0, 0, rng.randint(1, 6))) or int(voters == 1)
        is_durable = rng.random() < 0.25
        self.members = [
            world.add(address, votes=number < voters, durable=is_durable and number < voters)
            for number, address in enumerate(draw_addresses(rng, voters + others))
        ]
        self._failed: set[Endpoint] = set()
        self._stopped: set[Endpoint] = set()

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        world.run(rng.uniform(6.0, 10.0))
        Stability(world)
        self.begin_fault(name := rng.choice(list(PLANNED_STOPS)))
        survivor, *others = rng.sample(self.members, len(self.members))
        failing = rng.choice((rng.randrange(len(others)), len(others) // 2, len(others) // 2))
        stopping = rng.choice((rng.randint(1, len(others)), len(others)))
        silent_share, spread = rng.choice((0.5, 1.0, 1.0)), rng.choice((0.0, 0.0, 3.0))
        for member in others[:failing]:
            world.after(2.0 + spread * rng.random(), partial(self._fail, member, rng.random() < silent_share))
        first = rng.choice((rng.uniform(0.0, 12.0), rng.uniform(2.0, 4.0), 2.01 + spread))
        for member in others[failing:][:stopping]:
            # an urgent exit has spent a part of its time on the hand-off
            timeout = rng.choice((inf, world.settings.exit_timeout, world.settings.exit_timeout / 2))
            world.after(first + PLANNED_STOPS[name] * rng.random(), partial(self._stop, member, timeout))
        world.run(max(first + PLANNED_STOPS[name], 2.0 + spread))
        if not world.run_until(
            lambda: not any(one.node.is_leaving for one in world.live), LONGEST_LEAVE + 0.1
        ):
            world.violated("planned stop", f"a leave takes over {LONGEST_LEAVE} s; {world.summary()}")
        self.settle()
        view = world.view_of(survivor)
        if view is None or not world.has_quorum(view):
            world.violated("planned stop", f"{survivor} has no quorum; {world.summary()}")

    def _fail(self, member: Endpoint, silent: bool) -> None:
        """Crash a member, unless half or more of the voters that are not leaving would then have failed."""
        view = self.world.newest
        assert view is not None, "the cluster has formed"
        voters = {*view.voters} - self._stopped
        if 2 * len(voters & {*self._failed, member}) < len(voters):
            self._failed.add(member)
            self.world.crash(member, silent=silent)

    def _stop(self, member: Endpoint, timeout: float) -> None:
        self._stopped.add(member)
        process = self.world.processes_of(member)[-1]
        self.world.trace.add_change("leaves", process)
        self.world.call(process, lambda node, now: node.leave(now, timeout))
