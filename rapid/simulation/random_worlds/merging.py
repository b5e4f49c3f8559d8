"""Random worlds of several clusters that may merge, some of which cannot accept joiners."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import override

from rapid.overlay.member import Endpoint
from rapid.protocol.outputs import Event, OtherClusterFound
from rapid.settings import Settings
from rapid.simulation.links import BLACK_HOLE, Link, LongTail
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.random_worlds.one_owner import HEALED_WITHIN


class Merging(RandomWorld):
    """Two or three clusters that cannot reach each other at first, and may merge.

    The first cluster has no fault. The others have one before or after they find each other. In the end every
    member of a healthy cluster must have a view, and there must be a single cluster unless the configuration
    of the clusters prevents a merge.
    """

    stream = "merging"

    @override
    def prepare(self) -> None:
        rng = self.rng
        k = rng.randint(4, 10)
        settings = rng.choice(
            (Settings.lan(), Settings.lan(), Settings.local(), Settings.lan(k=k, h=k - 1, l=2))
        )
        world = self.create_world(settings)
        self.fault = rng.choice(list(MERGING))
        sizes = [rng.randint(1, 5), rng.randint(1, 7), rng.randint(1, 4)]
        if rng.random() >= 0.2:
            sizes.pop()
        names = "abc"[: len(sizes)]
        mergers = rng.choice(("abc", "abc", "abc", "a", "bc"))
        foreign = self.fault == "merge with other settings"
        self.one_cluster = mergers == "abc" and not foreign
        found_by_one = rng.random() < 0.2 and len(names) == 2
        own = {"b": self.foreign(settings)} if foreign else {}
        self.clusters: list[list[Endpoint]] = []
        for name, size in zip(names, sizes, strict=True):
            first = [f"{name}{number}:7400" for number in range(min(2, size))]
            others = (
                [] if found_by_one and name == "a" else [f"{other}0:7400" for other in names if other != name]
            )
            self.clusters.append(
                [
                    world.add(
                        f"{name}{number}:7400",
                        seeds=[*first, *others],
                        merge=name in mergers,
                        settings=own.get(name),
                    )
                    for number in range(size)
                ]
            )
        self.on_found: Callable[[], None] | None = None
        """Begins a fault soon after one cluster has found another. None once the faults are over."""
        self.found = False
        world.subscribe(self._on_event)

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        world.partition(self.clusters)
        world.start()
        for cluster in self.clusters:
            if not world.run_until(partial(self.stable_cluster, cluster), 60.0):
                world.violated(
                    "liveness", f"{cluster[0]} and the rest of its cluster do not agree: {world.summary()}"
                )
        world.run(rng.uniform(0.0, 5.0))
        self.begin_fault(self.fault)
        MERGING[self.fault](self)
        # this includes the members of a cluster without a quorum
        members = [process for process in world.live if process.membership is not None]
        world.heal()
        self.spoil_links()
        world.run(rng.choice((5.0, 20.0, 60.0)))
        self.on_found = None
        world.heal()
        self.settle(one_cluster=self.one_cluster, quiet=30.0)
        # A member that was evicted for its bad links waits for as long as its cluster has no quorum.
        without = [
            process
            for process in members
            if process.alive and process.membership is None and not process.evicted
        ]
        if without:
            world.violated("merge", f"{len(without)} of {len(members)} lost their view: {world.summary()}")

    def stable_cluster(self, cluster: list[Endpoint]) -> bool:
        """Return whether these members agree on a view that consists of exactly them."""
        views = [process.membership for process in self.world.live if process.host.endpoint in cluster]
        first = views[0]
        if first is None or first.size != len(cluster) or len(views) != len(cluster):
            return False
        return all(view is not None and view.digest == first.digest for view in views)

    def foreign(self, settings: Settings) -> Settings:
        """Return settings that make the other clusters reject a joiner."""
        return self.rng.choice(
            (
                replace(settings, k=settings.k + 1),
                replace(settings, h=settings.h - 1),
                replace(settings, l=settings.l - 1),
            )
        )

    def lose_majority(self) -> None:
        """Crash at least half of the second cluster for good."""
        other = self.clusters[1]
        gone = self.rng.sample(other, self.rng.randint((len(other) + 1) // 2, max(1, len(other) - 1)))
        self.world.crash(gone, silent=self.rng.random() < 0.7)
        self.world.run(self.rng.choice((0.0, 5.0, 40.0)))

    def crash_when_found(self) -> None:
        """Crash at least half of the second cluster as soon as one cluster has found another."""
        silent = self.rng.random() < 0.7
        running = self.clusters[1]
        some = self.rng.sample(running, self.rng.randint((len(running) + 1) // 2, len(running)))
        self.on_found = lambda: self.world.crash([end for end in some if self.is_alive(end)], silent=silent)

    def partition_when_found(self) -> None:
        """Partition the clusters again as soon as one has found another."""
        self.on_found = lambda: self.world.partition(self.clusters)

    def spoil_links(self) -> None:
        """Give the links between two clusters a random fault, or none, while they find each other."""
        rng, world = self.rng, self.world
        link = rng.choice(
            (None, None, Link(loss=rng.uniform(0.1, 0.8)), Link(latency=LongTail(0.05, 0.2)), BLACK_HOLE)
        )
        if link is not None:
            first, second = rng.sample(self.clusters[:2], 2)
            world.link(first, second, link, both=link is not BLACK_HOLE and rng.random() < 0.5)

    def _on_event(self, endpoint: Endpoint, event: Event) -> None:
        if isinstance(event, OtherClusterFound) and self.on_found is not None and not self.found:
            self.found = True
            self.world.after(self.rng.choice((0.0, 0.0, 0.05, 1.0)), self._begin_fault_when_found)

    def _begin_fault_when_found(self) -> None:
        if self.on_found is not None:
            self.on_found()


class SeedLost(RandomWorld):
    """The member that links two unnamed clusters moves, and those that it leaves behind lose their seed."""

    stream = "seed lost"
    shares = (1.0,)

    @override
    def prepare(self) -> None:
        rng = self.rng
        world = self.create_world(Settings.lan())
        self.link, *self.older = world.add_members(8, seeds=["m0:7400"])
        self.lost = world.add("seed:7400", seeds=[self.link])
        seeds = rng.choice(([self.lost], [self.lost, Endpoint("w0", 7400)]))
        self.workers = [world.add(f"w{number}:7400", seeds=seeds) for number in range(rng.randint(2, 4))]

    @override
    def course(self) -> None:
        rng, world, newer = self.rng, self.world, [self.link, self.lost, *self.workers]
        world.start([self.link, *self.older])
        world.run(10.0)
        world.crash(self.link)
        world.partition([self.older, newer])
        for member in newer:
            world.start(member)
            world.run(1.5)
        self.begin_fault(SEED_LOST)
        stops = world.leave, world.crash, partial(world.crash, silent=True), world.restart
        world.after(rng.uniform(0.0, 6.0), partial(rng.choice(stops), self.lost))
        world.run(4.0)
        world.heal()
        if rng.random() < 0.5:
            world.after(rng.uniform(2.0, 10.0), partial(rng.choice(stops), self.link))
        world.run(HEALED_WITHIN)
        # stricter than OneOwner, which excuses clusters that no seed links
        if world.run_until(lambda: any(len(owners) > 1 for owners in self.work.workers().values()), 30.0):
            world.violated("one owner", f"members that a merge has left behind work: {world.summary()}")


SEED_LOST = "a seed is lost during a merge"
MERGING: dict[str, Callable[[Merging], None]] = {
    "merge of healthy clusters": lambda w: None,
    "merge with a cluster without a quorum": Merging.lose_majority,
    "merge with a cluster that crashes": Merging.crash_when_found,
    "merge that a partition interrupts": Merging.partition_when_found,
    "merge with other settings": lambda w: None,
}
