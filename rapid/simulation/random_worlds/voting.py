"""Random worlds in which a few members vote, and members are promoted, demoted and updated during faults."""

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple, override

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint, Member, NodeId
from rapid.protocol.messages import Message, UpdateRequest
from rapid.simulation.engine.process import Process
from rapid.simulation.random_worlds.checks import unsettled
from rapid.simulation.random_worlds.random_faults import RandomFaults


class UpdateGoal(NamedTuple):
    """An application's last requested update, and its time."""

    metadata: dict[str, str]
    votes: bool
    at: float = 0.0


class Voting(RandomFaults):
    """A cluster of 1 to 7 voters and a *fleet* of non-voters, with the faults of :class:`RandomFaults`.

    A cluster that keeps a majority of its voters must recover, however much of its fleet is gone. Each member
    then has the metadata and the vote that its application has asked for last.
    """

    stream = "voting"

    @override
    def populate(self) -> list[Endpoint]:
        rng, world = self.rng, self.world
        self.goals: dict[Process, UpdateGoal] = {}
        self.updates = 0
        self.requests: list[UpdateRequest] = []
        self.share = rng.choice((0.0, 0.5, 1.0))
        voters = rng.randint(1, 7)
        fleet = rng.choice((rng.randint(1, 6), rng.randint(5, 20), rng.randint(20, 40)))
        self.merging = rng.random() < 0.4
        seeds = [f"m{number}:7400" for number in range(min(voters, 3))] if self.merging else None
        members = world.add_members(voters, seeds=seeds, merge=self.merging)
        return members + world.add_members(fleet, seeds=seeds, votes=False, merge=self.merging)

    @override
    def course(self) -> None:
        super().course()
        self.settle_by(lambda: unsettled(self.world) or self.unfulfilled())

    @override
    def draw_faults(self) -> dict[str, Callable[[Any], None]]:
        rng = self.rng
        own = rng.sample(list(VOTING), rng.randint(1, len(VOTING)))
        return super().draw_faults() | {name: VOTING[name] for name in own}

    @override
    def returns(self) -> bool:
        return self.rng.random() < self.share

    @override
    def spare(self) -> list[Endpoint]:
        """Return running members in random order that can all fail while every view can still change.

        A view needs a majority of its voters to change. With a single voter, it also needs two running
        observers of each failed member.
        """
        live = self.world.live
        running = {
            (process.host.endpoint, process.node.node_id) for process in live if process not in self._leaving
        }
        views = dict.fromkeys(view for process in live if (view := process.configuration) is not None)
        spare: list[Endpoint] = []
        for one in self.rng.sample(sorted(running), len(running)):
            left = running - {one}
            if left and all(can_change(view, left) for view in views):
                running = left
                spare.append(one[0])
        return spare

    @override
    def strike_down(self, sender: Endpoint) -> None:
        if sender in self.spare():
            self.world.crash(sender, silent=self.rng.random() < 0.5)

    @override
    def join(self) -> None:
        rng, world = self.rng, self.world
        fresh = world.add_members(rng.randint(1, 8), votes=rng.random() < 0.3, merge=self.merging)
        self.members += fresh
        world.start(fresh, over=rng.random())

    # -- updates

    def goal_of(self, process: Process) -> UpdateGoal:
        host = process.host
        return self.goals.get(process) or UpdateGoal(
            dict(host.metadata or {}), host.options.get("votes", True)
        )

    def update(self, member: Endpoint, votes: bool | None = None) -> None:
        """Change the vote of a member, its metadata, or both."""
        rng, world = self.rng, self.world
        process = world.processes_of(member)[-1]
        node = process.node
        if not process.live or node.is_leaving or node.update_refusal(votes) is not None:
            return
        before = self.goal_of(process)
        self.updates += 1
        metadata = {"update": str(self.updates)} if votes is None or rng.random() < 0.3 else None
        self.goals[process] = UpdateGoal(
            before.metadata if metadata is None else metadata,
            before.votes if votes is None else votes,
            world.now,
        )
        world.update(member, metadata=metadata, votes=votes)

    def update_some(self, votes: bool | None = None, most: int = 3) -> None:
        """Have some running members change their metadata or voting status, once or repeatedly."""
        rng = self.rng
        chosen = [one for one in self.running(1.0) if votes is None or self.votes(one) is not votes]
        for member in rng.sample(chosen, min(len(chosen), rng.randint(1, most))):
            for _ in range(rng.choice((1, 1, 1, 2, 3))):
                self.world.after(rng.choice((0.0, 0.0, rng.random())), partial(self.update, member, votes))

    @override
    def _watch(self, sender: Endpoint, message: Message) -> None:
        super()._watch(sender, message)
        if isinstance(message, UpdateRequest):
            self.requests.append(message)

    def repeat_requests(self) -> None:
        """Deliver old requests for updates once more, to several members and at random times."""
        rng = self.rng
        for request in rng.sample(self.requests, min(len(self.requests), 10)):
            for member in self.running(0.5):
                self.world.after(rng.uniform(0.0, 5.0), partial(self._repeat, member, request))

    def _repeat(self, member: Endpoint, request: UpdateRequest) -> None:
        if self.is_alive(member):
            self.world.inject(member, request)

    def votes(self, member: Endpoint) -> bool:
        return self.goal_of(self.world.processes_of(member)[-1]).votes

    def lose_fleet(self) -> None:
        """Crash half of the members without a vote at once, or all of them."""
        rng = self.rng
        fleet = [one for one in self.running(1.0) if not self.votes(one)]
        gone = rng.sample(fleet, rng.choice(((len(fleet) + 1) // 2, len(fleet))))
        spare = dict.fromkeys(self.spare())
        self.world.crash([one for one in gone if one in spare], silent=rng.random() < 0.7)

    def unfulfilled(self) -> str | None:
        """Describe a member whose metadata or vote differ from its application's request, or return None."""
        for process in self.world.live:
            view = process.membership
            if view is None or not self.world.has_quorum(view):
                continue
            member, goal = view.member(process.host.endpoint), self.goal_of(process)
            if member is None or dict(member.metadata) != goal.metadata:
                return f"{process} asked for {goal.metadata} at {goal.at}, and v{view.version} has {member}"
            if member.votes is not goal.votes and not (member.votes and was_only_voter(process, member)):
                return f"{process} asked at {goal.at} for votes={goal.votes}, and v{view.version} has not"
        return None


def can_change(view: Configuration, running: set[tuple[Endpoint, NodeId]]) -> bool:
    """Return whether these processes are a quorum of the view and can remove all its other members."""
    here = {member.endpoint for member in view.members if (member.endpoint, member.node_id) in running}
    if 2 * view.count_voters(here) <= view.voter_count:
        return False
    if view.voter_count > 1:
        return True
    gone = (endpoint for endpoint in view.endpoints if endpoint not in here)
    return all(len(here & {*view.observers(one)}) > 1 for one in gone)


def was_only_voter(process: Process, member: Member) -> bool:
    """Return whether the cluster promoted this member because no other voter was left."""
    views = [seen.configuration for seen in process.views]
    return any(view.includes(member) and view.voters == (member.endpoint,) for view in views)


VOTING: dict[str, Callable[[Voting], None]] = {
    "promotion": lambda w: w.update_some(votes=True),
    "demotion": lambda w: w.update_some(votes=False),
    "update": lambda w: w.update_some(most=20),
    "repeated requests for updates": Voting.repeat_requests,
    "loss of the fleet": Voting.lose_fleet,
}
"""The faults specific to these worlds, by name."""
