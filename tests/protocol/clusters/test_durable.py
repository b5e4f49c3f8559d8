"""A member that stores its state goes on as the same member after its process has ended."""

from random import Random

import pytest

from rapid.consensus.statements import FAST, Rank
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import Endpoint
from rapid.protocol.epoch.random_sync import SAMPLE
from rapid.protocol.outputs import QuorumLost, QuorumRestored, Save
from rapid.settings import Settings
from rapid.simulation import World
from rapid.views.status import MemberState
from rapid.views.view import Change, View, ViewChange, ViewGap
from tests.protocol.builders import new_node

SETTINGS = Settings(k=3, h=3, l=1)
ME = Endpoint("a", 1)


def view(world: World, address: str = "m0:7400") -> Configuration:
    found = world.view_of(address)
    assert found is not None
    return found


def members(world: World) -> set[str]:
    return {str(member.node_id) for member in view(world).members}


@pytest.mark.each_value
@pytest.mark.parametrize("count", [1, 2, 3, 10])
@pytest.mark.parametrize("silent", [False, True])
def test_all_are_killed_at_once_and_go_on_as_the_same_cluster(count: int, silent: bool) -> None:
    world = World(count)
    everyone = world.add_members(count, durable=True)
    world.start()
    world.run(10)
    before, ids = view(world), members(world)
    world.crash(everyone, silent=silent)
    world.run(3)
    world.start(everyone, over=3.0)
    world.run(10)
    assert world.agreed()
    after = view(world)
    assert (after.cluster_id, after.version) == (before.cluster_id, before.version)
    assert members(world) == ids
    world.leave("m0:7400")
    world.run(3)
    assert world.agreed()  # they can agree on changes


def test_a_member_that_restarts_quickly_is_not_removed() -> None:
    world = World(7)
    world.add_members(5, durable=True)
    world.start()
    world.run(10)
    version = view(world).version
    world.crash("m3:7400", silent=True)
    world.run(1)
    world.start("m3:7400")
    world.run(20)
    assert view(world, "m3:7400").version == version
    assert world.agreed()


def test_a_member_that_was_removed_meanwhile_joins_as_a_new_one() -> None:
    world = World(7)
    world.add_members(5, durable=True)
    world.start()
    world.run(10)
    before = members(world)
    world.crash("m3:7400")
    world.run(10)
    assert view(world).size == 4
    world.start("m3:7400")
    world.run(20)
    assert view(world).size == 5
    assert len(members(world) - before) == 1


class Leader:
    """When the application of a member would act as the leader, by the changes that it is notified of.

    It takes all changes of one moment at once, as a singleton does.
    """

    def __init__(self, world: World, address: str) -> None:
        self.state = MemberState.JOINING
        self.view: View | None = None
        self.acted: dict[float, bool] = {}
        self._world = world
        self._me = world.processes_of(address)[-1].host.endpoint
        world.follow(address, self._follow)

    def _follow(self, change: Change) -> None:
        self.state = self.state.after(change)
        if isinstance(change, ViewChange | ViewGap):
            self.view = change.view
        leader = self.view.leader() if self.view is not None else None
        leads = leader is not None and leader.endpoint == self._me
        self.acted[self._world.now] = leads and self.state is MemberState.HEALTHY


def leader_of(world: World) -> str:
    seen = view(world)
    leader = View(str(seen.cluster_id), seen.version, str(seen.digest), seen.members).leader()
    assert leader is not None
    return str(leader.endpoint)


def durable_cluster(count: int, seed: int = 7) -> World:
    world = World(seed)
    world.add_members(count, durable=True)
    world.start()
    world.run(10)
    return world


def quorum_lost(world: World, address: str) -> bool:
    return world.processes_of(address)[-1].quorum_lost


@pytest.mark.parametrize("seed", range(4))
def test_a_leader_that_was_removed_meanwhile_never_acts(seed: int) -> None:
    world = durable_cluster(5, seed)
    old = leader_of(world)
    world.crash(old)
    world.run(10)
    leader = Leader(world, old)
    world.start(old)
    world.run(1.0)
    world.expect_agreement(30.0)
    rejoined = world.processes_of(old)[-1].views[-1].at
    assert not any(acted for at, acted in leader.acted.items() if at < rejoined)
    assert leader.acted


def test_a_removed_leader_does_not_trust_a_newer_view_of_one_that_was_restarted_too() -> None:
    """All stop one after the other, and the first two are back before the others."""
    world = durable_cluster(7)
    old = leader_of(world)
    first, second, *others = [old, *(f"m{number}:7400" for number in range(7) if f"m{number}:7400" != old)]
    world.crash(first, silent=True)
    world.leave(others.pop())  # the second one sees this view, in which the first one still leads
    assert world.run_until(lambda: view(world, second).size == 6, 5.0)
    assert first in map(str, view(world, second).endpoints)
    world.crash(second, silent=True)
    world.run(20)
    assert view(world, others[0]).size == 4
    world.partition(
        [
            [first, second],
            [str(host.endpoint) for host in world.hosts if str(host.endpoint) not in (first, second)],
        ]
    )
    leader = Leader(world, first)
    world.start([first, second])
    world.run(5)
    assert view(world, first).version == view(world, second).version
    assert not any(leader.acted.values())
    assert quorum_lost(world, first)


