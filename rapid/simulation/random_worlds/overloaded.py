"""Random worlds in which the voters have little CPU to spare, and must recover from a stall."""

from collections.abc import Callable
from typing import override

from rapid.overlay.member import Endpoint
from rapid.protocol.outputs import Event, Evicted
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.random_worlds.checks import Stability
from rapid.simulation.random_worlds.one_faulty import draw_addresses

SAMPLE = 4.0
"""Seconds for which the idle load of each voter is measured."""
CLEARED = 1.0
"""Seconds of work that a member's queue may hold once it has recovered."""


class Overloaded(RandomWorld):
    """A random world that checks recovery from a stall or a crash while the voters are slow.

    Idle traffic takes up to two fifths of the voters' time throughout. Then they stall, or another member
    crashes. Each voter must clear its backlog, and the views must stop changing. Only a member that has
    stalled may be evicted, and only once.
    """

    stream = "overloaded"

    @override
    def prepare(self) -> None:
        rng = self.rng
        world = self.create_world()
        voters = rng.choice((3, 3, 5))
        addresses = draw_addresses(rng, rng.choice((rng.randint(6, 16), rng.randint(16, 40))))
        members = [world.add(address, votes=number < voters) for number, address in enumerate(addresses)]
        self.voters, self.workers = members[:voters], members[voters:]
        self.stability = Stability(world)
        world.subscribe(self._on_event)
        self._evicted: set[Endpoint] = set()

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        world.run(8.0)
        busiest = max(map(self.measure_idle_load, self.voters))
        world.slow(self.voters, rng.uniform(0.2, 0.4) / busiest)
        world.run(rng.uniform(2.0, 6.0))
        self.begin_one_of(OVERLOADED)(self)
        self.settle_by(self.backlog)
        self.settle(quiet=15.0)
        self.settle_by(self.backlog)

    def measure_idle_load(self, voter: Endpoint) -> float:
        """Return the messages that a voter receives per second."""
        world = self.world
        before = world.counts["inputs_handled_slowly"]
        world.slow(voter, 1e-6)
        world.run(SAMPLE)
        world.slow(voter, 0.0)
        return (world.counts["inputs_handled_slowly"] - before) / SAMPLE

    def backlog(self) -> str | None:
        """Describe a member that is behind with its messages; None when there is none."""
        for process in self.world.live:
            if len(process.queue) * process.host.delay > CLEARED:
                return f"{process} has a backlog of {len(process.queue)} messages"
        return None

    def stall(self, members: list[Endpoint]) -> None:
        seconds = self.rng.choice((self.rng.uniform(1.0, 6.0), self.rng.uniform(6.0, 30.0)))
        self.stability.suspects.update(dict.fromkeys(members))
        self.world.pause(members, seconds)
        self.world.run(seconds + 1.0)

    def crash(self) -> None:
        self.world.crash(self.rng.choice(self.workers), silent=self.rng.random() < 0.5)
        self.world.run(6.0)

    def _on_event(self, endpoint: Endpoint, event: Event) -> None:
        if isinstance(event, Evicted):
            if endpoint in self._evicted:
                self.world.violated("stability", f"{endpoint} is evicted twice after one stall")
            self._evicted.add(endpoint)


OVERLOADED: dict[str, Callable[[Overloaded], None]] = {
    "stall of all slow voters": lambda w: w.stall(w.voters),
    "stall of one slow voter": lambda w: w.stall([w.rng.choice(w.voters)]),
    "crash beside slow voters": Overloaded.crash,
}
"""All faults, by name."""
