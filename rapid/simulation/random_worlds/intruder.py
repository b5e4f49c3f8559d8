"""Random worlds in which a process that is not a member sends forged replies to requests nobody made."""

from collections.abc import Callable
from typing import override

from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.messages import Admitted, Cuts, Decided, Message, NewClusterForced, Snapshot
from rapid.settings import Settings
from rapid.simulation.engine.process import Process
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.random_worlds.checks import Stability

INTRUDER_ADDRESS = Endpoint("stranger", 9)
HIGHEST = (1 << 63) - 1
"""The highest version that a message can hold."""


class Intruder(RandomWorld):
    """Processes join a healthy cluster while an intruder that knows its state sends forged replies.

    The intruder sends from its own address. The replies must have no effect: no member is removed, and only
    decided views are installed.
    """

    stream = "intruder"

    @override
    def prepare(self) -> None:
        rng = self.rng
        settings = rng.choice((Settings.lan(), Settings.local()))
        world = self.create_world(settings)
        world.add_members(rng.randint(2, 7))
        self.joiners = world.add_members(rng.randint(1, 3))
        Stability(world)

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        world.start([host.endpoint for host in world.hosts if host.endpoint not in self.joiners])
        world.expect_agreement(60.0)
        self.known = world.live[0].membership
        world.start(self.joiners, over=4.0)
        for _ in range(rng.randint(1, 12)):
            world.run(rng.choice((0.0, 0.05, rng.uniform(0.0, 2.0))))
            forge = self.begin_one_of(INTRUDER)
            process = rng.choice(world.live)
            world.inject(process.host.endpoint, forge(self, process))
        self.settle(one_cluster=True, quiet=20.0)

    def view(self, process: Process) -> Configuration:
        """Return the view of this process, or of the cluster that it is joining."""
        view = process.membership or self.known
        assert view is not None
        return view

    def cut(self, process: Process) -> Cut:
        """Return a cut that removes a random member."""
        gone = self.rng.choice(self.view(process).members)
        return Cut.of([Removal(gone.endpoint, gone.node_id)])

    def forged_view(self, process: Process, cluster_id: ClusterId, version: int) -> Configuration:
        """Return a view of this process and some of the members."""
        view = self.view(process)
        me = Member(process.host.endpoint, process.node.node_id)
        others = [member for member in view.members if member.endpoint != me.endpoint]
        kept = self.rng.sample(others, self.rng.randint(0, len(others)))
        return Configuration.of(cluster_id, version, [me, *kept], view.k)

    def version(self, process: Process) -> int:
        return self.rng.choice((self.view(process).version + 1, self.view(process).version + 7, HIGHEST))

    def new_cluster_forced(self, process: Process) -> Message:
        view = self.view(process)
        successor = self.forged_view(process, ClusterId(self.rng.randbytes(ClusterId.SIZE)), view.version + 1)
        return NewClusterForced(INTRUDER_ADDRESS, view.cluster_id, view.version, successor)

    def snapshot(self, process: Process) -> Message:
        own = ClusterId(self.rng.randbytes(ClusterId.SIZE))
        cluster_id = self.rng.choice((self.view(process).cluster_id, own))
        return Snapshot(INTRUDER_ADDRESS, self.forged_view(process, cluster_id, self.version(process)))

    def decided(self, process: Process) -> Message:
        view, cut = self.view(process), self.cut(process)
        return Decided(INTRUDER_ADDRESS, view.cluster_id, view.version, cut.digest, cut)

    def cuts(self, process: Process) -> Message:
        view = self.view(process)
        return Cuts(INTRUDER_ADDRESS, view.cluster_id, view.version, (self.cut(process),))

    def admitted(self, process: Process) -> Message:
        return Admitted(INTRUDER_ADDRESS, ClusterId(bytes(ClusterId.SIZE)), self.version(process))


INTRUDER: dict[str, Callable[[Intruder, Process], Message]] = {
    "forged NewClusterForced": Intruder.new_cluster_forced,
    "forged Snapshot": Intruder.snapshot,
    "forged Decided": Intruder.decided,
    "forged Cuts": Intruder.cuts,
    "forged Admitted": Intruder.admitted,
}
