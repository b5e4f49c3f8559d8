"""Random worlds in which members that store their state lose their power, and start again."""

from collections.abc import Callable
from typing import override

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.outputs import Left, OtherClusterFound
from rapid.settings import Settings
from rapid.simulation.engine.process import Host
from rapid.simulation.links import Link
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.world import ANY

ROUNDS = 6
"""The most rounds of restarting processes, and perhaps forcing a cluster, before all must be back."""


class PowerLoss(RandomWorld):
    """Any number of members end at once in the middle of a change, and some lose their disks as well.

    A state is stored before the messages that follow from it are sent, and those of the last moments may be
    lost. As long as no disk was lost, all processes continue the one cluster. Otherwise a seed may found a
    second one, and an operator forces a new cluster where too few voters have kept their state. Two clusters
    may then stay apart unless they merge; both have to report each other.
    """

    stream = "power loss"

    @override
    def prepare(self) -> None:
        rng = self.rng
        world = self.create_world(rng.choice((Settings.lan(), Settings.local())))
        voters, fleet = rng.randint(1, 7), rng.choice((0, 0, rng.randint(1, 5)))
        seeds = [f"m{number}:7400" for number in range(rng.randint(1, min(3, voters)))]
        expected = rng.choice((1, 1, min(2, voters)))
        self.merging = expected == 1 and rng.random() < 0.6
        self.has_lost_state = False
        self.members = world.add_members(
            voters, seeds=seeds, expected=expected, merge=self.merging, durable=True
        )
        if fleet:
            self.members += world.add_members(
                fleet, seeds=seeds, merge=self.merging, votes=False, durable=rng.random() < 0.5
            )

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        for _ in range(rng.randint(1, 4)):
            world.run(rng.uniform(0.0, 5.0))
            before = world.view_of(self.running()[0])
            assert before is not None, "all agree on a view"
            changes = rng.sample(list(CHANGES), rng.randint(0, 2))
            for change in changes:
                if running := self.running():
                    self.begin_fault(change)
                    CHANGES[change](self, rng.choice(running))
            world.run(rng.choice((0.0, rng.uniform(0.0, 0.3), rng.uniform(0.0, 3.0), 10.0)))
            for _ in range(rng.choice((1, 1, 2, 3))):
                self.has_lost_state |= self.lose_power()
                world.run(rng.choice((0.0, 1.0, 10.0, 60.0)))
                world.heal()
                self.start_some(rng.choice((1.0, 1.0, 0.5)))
                world.run(rng.choice((0.0, rng.uniform(0.0, 5.0), 30.0)))
            self.start_all()
            after = {view.cluster_id for view in self.views()}
            if not self.has_lost_state and after != {before.cluster_id}:
                world.violated("power", f"cluster {before.cluster_id} has lost nothing, and did not go on")
            if len(after) > 1:
                self.settle_by(self.unreported_cluster)
                return
            self.has_lost_state = False

    def lose_power(self) -> bool:
        """Crash some or all members simultaneously, and return whether a voter is left without state.

        A voter that was leaving has no state either, and may have passed its vote to a member without a disk.
        """
        rng, world = self.rng, self.world
        if not (running := self.running()):
            return True
        gone = rng.sample(running, rng.choice((len(running), rng.randint(1, len(running)))))
        if rng.random() < 0.5:  # what they have just sent arrives nowhere
            world.link(gone, ANY, Link(loss=1.0))
            world.run(rng.uniform(0.0, 0.05))
        self.begin_fault(POWER_LOSS[0])
        world.crash([one for one in self.running() if one in gone], silent=rng.random() < 0.7)
        broken = rng.sample(gone, rng.randint(1, len(gone))) if rng.random() < 0.3 else []
        for member in broken:
            self.begin_fault(POWER_LOSS[1])
            world.processes_of(member)[-1].host.disk = None
        return any(
            host.disk is None or host.disk.configuration is None for host in world.hosts if self.votes(host)
        )

    def votes(self, host: Host) -> bool:
        """Return whether a member is configured to vote, or has a vote in its last view."""
        view = self.world.view_of(host.endpoint)
        return bool(host.options.get("votes", True)) or (view is not None and view.votes(host.endpoint))

    def start_all(self) -> None:
        """Restart stopped processes until all are in a view with a quorum, forcing a cluster if needed.

        This can take several rounds, because a process may still be leaving.
        """
        world = self.world
        for _ in range(ROUNDS):
            self.start_some(1.0)
            if not world.run_until(self.is_whole, 60.0) and self.has_lost_state:
                self.force()
            elif self.is_whole():
                self.settle(one_cluster=self.merging or not self.has_lost_state, quiet=20.0)
                if self.is_whole():
                    return
        world.violated("liveness", f"the processes do not all have a quorum again: {world.summary()}")

    def has_ended(self) -> bool:
        """Return whether the last voter has left for good, with no living member to take its vote."""
        world = self.world
        if any(host.disk and host.disk.configuration for host in world.hosts):
            return False
        voters = (world.processes_of(host.endpoint)[-1] for host in world.hosts if self.votes(host))
        return all(any(isinstance(event, Left) for _, event in voter.events) for voter in voters)

    def is_whole(self) -> bool:
        """Return whether every process runs, and is a member of a view with a quorum."""
        views = self.views()
        return len(views) == len(self.members) and all(map(self.world.has_quorum, dict.fromkeys(views)))

    def views(self) -> list[Configuration]:
        return [view for process in self.world.live if (view := process.membership) is not None]

    def force(self) -> None:
        """Force a new cluster at a process whose view has no quorum, preferring a current member."""
        world = self.world
        known = {process: view for process in world.live if (view := process.node.configuration) is not None}
        stuck = [process for process, view in known.items() if not world.has_quorum(view)]
        if stuck:
            self.begin_fault(POWER_LOSS[2])
            chosen = max(stuck, key=lambda process: (process.node.epoch is not None, known[process].version))
            world.force_new_cluster(chosen.host.endpoint)

    def start_some(self, share: float) -> None:
        """Start each process that does not run, with this probability."""
        rng, world = self.rng, self.world
        self.has_lost_state |= self.has_ended()
        pause = rng.choice((0.0, 0.0, 0.3, 3.0))
        for member in rng.sample(self.members, len(self.members)):
            if not self.is_alive(member) and rng.random() < share:
                world.start(member)
                world.run(pause)

    def unreported_cluster(self) -> str | None:
        """If there are several clusters, describe one that no application was notified of; else None."""
        live = self.world.live
        clusters = {str(process.membership.cluster_id) for process in live if process.membership is not None}
        events = (event for process in live for _, event in process.events)
        unreported = clusters - {event.cluster_id for event in events if isinstance(event, OtherClusterFound)}
        return f"nobody has reported cluster {min(unreported)}" if unreported and len(clusters) > 1 else None

    def running(self) -> list[Endpoint]:
        return [member for member in self.members if self.is_alive(member)]


CHANGES: dict[str, Callable[[PowerLoss, Endpoint], None]] = {
    "a member crashes before": lambda w, member: w.world.crash(member, silent=w.rng.random() < 0.5),
    "a member is updated before": lambda w, member: w.world.update(member, metadata={"at": str(w.world.now)}),
    "a member is cut off before": lambda w, member: w.world.isolate([member]),
    "a member leaves before": lambda w, member: w.world.leave(member),
}
"""The changes that may be in progress when the power is lost, by name."""
POWER_LOSS = ("power loss", "lost disk", "forced after lost disks")
"""The faults of these worlds."""
