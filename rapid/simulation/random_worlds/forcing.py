"""Random worlds in which an operator forces a new cluster, mostly while there are other faults."""

from collections.abc import Callable
from typing import override

from rapid.overlay.member import Endpoint
from rapid.protocol.outputs import ForceNewClusterRejected
from rapid.settings import Settings
from rapid.simulation.engine.process import Process
from rapid.simulation.links import BLACK_HOLE, Link, LongTail, Uniform
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.world import ANY


class Forcing(RandomWorld):
    """A cluster loses its quorum, and an operator forces a new cluster at one or two of its members.

    Meanwhile links may be lossy or slow, or some survivors may be cut off. Then all links are healed, and the
    crashed processes may restart. In the end every process must be in a cluster whose members agree, or must
    have ended and reported that. There must be a single cluster if clusters may merge, or if the others had
    crashed and only one member was forced.
    """

    stream = "forcing"

    @override
    def prepare(self) -> None:
        rng = self.rng
        settings = rng.choice((Settings.lan(), Settings.lan(), Settings.local()))
        world = self.create_world(settings, rejoin=rng.random() < 0.8)
        self.merging = rng.random() < 0.3
        size = rng.choice((rng.randint(2, 5), rng.randint(4, 10), rng.randint(4, 10)))
        seeds = [f"m{number}:7400" for number in range(min(size, rng.randint(1, 3)))]
        self.members = world.add_members(size, seeds=seeds, merge=self.merging)
        self.seeds = seeds
        self.fault = rng.choice(list(FORCING))
        self.forced: dict[Process, None] = {}
        """The processes at which a new cluster was forced."""

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        pinned = self.pin() if rng.random() < 0.25 else None
        world.run(rng.uniform(0.0, 5.0))
        self.lose_quorum()
        # the others may not be reported as failed yet, or may have been for a while
        world.run(rng.choice((2.0, 10.0, 25.0, 40.0)))
        self.begin_fault(self.fault)
        FORCING[self.fault](self)
        world.run(rng.choice((0.5, 3.0, rng.uniform(0.0, 20.0))))
        if rng.random() < 0.3:
            self.begin_fault("forced again")
            self.force(1)
            world.run(rng.uniform(0.0, 10.0))
        world.heal()
        if rng.random() < 0.5:
            world.run(rng.uniform(0.0, 20.0))
            self.begin_fault("crashed processes restart")
            # together, as after a power failure, or one after the other
            within = rng.choice((0.05, 2.0))
            for host in world.hosts:
                if host.process is None:
                    world.restart(host.endpoint, after=rng.uniform(0.0, within))
        # members that were only cut off may have continued too, and then remain a separate cluster
        one_cluster = self.merging or (self.crashed and len(self.forced) == 1)
        if pinned is not None and (self.help_pinned(pinned) or self.was_forced_at(pinned)):
            one_cluster = False
        self.settle(one_cluster=one_cluster, quiet=20.0)

    def pin(self) -> Endpoint:
        """Add a member with ``cluster_id`` set, which may join no other cluster."""
        self.begin_fault("pinned member")
        view = self.world.live[0].membership
        assert view is not None
        pinned = self.world.add("pinned:7400", seeds=self.seeds, cluster_id=view.cluster_id)
        self.members.append(pinned)
        self.world.start(pinned)
        self.world.expect_agreement(60.0)
        return pinned

    def was_rejected(self) -> bool:
        """Return whether a request to force a new cluster was rejected.

        That happens when restarted processes have already formed a cluster.
        """
        events = [event for process in self.forced for _, event in process.events]
        return any(isinstance(event, ForceNewClusterRejected) for event in events)

    def was_forced_at(self, pinned: Endpoint) -> bool:
        """Return whether a new cluster was forced at the pinned member, which then joins no other."""
        return any(process.host.endpoint == pinned for process in self.forced)

    def help_pinned(self, pinned: Endpoint) -> bool:
        """Force a new cluster at the pinned member if it is still without a quorum after a minute.

        Do so only if forcing was rejected elsewhere. Return whether a cluster was forced; two clusters then
        remain.
        """
        world = self.world

        def is_stuck() -> bool:
            process = world.processes_of(pinned)[-1]
            view = process.configuration
            return process.live and view is not None and not world.has_quorum(view)

        if world.run_until(lambda: not is_stuck(), 60.0) or not self.was_rejected():
            return False
        world.force_new_cluster(pinned)
        return True

    def lose_quorum(self) -> None:
        """Crash at least half of the members, or cut them off, together or one by one."""
        rng, world = self.rng, self.world
        members = rng.sample(self.members, len(self.members))
        gone = members[: rng.randint((len(members) + 1) // 2, len(members) - 1)]
        kept = members[len(gone) :]
        way = rng.choice(("crash", "crash", "halves", "isolation", "crash and partition"))
        self.crashed = way == "crash"
        if self.crashed:
            world.crash(gone, silent=rng.random() < 0.7)
        elif way == "isolation":
            world.isolate(gone)
        elif way == "halves" and len(members) % 2 == 0:
            half = len(members) // 2
            world.partition([members[:half], members[half:]])
        else:
            world.crash(gone[: len(gone) // 2], silent=True)
            world.partition([kept, gone])

    def running(self) -> list[Endpoint]:
        return [process.host.endpoint for process in self.world.live if process.membership is not None]

    def force(self, count: int) -> None:
        """Force a new cluster at up to ``count`` running members, at once or shortly after each other."""
        running = self.running()
        for number, member in enumerate(self.rng.sample(running, min(count, len(running)))):
            if number:
                self.world.run(self.rng.choice((0.0, 0.5, 2.0, 10.0)))
            process = self.world.processes_of(member)[-1]
            if process.live:
                self.forced[process] = None
                self.world.force_new_cluster(member)

    def under_loss(self) -> None:
        self.world.link(ANY, ANY, Link(loss=self.rng.uniform(0.05, 0.4)))
        self.force(1)

    def under_latency(self) -> None:
        low = self.rng.uniform(0.05, 0.5)
        self.world.link(ANY, ANY, Link(latency=self.rng.choice((Uniform(low, 2 * low), LongTail(low, 0.2)))))
        self.force(1)

    def cut_off_survivors(self) -> None:
        """Force a new cluster while some survivors are unreachable. They return with the old view."""
        running = self.rng.sample(self.running(), len(self.running()))
        at = self.rng.randint(0, len(running) - 1)
        for one in running[:at]:
            if self.rng.random() < 0.5:
                self.world.link(one, ANY, BLACK_HOLE)
            else:
                self.world.link(ANY, one, BLACK_HOLE)
        chosen = running[-1]
        self.forced[self.world.processes_of(chosen)[-1]] = None
        self.world.force_new_cluster(chosen)


FORCING: dict[str, Callable[[Forcing], None]] = {
    "one forced": lambda w: w.force(1),
    "two forced": lambda w: w.force(2),
    "forced under loss": Forcing.under_loss,
    "forced under latency": Forcing.under_latency,
    "forced while survivors are cut off": Forcing.cut_off_survivors,
}
FORCING_EXTRAS = ("forced again", "crashed processes restart", "pinned member")