@pytest.mark.parametrize("count", [3, 4, 5, 30])
def test_the_quorum_is_restored_soon_after_a_majority_is_back(count: int) -> None:
    world = durable_cluster(count)
    everyone = [str(host.endpoint) for host in world.hosts]
    majority = count // 2 + 1
    world.crash(everyone)
    world.run(3)
    world.start(everyone[: majority - 1])
    world.run(5)
    assert all(quorum_lost(world, address) for address in everyone[: majority - 1])
    # of many voters a sample answers, and a bare majority of them does not prove anything
    back = everyone if count > SAMPLE else everyone[:majority]
    world.start(back[majority - 1 :])
    assert world.run_until(lambda: not any(quorum_lost(world, address) for address in back), 1.0)


@pytest.mark.parametrize("count", [2, 5, 30])
def test_one_that_is_back_quickly_has_its_quorum_within_a_round_trip(count: int) -> None:
    world = durable_cluster(count)
    version = view(world).version
    world.crash("m1:7400", silent=True)
    world.run(0.5)
    world.start("m1:7400")
    assert quorum_lost(world, "m1:7400")
    assert world.run_until(lambda: not quorum_lost(world, "m1:7400"), 0.1)
    events = [event for _, event in world.processes_of("m1:7400")[-1].events]
    assert events == [QuorumLost(version), QuorumRestored(version)]


def test_a_cluster_of_one_needs_nobody() -> None:
    world = durable_cluster(1)
    world.crash("m0:7400")
    world.start("m0:7400")
    world.run(20)
    assert world.processes_of("m0:7400")[-1].events == []


def test_a_member_without_a_vote_awaits_the_voters_too() -> None:
    world = World(3)
    world.add_members(3, durable=True)
    fleet = world.add("fleet:7400", votes=False, durable=True)
    world.start()
    world.run(10)
    everyone = [str(host.endpoint) for host in world.hosts]
    world.crash(everyone)
    world.run(1)
    world.start([str(fleet), everyone[0]])
    world.run(5)
    assert quorum_lost(world, str(fleet))
    world.start(everyone[1])
    assert world.run_until(lambda: not quorum_lost(world, str(fleet)), 1.0)


def test_a_vote_is_stored_before_any_message_that_has_it() -> None:
    """Of each batch of outputs the state comes first, so that the runtime can stop before the rest."""
    node = new_node(ME, SETTINGS, Random(1), durable=True)
    node.start(0.0)
    outputs = node.drain()
    assert isinstance(outputs[0], Save)
    assert not any(isinstance(output, Save) for output in outputs[1:])
    assert outputs[0].state is not None
    assert outputs[0].state.member == node.member


def test_a_restored_voter_makes_no_vote_that_contradicts_its_last_one() -> None:
    world = World(3)
    world.add_members(4, durable=True)
    world.start()
    world.run(10)
    process = world.live[0]
    saved = process.host.disk
    assert saved is not None
    gone = saved.configuration.members
    first, second = (Cut.of([Removal(member.endpoint, member.node_id)]) for member in gone[1:3])
    voted = saved._replace(promised=FAST, voted=(FAST, first.digest), proposal=first)
    node = new_node(saved.member.endpoint, world.settings, Random(2), durable=True)
    node.restore(voted, 0.0)
    assert node.epoch is not None
    instance = node.epoch.agreement.instance
    node.epoch.agreement.propose(second, 0.0)
    assert instance.voted == (FAST, first.digest)
    assert second.digest not in instance.votes[FAST]


def test_a_restored_coordinator_never_begins_the_same_round_again() -> None:
    world = World(3)
    world.add_members(4, durable=True)
    world.start()
    world.run(10)
    saved = world.live[0].host.disk
    assert saved is not None
    mine = saved.configuration.voter_index(saved.member.endpoint)
    assert mine is not None
    begun = Rank(5, mine)
    node = new_node(saved.member.endpoint, world.settings, Random(2), durable=True)
    node.restore(saved._replace(promised=begun), 0.0)
    assert node.epoch is not None
    instance = node.epoch.agreement.instance
    instance.pending_messages.clear()
    instance.coordinate(begun.round)
    assert not instance.pending_messages
    assert instance.highest_round == begun.round


def test_a_member_that_has_left_stores_nothing() -> None:
    world = World(3)
    world.add_members(3, durable=True)
    world.start()
    world.run(10)
    host = world.live[1].host
    world.leave(host.endpoint)
    world.run(5)
    assert host.disk is None
