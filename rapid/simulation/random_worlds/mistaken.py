"""Random worlds in which an operator forces a new cluster in a minority while the majority is healthy."""

from collections.abc import Callable
from typing import override

from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.outputs import Event, Evicted
from rapid.settings import Settings
from rapid.simulation.links import Link
from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.world import ANY


class Mistaken(RandomWorld):
    """A minority is cut off and forced into a new cluster, finds the majority again, and may then fail.

    No member of the majority may be evicted from its original cluster, even if every link loses messages. In
    the end the majority must be in a view with a quorum, in its own cluster or in the forced one. When all
    processes run and all links are healthy there must be one cluster.
    """

    stream = "mistaken"

    @override
    def prepare(self) -> None:
        rng = self.rng
        settings = rng.choice((Settings.lan(), Settings.lan(), Settings.local()))
        world = self.create_world(settings)
        minority = rng.choice((rng.randint(1, 3), rng.randint(1, 6)))
        more = rng.choice((1, 1, rng.randint(1, 4)))
        members = world.add_members(2 * minority + more, merge=rng.random() < 0.2)
        shuffled = rng.sample(members, len(members))
        self.minority, self.majority = shuffled[:minority], shuffled[minority:]
        world.set_seeds(ANY, rng.sample(members, rng.randint(1, 3)) if len(members) >= 3 else members[:1])
        self.fault = rng.choice(list(MISTAKEN))
        self.own: ClusterId | None = None
        world.subscribe(self._on_event)

    @override
    def course(self) -> None:
        rng, world = self.rng, self.world
        self.form()
        stable_cluster = world.view_of(self.majority[0])
        assert stable_cluster is not None, "all agree on a view"
        self.own = stable_cluster.cluster_id
        world.partition([self.minority, self.majority])
        # before or after the majority has removed the minority, which it has to be able to do in the end
        world.run(rng.choice((8.0, 15.0, 30.0, 60.0)))
        world.run_until(lambda: self.have_removed(self.majority, self.minority), 60.0)
        for operator in rng.sample(self.minority, rng.choice((1, 1, min(2, len(self.minority))))):
            world.force_new_cluster(operator)
        world.run(rng.uniform(3.0, 8.0))
        world.heal()
        if rng.random() < 0.3:
            world.link(ANY, ANY, Link(loss=rng.uniform(0.02, 0.1)))
        self.begin_fault(self.fault)
        world.run_until(lambda: any(self.knows_new_cluster(member) for member in self.majority), 60.0)
        if rng.random() < 0.4:  # strike when only some of them have moved
            world.run_until(lambda: any(self.went_over(member) for member in self.majority), 10.0)
        world.run(rng.choice((0.0, 0.05, 0.2, 0.5, rng.uniform(0.0, 4.0))))
        MISTAKEN[self.fault](self)
        if rng.random() < 0.5:
            world.run(rng.uniform(0.0, 30.0))
        if not world.run_until(lambda: self.problem() is None, 60.0) and self.no_quorum():
            world.force_new_cluster(rng.choice(self.majority))
        self.settle_by(self.problem)
        world.heal()
        self.settle(one_cluster=True, quiet=20.0)
        self.settle_by(self.problem)

    def knows_new_cluster(self, member: Endpoint) -> bool:
        return self.world.processes_of(member)[-1].node.joining_id is not None

    def went_over(self, member: Endpoint) -> bool:
        """Return whether this member has moved to the forced cluster."""
        view = self.world.view_of(member)
        return view is not None and view.cluster_id != self.own

    def problem(self) -> str | None:
        """Describe why the majority is not in one view with a quorum of running members; None when it is.

        Evicted members are not counted: they moved to the forced cluster, were cut off from it and removed,
        and can only rejoin once the links are healed.
        """
        processes = [self.world.processes_of(member)[-1] for member in self.majority]
        views = [process.membership for process in processes if not process.evicted]
        digests = {view.digest if view is not None else None for view in views}
        if len(digests) != 1 or (view := views[0]) is None:
            return f"the majority holds {len(digests)} views"
        return f"the majority is {len(views)} of {view.size}" if 2 * len(views) <= view.size else None

    def no_quorum(self) -> bool:
        """Return whether the majority is split between two clusters, and has a quorum in neither of them.

        This happens when the forced minority fails after only some members have moved there. Nobody can agree
        on a view then, and the operator has to force a cluster again.
        """
        views = [view for member in self.majority if (view := self.world.view_of(member)) is not None]
        return all(2 * views.count(view) <= view.size for view in views)

    def _on_event(self, endpoint: Endpoint, event: Event) -> None:
        if not isinstance(event, Evicted) or endpoint not in self.majority:
            return
        last = self.world.view_of(endpoint)
        if last is None or last.cluster_id == self.own:
            self.world.violated("mistake", f"{endpoint} is evicted, though it was in a healthy majority")

    def crash(self) -> None:
        self.world.crash(self.minority, silent=self.rng.random() < 0.7)

    def cut_off(self) -> None:
        self.world.heal()
        self.world.partition([self.minority, self.majority])


MISTAKEN: dict[str, Callable[[Mistaken], None]] = {
    "forced minority crashes": Mistaken.crash,
    "forced minority is cut off": Mistaken.cut_off,
    "forced minority stays": lambda w: None,
}
