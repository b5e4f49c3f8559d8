"""Random worlds in which the seed of a working cluster restarts or moves, and may found a second cluster."""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import override

from rapid.overlay.member import Endpoint
from rapid.settings import Settings
from rapid.simulation.random_worlds.base import RandomWorld


class Reseeding(RandomWorld):
    """Members without state work on items while their seeds restart, alone or with other members.

    There is one seed, which may have no seeds itself, or there are three. Meanwhile members may hang,
    discovery may be empty, or a partition may hide the restarted processes. :class:`OneOwner` checks the
    work. Named clusters must become one again, and so must all that no fault has hidden from each other.
    """

    stream = "reseeding"
    shares = (1.0,)

    @override
    def prepare(self) -> None:
        rng = self.rng
        settings = rng.choice((Settings.lan(), Settings.lan(), Settings.local()))
        self.create_world(settings)
        size = rng.randint(3, 9)
        self.seeds = [Endpoint(f"m{number}", 7400) for number in range(rng.choice((1, 1, 3)))]
        self.name = rng.choice(("", "", "jobs"))
        self.first_has_seeds = len(self.seeds) > 1 or rng.random() < 0.7
        self.members = [self.add(Endpoint(f"m{number}", 7400)) for number in range(size)]
        self.may_settle = False
        """Whether a new cluster may have settled before it could hear of the old one."""

    def add(self, address: Endpoint) -> Endpoint:
        return self.world.add(address, seeds=self.seeds_of(address), cluster_name=self.name)

    def seeds_of(self, address: Endpoint) -> list[Endpoint]:
        return self.seeds if self.first_has_seeds or address != self.seeds[0] else []

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        for _ in range(rng.randint(1, 3)):
            world.run(rng.choice((6.0, 25.0)))
            others = rng.sample(self.members[len(self.seeds) :], rng.randint(0, self.spare()))
            gone = [*self.seeds, *others]
            self.begin_one_of(RESEEDING)(self, gone)
            world.run(rng.choice((5.0, 30.0)))
            world.heal()
            world.run(15.0)
            self.start(self.members)  # a supervisor restarts those that could not join in time
            self.settle(one_cluster=bool(self.name) or not self.may_settle, quiet=10.0)
            if self.may_settle:
                break
        if len(self.seeds) == 1 and not self.name and len(self.members) >= 5:
            self.stop_seed_of_two_clusters(Random(f"{self.seed}/seed stops"))

    def stop_seed_of_two_clusters(self, rng: Random) -> None:
        """Let two clusters form and meet without merging, and then stop the seed that connects them."""
        world, seed = self.world, self.seeds[0]
        self.begin_fault(SEED_STOPS)
        if not self.may_settle:
            others = [member for member in self.members if member != seed]
            self.restart_behind_partition([seed, *rng.sample(others, rng.randint(2, len(others) - 2))])
            world.run(30.0)
            world.heal()
            world.run(rng.choice((4.0, 15.0)))
        stop = partial(world.pause, seconds=20.0), world.leave, world.crash, partial(world.crash, silent=True)
        if self.is_alive(seed):
            rng.choice(stop)(seed)
        world.run(25.0)
        self.start(self.members)
        self.settle(quiet=10.0)

    def spare(self) -> int:
        """Return how many other members may restart with the seeds, so that one member always stays."""
        return max(0, len(self.members) - len(self.seeds) - 1)

    def end(self, members: list[Endpoint]) -> None:
        """Stop these members: either they leave one by one, or they all crash simultaneously."""
        world = self.world
        if self.rng.random() < 0.5:
            world.crash(members)
            return
        for member in members:
            world.leave(member)
            self.await_end(member)

    def start(self, members: list[Endpoint]) -> None:
        running = {process.host.endpoint for process in self.world.live}
        self.world.start([member for member in members if member not in running])

    def restart(self, gone: list[Endpoint]) -> None:
        self.end(gone)
        self.world.run(self.rng.choice((0.0, 0.5, 8.0)))
        self.start(gone)

    def restart_while_one_hangs(self, gone: list[Endpoint]) -> None:
        staying = [member for member in self.members if member not in gone]
        if staying:
            self.world.pause(self.rng.choice(staying), self.rng.uniform(3.0, 12.0))
        self.restart(gone)

    def restart_while_all_hang(self, gone: list[Endpoint]) -> None:
        """Suspend the old cluster until the new one works, and perhaps the new one when the old resumes."""
        world, seconds = self.world, self.rng.uniform(3.0, 12.0)
        for member in self.members:
            if member not in gone:
                world.pause(member, seconds)
        world.crash(gone)
        self.start(gone)
        self.may_settle = True
        if self.rng.random() < 0.3:
            world.run(seconds - 0.5)
            for process in world.live:
                if process.host.endpoint in gone:
                    world.pause(process.host.endpoint, 9.0)

    def restart_behind_partition(self, gone: list[Endpoint]) -> None:
        self.end(gone)
        self.world.partition([gone, [member for member in self.members if member not in gone]])
        self.may_settle = True
        self.start(gone)

    def restart_while_unlisted(self, gone: list[Endpoint]) -> None:
        """Restart the seeds, which discovery lists only while they run."""
        world = self.world
        discovering = [member for member in self.members if self.seeds_of(member)]
        world.set_seeds(discovering, ())
        self.end(gone)
        world.run(self.rng.choice((0.5, 8.0)))
        world.set_seeds(discovering, self.seeds)
        self.start(gone)

    def move_first_seed(self, gone: list[Endpoint]) -> None:
        """Replace the first seed at a new address, which discovery gives from now on."""
        world, old = self.world, self.seeds[0]
        # a process without seeds cannot learn the new address, so nothing would relate it to a later cluster
        way = self.rng.choice(("ends", "loses its machine", *(["stays"] if self.first_has_seeds else [])))
        if way == "ends":
            self.end([old])
        elif way == "loses its machine":
            world.crash(old, silent=True)
        self.seeds[0] = Endpoint(f"n{len(world.hosts)}", 7400)
        self.members = [self.add(self.seeds[0]), *self.members[1:]]
        if way == "stays":
            self.members.append(old)
        world.set_seeds(self.members[1:], self.seeds)
        self.start(self.members[:1])


SEED_STOPS = "the only seed of two clusters stops"
RESEEDING: dict[str, Callable[[Reseeding, list[Endpoint]], None]] = {
    "seeds restart with others": Reseeding.restart,
    "seeds restart while a member hangs": Reseeding.restart_while_one_hangs,
    "seeds restart while all others hang": Reseeding.restart_while_all_hang,
    "seeds restart behind a partition": Reseeding.restart_behind_partition,
    "seeds restart while discovery lists none": Reseeding.restart_while_unlisted,
    "the first seed moves": Reseeding.move_first_seed,
}
