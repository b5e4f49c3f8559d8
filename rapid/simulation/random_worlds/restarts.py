"""Random worlds in which processes restart, and know nothing but the seeds that they always had."""

from collections.abc import Callable
from typing import override

from rapid.overlay.member import Endpoint
from rapid.settings import Settings
from rapid.simulation.random_worlds.base import RECOVERY_TIMEOUT, RandomWorld


class Restarts(RandomWorld):
    """Any number of members end in different ways, seeds among them, and start again.

    All processes have to be in one cluster at the end: in the old one when enough members went on, and
    otherwise in a new one.
    """

    stream = "restarts"

    @override
    def prepare(self) -> None:
        rng = self.rng
        world = self.create_world(rng.choice((Settings.lan(), Settings.local())))
        size = rng.randint(2, 12)
        self.seeds = [f"m{number}:7400" for number in range(rng.randint(1, min(3, size)))]
        expected = rng.choice((1, 1, 1, 2))
        name = rng.choice(("", "", "cache"))
        self.merging = rng.random() < 0.3
        self.members = world.add_members(
            size, seeds=self.seeds, expected=expected, cluster_name=name, merge=self.merging
        )
        self.isolated: list[Endpoint] = []

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        for _ in range(rng.randint(1, 3)):
            world.run(rng.uniform(0.0, 5.0))
            gone = self.choose()
            pause = rng.choice((0.0, 5.0, 20.0))
            for member in gone:
                if self.is_alive(member):
                    self.begin_one_of(RESTARTS)(self, member)
                world.run(rng.uniform(0.0, pause))
            if 2 * len(gone) < len(self.members) and rng.random() < 0.7:
                self.wait_for_removal(gone)
            world.run(rng.choice((0.0, 1.0, 10.0, 100.0)))
            world.heal()
            ended = [member for member in gone if member not in self.isolated]
            self.isolated.clear()
            for member in rng.sample(ended, len(ended)):
                self.await_end(member)
                world.start(member)
                world.run(rng.choice((0.0, 0.0, 0.3, 3.0)))
            self.settle(one_cluster=True, quiet=20.0)
            if failed := [member for member in self.members if not self.is_alive(member)]:
                world.violated("return", f"{failed[0]} has not joined again: {world.summary()}")

    def choose(self) -> list[Endpoint]:
        """Pick some members, including a seed; usually a minority."""
        rng = self.rng
        size = len(self.members)
        most = rng.choice(((size - 1) // 2, (size - 1) // 2, size)) or 1
        seeds, others = self.members[: len(self.seeds)], self.members[len(self.seeds) :]
        gone = rng.sample(seeds, min(rng.randint(1, len(seeds)), most))
        return gone + rng.sample(others, min(len(others), rng.randint(0, most - len(gone))))

    def isolate(self, member: Endpoint) -> None:
        self.isolated.append(member)
        self.world.isolate(self.isolated)

    def wait_for_removal(self, gone: list[Endpoint]) -> None:
        """Wait until the other members have removed the members in ``gone``."""
        others = [member for member in self.members if member not in gone]
        if not self.world.run_until(lambda: self.have_removed(others, gone), RECOVERY_TIMEOUT):
            self.world.violated("liveness", f"some members were not removed: {self.world.summary()}")


RESTARTS: dict[str, Callable[[Restarts, Endpoint], None]] = {
    "leaves, and starts anew": lambda w, member: w.world.leave(member),
    "crashes, and starts anew": lambda w, member: w.world.crash(member),
    "crashes silently, and starts anew": lambda w, member: w.world.crash(member, silent=True),
    "evicted while others restart": Restarts.isolate,
}
