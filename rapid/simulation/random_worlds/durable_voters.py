"""Random worlds in which voters with state files stop, start and are cut off in any order."""

from collections.abc import Callable
from typing import override

from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.outputs import Event, Installed
from rapid.settings import Settings
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.world import ANY


class DurableVoters(RandomWorld):
    """Three or five voters keep their files whatever happens, and may have workers without a vote.

    There must never be a second cluster id. In the end all voters stop, in a random order, and all but one
    start again: they must continue the cluster, and take the last one back as well.
    """

    stream = "durable voters"
    shares = (1.0,)

    @override
    def prepare(self) -> None:
        rng = self.rng
        settings = rng.choice((Settings.lan(), Settings.lan(), Settings.local()))
        world = self.create_world(settings)
        count = rng.choice((3, 3, 5))
        seeds = [f"m{number}:7400" for number in range(rng.choice((1, 3, count)))]
        name, expected = rng.choice(("", "jobs")), rng.choice((1, 1, 3))
        self.voters = world.add_members(
            count, seeds=seeds, durable=True, expected=expected, cluster_name=name
        )
        self.workers: list[Endpoint] = []
        if rng.random() < 0.4:
            self.workers = world.add_members(rng.randint(1, 4), seeds=seeds, votes=False, cluster_name=name)
        self.cluster_id: ClusterId | None = None
        world.subscribe(self._on_event)

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        for _ in range(rng.randint(2, 14)):
            self.begin_one_of(DURABLE_VOTERS)(self, rng.choice(self.voters))
            self.wait()
        world.heal()
        for voter in rng.sample(self.voters, len(self.voters)):
            self.stop(voter)
            self.wait()
        last, *returning = rng.sample(self.voters, len(self.voters))
        for voter in returning:
            self.start(voter)
            self.wait()
        self.settle_by(lambda: self.outsider(returning))
        for member in (last, *self.workers):
            self.start(member)
        self.settle(one_cluster=True, quiet=10.0)
        self.settle_by(lambda: self.outsider(self.voters))

    def wait(self) -> None:
        rng = self.rng
        self.world.run(rng.choice((0.0, rng.uniform(0.0, 0.5), rng.uniform(0.0, 3.0), 3.0, 8.0, 40.0)))

    def outsider(self, voters: list[Endpoint]) -> str | None:
        """Describe one of these voters that is not ready; None when all are."""
        for voter in voters:
            process = self.world.processes_of(voter)[-1]
            view = process.membership
            if not process.live or view is None or process.quorum_lost or not self.world.has_quorum(view):
                return f"{process} has not continued its cluster"
        return None

    def stop(self, voter: Endpoint) -> None:
        if self.is_alive(voter):
            self.world.crash(voter, silent=self.rng.random() < 0.3)

    def start(self, member: Endpoint) -> None:
        if not self.is_alive(member):
            self.world.start(member)

    def restart(self, voter: Endpoint) -> None:
        self.stop(voter)
        self.start(voter)

    def start_all(self, voter: Endpoint) -> None:
        for other in self.voters:
            self.start(other)

    def hang(self, voter: Endpoint) -> None:
        if self.is_alive(voter):
            self.world.pause(voter, self.rng.uniform(0.5, 15.0))

    def partition(self, voter: Endpoint) -> None:
        members = self.rng.sample(self.voters + self.workers, len(self.voters + self.workers))
        at = self.rng.randint(1, len(members) - 1)
        self.world.partition([members[:at], members[at:]])

    def _on_event(self, endpoint: Endpoint, event: Event) -> None:
        if isinstance(event, Installed):
            self.cluster_id = self.cluster_id or event.configuration.cluster_id
            if event.configuration.cluster_id != self.cluster_id:
                self.world.violated("one cluster", f"{endpoint} is in a second cluster, and no file was lost")


DURABLE_VOTERS: dict[str, Callable[[DurableVoters, Endpoint], None]] = {
    "a durable voter stops": DurableVoters.stop,
    "a durable voter starts": DurableVoters.start,
    "a durable voter restarts": DurableVoters.restart,
    "all durable voters start": DurableVoters.start_all,
    "a durable voter hangs": DurableVoters.hang,
    "a durable voter hears nothing": lambda w, voter: w.world.black_hole(ANY, voter, both=False),
    "durable voters are partitioned": DurableVoters.partition,
    "the links of durable voters heal": lambda w, voter: w.world.heal(),
}
