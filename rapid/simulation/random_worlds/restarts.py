"""Random worlds in which processes restart, and know nothing but the seeds that they always had."""

from __future__ import annotations

from collections.abc import Callable

from rapid.overlay.member import Endpoint
from rapid.protocol.node import Node
from rapid.settings import Settings
from rapid.simulation.random_worlds.base import RECOVERY_TIMEOUT, RandomWorld
from rapid.simulation.world import World


class Restarts(RandomWorld):
    """Any number of members end in different ways, seeds among them, and start again.

    All processes have to be in one cluster at the end: in the old one when enough members went on, and
    otherwise in a new one.
    """

    stream = "restarts"

    def prepare(self, make_node: Callable[..., Node], canary: bool) -> None:
        rng = self.rng
        self.world = world = World(
            self.seed, rng.choice((Settings.lan(), Settings.local())), make_node=make_node, canary=canary
        )
        size = rng.randint(2, 12)
        self.seeds = [f"m{number}:7400" for number in range(rng.randint(1, min(3, size)))]
        expected = rng.choice((1, 1, 1, 2))
        name = rng.choice(("", "", "cache"))
        self.merging = rng.random() < 0.3
        self.members = world.add_members(
            size, seeds=self.seeds, expected=expected, cluster_name=name, merge=self.merging
        )
        self.isolated: list[Endpoint] = []

    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        for _ in range(rng.randint(1, 3)):
            world.run(rng.uniform(0.0, 5.0))
            gone = self.choose()
            pause = rng.choice((0.0, 5.0, 20.0))
            for member in gone:
                if world.processes_of(member)[-1].alive:
                    self.end(member, list(RESTARTS))
                world.run(rng.uniform(0.0, pause))
            if 2 * len(gone) < len(self.members) and rng.random() < 0.7:
                self.wait_for_removal(gone)
            world.run(rng.choice((0.0, 1.0, 10.0, 100.0)))
            world.heal()
            ended = [member for member in gone if member not in self.isolated]
            self.isolated.clear()
            for member in rng.sample(ended, len(ended)):
                self.start(member)
                world.run(rng.choice((0.0, 0.0, 0.3, 3.0)))
            self.settle(one_cluster=True, quiet=20.0)
            if failed := [member for member in self.members if not world.processes_of(member)[-1].alive]:
                world.violated("return", f"{failed[0]} has not joined again: {world.summary()}")

    def choose(self) -> list[Endpoint]:
        """Pick some members, including a seed; usually a minority."""
        rng = self.rng
        size = len(self.members)
        most = rng.choice(((size - 1) // 2, (size - 1) // 2, size)) or 1
        seeds, others = self.members[: len(self.seeds)], self.members[len(self.seeds) :]
        gone = rng.sample(seeds, min(rng.randint(1, len(seeds)), most))
        return gone + rng.sample(others, min(len(others), rng.randint(0, most - len(gone))))

    def end(self, member: Endpoint, faults: list[str]) -> None:
        """Take a member out of the cluster by one of these faults."""
        fault = self.rng.choice(faults)
        self.begin_fault(fault)
        RESTARTS[fault](self, member)

    def isolate(self, member: Endpoint) -> None:
        self.isolated.append(member)
        self.world.isolate(self.isolated)

    def wait_for_removal(self, gone: list[Endpoint]) -> None:
        """Wait until the other members have removed the members in ``gone``."""
        world = self.world
        others = [member for member in self.members if member not in gone]

        def removed() -> bool:
            views = [world.view_of(member) for member in others]
            return all(view is not None and not any(member in view for member in gone) for view in views)

        if not world.run_until(removed, RECOVERY_TIMEOUT):
            world.violated("liveness", f"some members were not removed: {world.summary()}")

    def start(self, member: Endpoint) -> None:
        """Wait for the process at this address to end, and start a new one."""
        self.world.run_until(lambda: not self.world.processes_of(member)[-1].alive, RECOVERY_TIMEOUT)
        self.world.start(member)


RESTARTS: dict[str, Callable[[Restarts, Endpoint], None]] = {
    "leaves, and starts anew": lambda w, member: w.world.leave(member),
    "crashes, and starts anew": lambda w, member: w.world.crash(member),
    "crashes silently, and starts anew": lambda w, member: w.world.crash(member, silent=True),
    "evicted while others restart": Restarts.isolate,
}
