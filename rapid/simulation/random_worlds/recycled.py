"""Random worlds of two services, where addresses of the first are reassigned to the second."""

from typing import override

from rapid.settings import Settings
from rapid.simulation.random_worlds.base import RandomWorld


class Recycled(RandomWorld):
    """Crashes some processes of one service, and starts processes of another service at their addresses.

    No view may ever have members of both services. When their cluster names are equal, no seed of the first
    service is reassigned, because its processes would join through it, and the clusters do not merge.
    """

    stream = "recycled"

    @override
    def prepare(self) -> None:
        rng = self.rng
        settings = rng.choice((Settings.lan(), Settings.local()))
        world = self.create_world(settings)
        size = rng.randint(3, 8)
        seeds = [f"cache{number}:7400" for number in range(rng.randint(1, min(3, size - 1)))]
        first, self.name = rng.choice((("", ""), ("cache", "jobs"), ("", "jobs"), ("cache", "")))
        named = first != self.name
        self.merging = named and rng.random() < 0.4
        self.first = [
            world.add(f"cache{number}:7400", seeds=seeds, merge=self.merging, cluster_name=first)
            for number in range(size)
        ]
        self.first_seeds = self.first[: len(seeds)]
        self.lost = self.first if named else self.first[len(seeds) :]
        """The addresses of which some are reassigned to the second service."""
        self.seeds = [f"jobs{number}:7400" for number in range(rng.randint(1, 3))]
        self.second = [
            world.add(address, seeds=self.seeds, merge=self.merging, service=1, cluster_name=self.name)
            for address in self.seeds
        ]
        self.dead = rng.random() < 0.4

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        world.start(self.first)
        world.expect_agreement(60.0)
        if not self.dead:
            world.start(self.second)
        world.run(rng.uniform(1.0, 10.0))
        self.begin_fault("recycled addresses, other seeds dead" if self.dead else "recycled addresses")
        most = min(len(self.lost), (len(self.first) - 1) // 2)
        gone = rng.sample(self.lost, rng.randint(1, most))
        world.crash(gone, silent=rng.random() < 0.5)
        world.run(rng.choice((0.0, 0.5, 2.0, 20.0)))
        for address in gone:
            world.reassign(address, seeds=self.seeds, service=1, merge=self.merging, cluster_name=self.name)
            world.start(address)
            world.run(rng.choice((0.0, 0.5, 5.0)))
        world.run(60.0)
        if 2 * len(set(gone).intersection(self.first_seeds)) >= len(self.first_seeds):
            # this looks like the rollout of a new name, so work stops until the seeds are corrected
            remaining = [address for address in self.first if address not in gone]
            world.set_seeds(remaining, remaining[:1])
        self.settle(quiet=20.0)


RECYCLED = ("recycled addresses, other seeds dead", "recycled addresses")
