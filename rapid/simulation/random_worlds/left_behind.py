"""Random worlds in which all members that evicted processes know have crashed."""

from collections.abc import Callable
from typing import override

from rapid.protocol.outputs import Evicted
from rapid.settings import Settings
from rapid.simulation.random_worlds.base import RECOVERY_TIMEOUT, RandomWorld


class LeftBehind(RandomWorld):
    """Some members are evicted, and then all the others crash.

    The evicted processes then join the others that restart, or a new cluster to which their seeds' names
    resolve by then. While there is neither, their applications are notified that they are waiting. An
    operator can force a new cluster at one of them, which the others then join.
    """

    stream = "leftbehind"

    @override
    def prepare(self) -> None:
        rng = self.rng
        world = self.create_world(rng.choice((Settings.lan(), Settings.local())))
        size = rng.randint(3, 9)
        self.merging = rng.random() < 0.3
        seeds = [f"m{number}:7400" for number in range(rng.randint(1, 3))]
        self.members = world.add_members(size, seeds=seeds, merge=self.merging)
        self.fault = rng.choice(list(LEFT_BEHIND))

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        world.run(rng.uniform(0.0, 5.0))
        members = rng.sample(self.members, len(self.members))
        count = rng.randint(1, (len(members) - 1) // 2)
        self.minority, self.majority = members[:count], members[count:]
        self.begin_fault("minority evicted")
        world.partition([self.minority, self.majority])
        if not world.run_until(lambda: self.have_removed(self.majority, self.minority), RECOVERY_TIMEOUT):
            world.violated("liveness", f"the majority has not removed the others: {world.summary()}")
        world.heal()
        if not world.run_until(self.minority_knows, RECOVERY_TIMEOUT):
            world.violated("liveness", f"some evicted members were not notified: {world.summary()}")
        self.begin_fault(self.fault)
        running = [one for one in self.majority if self.is_alive(one)]
        world.crash(running, silent=rng.random() < 0.7)
        LEFT_BEHIND[self.fault](self)
        self.settle(one_cluster=True, quiet=20.0)

    def minority_knows(self) -> bool:
        """Return whether each member of the minority was notified of its eviction."""
        processes = (self.world.processes_of(member)[-1] for member in self.minority)
        return all(any(isinstance(event, Evicted) for _, event in one.events) for one in processes)

    def come_back(self) -> None:
        """Restart some of the crashed processes after a while."""
        rng, world = self.rng, self.world
        world.run(rng.choice((1.0, 10.0, 60.0)))
        for one in rng.sample(self.majority, rng.randint(1, len(self.majority))):
            world.restart(one, after=rng.uniform(0.0, 2.0))

    def names_move(self) -> None:
        """Start a new cluster at other addresses, to which the names of the seeds now resolve."""
        rng, world = self.rng, self.world
        world.run(rng.choice((1.0, 10.0, 60.0)))
        moved = [f"n{number}:7400" for number in range(rng.randint(1, 4))]
        fresh = [world.add(address, seeds=moved[:2], merge=self.merging) for address in moved]
        world.start(fresh)
        world.set_seeds(self.minority, moved[:2])

    def force_one(self) -> None:
        """Force a new cluster at one of the evicted processes."""
        self.world.run(self.rng.choice((10.0, 30.0, 60.0)))
        self.world.force_new_cluster(self.rng.choice(self.minority))
        self.world.run(20.0)
        if all(process.membership is None for process in self.world.live):
            self.world.violated(
                "force", f"forcing a new cluster at an evicted process had no effect: {self.world.summary()}"
            )


LEFT_BEHIND: dict[str, Callable[[LeftBehind], None]] = {
    "no member left": lambda w: None,
    "no member left, one forced": LeftBehind.force_one,
    "some members restart": LeftBehind.come_back,
    "seed names resolve to a new cluster": LeftBehind.names_move,
}
