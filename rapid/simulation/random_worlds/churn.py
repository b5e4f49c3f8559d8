"""Random worlds in which a stream of views must delay neither writes nor the removal of a dead member."""

from functools import partial
from typing import override

from rapid.overlay.agreed_values import Value
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.random_worlds.one_faulty import draw_addresses

RATE = 10.0
"""The joins, leaves or updates in a second."""
WRITE_TIMEOUT = 1.0
REMOVAL_TIMEOUT = 1.5 * 5.3
"""A quiet cluster removes a silent member within 5.3 s."""
CHURN = "stream of updates", "stream of workers", "stream of voters"


class Churn(RandomWorld):
    """Members update themselves, or others join and soon leave, while one writes and one loses its power."""

    stream = "churn"

    @override
    def prepare(self) -> None:
        rng, world = self.rng, self.create_world()
        addresses = draw_addresses(rng, size := rng.randint(3, 8))
        voters = rng.choice((3, size))
        self._stable = [world.add(address, votes=at < voters) for at, address in enumerate(addresses)]
        self._victim = self._stable.pop(rng.randrange(size))
        self._stay = rng.choice((0.3, 3.0))
        self._flows = True

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        world.run(rng.uniform(6.0, 10.0))
        self.begin_fault(name := rng.choice(CHURN))
        self._flow(name)
        for revision in range(1, 3):
            world.run(rng.uniform(1.0, 2.0))
            self._expect_write(Value("tick", revision, b"", revision))
        world.crash(self._victim, silent=True)
        if not world.run_until(lambda: self.have_removed(self._stable, [self._victim]), REMOVAL_TIMEOUT):
            world.violated("starvation", f"a {name} keeps the silent {self._victim} in the view")
        self._flows = False
        world.restart(self._victim)
        self.settle()

    def _flow(self, name: str) -> None:
        rng, world = self.rng, self.world
        if not self._flows:
            return
        if name == CHURN[0]:
            member = rng.choice(self._stable)
            metadata = world.processes_of(member)[-1].node.member.metadata
            world.update(member, metadata={**metadata, "at": str(world.now)})
        else:
            passer = world.add(f"passer{len(world.hosts)}:7400", seeds=self._stable, votes=name == CHURN[2])
            world.start(passer)
            world.after(self._stay * rng.uniform(0.5, 1.5), partial(world.leave, passer))
        world.after(rng.expovariate(RATE if name == CHURN[0] else RATE / 2), partial(self._flow, name))

    def _expect_write(self, write: Value) -> None:
        world = self.world
        process = world.processes_of(self.rng.choice(self._stable))[-1]

        def read() -> Value | None:
            return None if process.membership is None else process.membership.values.get(write.name)

        world.call(process, lambda node, now: node.write(write, read(), now))
        if not world.run_until(lambda: read() == write, WRITE_TIMEOUT):
            world.violated("starvation", f"the write of {process} has waited for {WRITE_TIMEOUT} s")
        process.node.withdraw_write(write)
