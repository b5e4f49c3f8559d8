"""Random worlds in which a crowd joins at once, while processes fail inside the trees of sponsors."""

from collections.abc import Callable
from random import Random
from typing import override

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import Joiners, Message, Snapshot
from rapid.settings import Settings
from rapid.simulation.random_worlds.base import RECOVERY_TIMEOUT, RandomWorld
from rapid.simulation.world import ANY, World


class Crowds(RandomWorld):
    """A crowd joins through a few seeds, which are members already or start with it.

    In a third of the worlds, each process lists the whole crowd as further seeds, and may elect the founder.

    Some joiners fail just when they report the joiners that they sponsor, or pass the view on. Later, some
    members crash, perhaps while a second crowd joins. All remaining processes must end up in one cluster.
    """

    stream = "crowds"
    shrinks = 0.5
    shares = (0.0, 0.0, 0.2)

    @override
    def prepare(self) -> None:
        rng = self.rng
        world = self.create_world(rng.choice((Settings.lan(), Settings.local())))
        seeds = [f"m{number}:7400" for number in range(rng.choice((1, 1, 2, 3)))]
        votes = rng.random() < 0.5
        listing = Random(f"{self.seed}/long list")
        self.lists_all = listing.random() < 1 / 3
        self.expected = listing.choice((1, 3 if votes else len(seeds))) if self.lists_all else 1
        self.seeds = world.add_members(len(seeds), seeds=seeds, expected=self.expected)
        size = rng.randint(24, 40 if votes else 80)
        self.crowd = world.add_members(size, seeds=seeds, votes=votes, expected=self.expected if votes else 1)
        self.listed = [*self.seeds, *self.crowd] if self.lists_all else self.seeds
        world.set_seeds(ANY, self.listed)
        self.victims = rng.randint(0, 3)
        self.failed: list[Endpoint] = []
        self.moment = rng.choice((Joiners, Snapshot))

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        if self.lists_all:
            self.begin_fault(LONG_LIST)
        if (early := self.seeds[: rng.choice((0, 1, len(self.seeds)))]) and self.expected == 1:
            world.start(early)
            world.expect_agreement(RECOVERY_TIMEOUT)
        world.watch(self._on_message)
        world.start(over=rng.choice((0.0, 0.0, 0.05, 0.5)))
        world.run(rng.choice((2.0, 10.0)))
        self.victims = 0
        world.heal()
        self._expect_survivors()
        self.begin_fault(CRASH)
        crashed = rng.sample([one for one in self.crowd if one not in self.failed], rng.randint(1, 4))
        self.failed += crashed
        if rng.random() < 0.5:
            self.begin_fault(SECOND_CROWD)
            self.crowd += (second := world.add_members(rng.randint(34, 40), seeds=self.listed))
            world.start(second)
            world.run(rng.uniform(0.0, 0.5))
        world.crash(crashed, silent=rng.random() < 0.3)
        self._expect_survivors()

    def _on_message(self, sender: Endpoint, message: Message) -> None:
        serves = type(message) is self.moment and sender not in self.seeds and sender not in self.failed
        if self.victims and serves and self.rng.random() < 0.7:
            self.victims -= 1
            self.failed.append(sender)
            fault = self.rng.choice(list(SPONSOR_FAULTS))
            self.begin_fault(fault)
            if fault == CUT_OFF:  # at once, so that this very message is lost
                SPONSOR_FAULTS[fault](self.world, sender)
            else:
                self.world.after(0.0, lambda: SPONSOR_FAULTS[fault](self.world, sender))

    def _expect_survivors(self) -> None:
        world = self.world
        self.settle(one_cluster=True)
        for member in (*self.seeds, *self.crowd):
            if member not in self.failed and world.processes_of(member)[-1].membership is None:
                world.violated("crowd", f"{member} was left out: {world.summary()}")


LONG_LIST = "a crowd lists all its members as seeds"
SECOND_CROWD = "a second crowd joins"
CUT_OFF = "a sponsor is cut off"
CRASH = "members of a crowd crash"
SPONSOR_FAULTS: dict[str, Callable[[World, Endpoint], None]] = {
    CUT_OFF: World.isolate,
    "a sponsor crashes": World.crash,
    "a sponsor crashes silently": lambda world, member: world.crash(member, silent=True),
    "a sponsor pauses": lambda world, member: world.pause(member, 3.0),
    "a sponsor gives up": World.leave,
}
CROWDS = (*SPONSOR_FAULTS, CRASH, SECOND_CROWD, LONG_LIST)
