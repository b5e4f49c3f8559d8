"""An operator forces a new cluster from the survivors of one that has lost its quorum."""

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.messages import (
    Admitted,
    JoinReply,
    JoinStatus,
    Message,
    NewClusterForced,
    Probe,
    ProbeAck,
    Snapshot,
)
from rapid.protocol.node import Node
from rapid.protocol.outputs import Evicted, ForceNewClusterRejected, OtherClusterFound, QuorumLost
from rapid.protocol.recovery.succession import INTRODUCTIONS
from rapid.simulation import ANY, Link, Process, Uniform, World
from tests.protocol.fakes import named
from tests.protocol.harness import agree, at, view
from tests.protocol.scripted_network import ScriptedNetwork
from tests.simulation.scenarios import stable_cluster
from tests.support.markers import SLOW, slow_except
from tests.support.node_ids import id_of

SETTLED = 3.0
"""Seconds in which the members had time to answer and to follow."""


def without_quorum(size: int = 5, left: int = 2) -> World:
    """Only the first few are left, and know it."""
    world = stable_cluster(size, 1)
    world.crash([host.endpoint for host in world.hosts[left:]], silent=True)
    assert world.run_until(lambda: all(told(life, QuorumLost) for life in world.live), 60.0)
    return world


def told(life: Process, kind: type) -> list[object]:
    return [event for _, event in life.events if isinstance(event, kind)]


def view_of(life: Process) -> Configuration:
    assert life.configuration is not None
    return life.configuration


def force(stage: ScriptedNetwork, node: Node) -> None:
    node.force_new_cluster(stage.now)
    stage.settle(node)


def test_the_survivors_go_on_as_a_new_cluster() -> None:
    world = without_quorum()
    before = view_of(world.live[0])
    world.force_new_cluster("m0:7400")
    world.run(SETTLED)
    assert world.agreed()
    after = view_of(world.live[1])
    assert after.cluster_id != before.cluster_id
    assert after.version == before.version + 1, "a fencing token that is above all the old ones"
    assert set(after.members) < set(before.members)
    world.start(world.add_members(1, seeds=["m1:7400"]))
    world.expect_agreement(10.0)


def test_forcing_is_rejected_while_a_quorum_answers() -> None:
    world = stable_cluster(5, 1)
    world.crash(["m3:7400", "m4:7400"], silent=True)
    before = view_of(world.live[0])
    world.force_new_cluster("m0:7400")
    world.run(1.3)
    (refused,) = told(world.live[0], ForceNewClusterRejected)
    assert isinstance(refused, ForceNewClusterRejected)
    assert refused.reason.startswith(f"3 of the 5 voters of version {before.version} answer")
    assert view_of(world.live[0]) is before
    world.expect_agreement(20.0)
    assert view_of(world.live[0]).cluster_id == before.cluster_id


def test_forcing_is_rejected_when_a_view_change_was_agreed_meanwhile() -> None:
    world = stable_cluster(5, 1)
    world.partition([["m0:7400", "m1:7400"], ["m2:7400", "m3:7400", "m4:7400"]])
    assert world.run_until(lambda: view_of(world.processes_of("m4:7400")[0]).size == 3, 30.0)
    world.force_new_cluster("m0:7400")
    world.run(0.2)
    world.heal()
    world.run(1.0)
    life = world.processes_of("m0:7400")[0]
    assert told(life, ForceNewClusterRejected) or told(life, Evicted)
    world.expect_agreement(60.0)
    assert len({view_of(life).cluster_id for life in world.live}) == 1


def refounded(stage: ScriptedNetwork) -> list[Node]:
    """Three of seven members, of whom the first was told to force a new cluster."""
    nodes = stage.form(7)
    stage.run(2.0)
    for node in nodes[3:]:
        stage.blocked |= {(node.member.endpoint, other.member.endpoint) for other in nodes}
    stage.crash(*nodes[3:])
    stage.run(12.0)
    force(stage, nodes[0])
    return nodes[:3]


def test_a_survivor_that_missed_the_notice_learns_of_the_new_cluster_by_a_probe() -> None:
    stage = ScriptedNetwork()
    lost: list[Endpoint] = []

    def script(source: Endpoint, to: Endpoint, message: Message) -> Message | None:
        if isinstance(message, NewClusterForced) and to == at(2) and not lost:
            lost.append(source)
            return None
        return message

    stage.script = script
    nodes = refounded(stage)
    assert stage.until(lambda: bool(lost) and agree(nodes[:2], 3), SETTLED)
    assert view(nodes[2]).size == 7
    assert stage.until(lambda: agree(nodes, 3), 2 * stage.settings.probe_interval)


def word_about(old: Configuration, members: list[Member], version: int = 1) -> NewClusterForced:
    """What the first member says after an operator had it go on with these."""
    new = Configuration.of(ClusterId(b"n" * 16), old.version + version, members, old.k)
    return NewClusterForced(at(0), old.cluster_id, old.version, new)


def test_a_listed_member_follows_though_it_has_a_newer_view_of_the_old_cluster() -> None:
    """It is listed in the new cluster: if it stayed where it is, the others would count on a ghost."""
    stage = ScriptedNetwork()
    nodes = stage.form(4)
    old = view(nodes[0])
    nodes.append(stage.add(9, 0))
    assert stage.until(lambda: agree(nodes, 5))
    word = word_about(old, list(old.members))
    for node in nodes[:4]:
        node.receive(word, stage.now)
        stage.settle(node)
        assert view(node) is word.configuration
    assert stage.until(lambda: agree(nodes, 5)), "the fifth is told, and gets in"
    assert not stage.told(nodes[4], Evicted)
    assert view(nodes[0]).cluster_id == word.configuration.cluster_id


def test_a_member_that_is_not_listed_joins_the_new_cluster_under_a_new_id() -> None:
    stage = ScriptedNetwork()
    nodes = stage.form(4)
    old, before = view(nodes[0]), nodes[3].node_id
    word = word_about(old, [member for member in old.members if member.endpoint != at(3)])
    for node in nodes:
        node.receive(word, stage.now)
        stage.settle(node)
    assert (view(nodes[3]), nodes[3].node_id) == (old, before), "until it is let in"
    assert stage.until(lambda: agree(nodes, 4))
    assert view(nodes[3]).cluster_id == word.configuration.cluster_id
    assert nodes[3].node_id != before
    assert not stage.told(nodes[3], Evicted)


def test_a_member_that_is_not_listed_and_may_not_rejoin_ends() -> None:
    stage = ScriptedNetwork(rejoin=False)
    nodes = stage.form(4)
    old = view(nodes[0])
    word = word_about(old, [member for member in old.members if member.endpoint != at(3)])
    nodes[3].receive(word, stage.now)
    stage.settle(nodes[3])
    assert stage.events[at(3)][-1] == Evicted(str(word.configuration.cluster_id), old.version + 1)
    assert nodes[3].deadline() is None


def test_the_notice_of_a_new_cluster_carries_its_current_view() -> None:
    stage = ScriptedNetwork()
    nodes = stage.form(4)
    old = view(nodes[0])
    word = word_about(old, [member for member in old.members if member.endpoint != at(3)])
    stage.keep = lambda source, to, message: at(3) not in (source, to)
    for node in nodes[:3]:
        node.receive(word, stage.now)
        stage.settle(node)
    fifth = stage.add(9, 1)
    assert stage.until(lambda: agree([*nodes[:3], fifth], 4))
    told: list[NewClusterForced] = []

    def watch(source: Endpoint, to: Endpoint, message: Message) -> bool:
        told.extend([message] if isinstance(message, NewClusterForced) else [])
        return True

    stage.keep = watch
    assert stage.until(lambda: agree([*nodes, fifth], 5))
    assert min(word.configuration.version for word in told) == old.version + 2
    assert fifth.replaced(old.cluster_id), "who joins later knows of it, too"


@pytest.mark.parametrize("members", [[0, 1, 2, 77], [0, 1, -2]])
def test_a_new_cluster_with_processes_that_were_not_in_the_old_one_is_rejected(members: list[int]) -> None:
    """A stranger, or another process at the address of a member."""
    stage = ScriptedNetwork()
    nodes = stage.form(4)
    old = view(nodes[0])
    found = [old.member(at(abs(number))) or named(number) for number in members]
    found = [m if n >= 0 else Member(m.endpoint, id_of("x")) for m, n in zip(found, members, strict=True)]
    nodes[0].receive(word_about(old, found), stage.now)
    assert nodes[0].stats["rejected:new_cluster_with_strangers"] == 1
    assert view(nodes[0]) is old


def halves() -> tuple[World, list[Process], list[Process]]:
    """Two of five were told to go on without the other three, which only slept."""
    world = stable_cluster(5, 1)
    processes = world.live
    world.pause(["m2:7400", "m3:7400", "m4:7400"], 30.0)
    world.run(20.0)
    world.force_new_cluster("m0:7400")
    world.run(SETTLED)
    assert processes[0].configuration is processes[1].configuration
    assert view_of(processes[0]).size == 2
    return world, processes[:2], processes[2:]


def test_the_other_half_joins_the_new_cluster_after_a_partition() -> None:
    """Though it is a quorum of the old one, and has gone on in that by itself."""
    world, near, far = halves()
    founded, old = view_of(near[0]), view_of(far[0]).cluster_id
    before = {life: life.node_id for life in far}
    world.expect_agreement(60.0)
    assert view_of(far[0]).cluster_id == founded.cluster_id
    assert view_of(far[0]).size == 5
    assert not any(told(life, Evicted) for life in near + far)
    assert [view_of(life).member(life.host.endpoint) for life in far] == [life.node.member for life in far]
    assert all(life.node_id != node_id for life, node_id in before.items()), "each under a new id"
    assert all(life.node.replaced(old) for life in world.live)


@pytest.mark.parametrize("apart", [0.0, 0.05, 1.0])
def test_two_operators_that_force_get_one_cluster(apart: float) -> None:
    world = without_quorum()
    world.force_new_cluster("m0:7400")
    world.run(apart)
    world.force_new_cluster("m1:7400")
    world.run(2 * SETTLED)
    assert world.agreed()


def test_a_rejoining_member_keeps_its_id_when_a_seed_answers_for_the_old_cluster() -> None:
    """It may have been let into the new one already, and would be a ghost there under another id."""
    stage = ScriptedNetwork()
    nodes = stage.form(4)
    old, joiner = view(nodes[0]), nodes[3]
    word = word_about(old, [member for member in old.members if member.endpoint != at(0)])
    stage.crash(nodes[0])
    for node in nodes[1:]:
        node.receive(word, stage.now)
        stage.settle(node)
    stage.keep = lambda source, to, message: at(3) not in (source, to)
    assert stage.until(lambda: agree(nodes[1:3], 2), 30.0)
    stage.keep = lambda source, to, message: not isinstance(message, Snapshot | Admitted)
    assert stage.until(lambda: stage.told(joiner, Evicted) and at(3) in view(nodes[1]), 30.0)
    assert joiner._parts.state.attempt is not None
    attempt = joiner._parts.state.attempt._asking.attempt
    before = joiner.node_id
    welcome = JoinReply(
        at(0),
        JoinStatus.SAFE_TO_JOIN,
        old.cluster_id,
        old.version,
        old.subjects(at(3)),
        "",
        nodes[0].node_id,
        attempt,
    )
    joiner.receive(welcome, stage.now)
    assert joiner.node_id == before, "it became another process"
    assert joiner.stats["replies_of_replaced_clusters"] >= 1
    stage.keep = lambda source, to, message: True
    assert stage.until(lambda: agree(nodes[1:], 3), 30.0)


# -- a member that is behind, or evicted meanwhile


def test_an_operator_can_force_at_a_member_that_is_behind() -> None:
    """It missed the last view, which the other one left has seen: it catches up, and then they go on."""
    stage = ScriptedNetwork()
    nodes = stage.form(5)
    before = view(nodes[0])
    stage.keep = lambda source, to, message: to != at(0) or isinstance(message, Probe | ProbeAck)
    stage.crash(nodes[4])
    assert stage.until(lambda: agree(nodes[1:4], 4))
    stage.crash(*nodes[2:4])
    stage.keep = lambda source, to, message: True
    assert view(nodes[0]) is before
    force(stage, nodes[0])
    assert stage.until(lambda: agree(nodes[:2], 2), 10.0)
    assert view(nodes[0]).version == before.version + 2
    assert view(nodes[0]).cluster_id != before.cluster_id
    assert not stage.told(nodes[1], Evicted)


def test_forcing_is_rejected_when_the_member_is_evicted_meanwhile() -> None:
    stage = ScriptedNetwork()
    nodes = stage.form(3)
    stage.blocked = {(one.member.endpoint, at(0)) for one in nodes} | {
        (at(0), one.member.endpoint) for one in nodes
    }
    assert stage.until(lambda: agree(nodes[1:], 2), 30.0)
    force(stage, nodes[0])
    stage.blocked.clear()
    assert stage.until(lambda: stage.told(nodes[0], Evicted), 5.0)
    assert stage.told(nodes[0], ForceNewClusterRejected)
    assert stage.until(lambda: agree(nodes, 3), 30.0)


# -- worlds


def forced(size: int, seed: int, *, condition: Link | None = None, operators: int = 1) -> World:
    """The larger half is gone for good, and operators force a new cluster while the links are like that."""
    world = stable_cluster(size, seed)
    hosts = [host.endpoint for host in world.hosts]
    world.crash(hosts[size // 2 :], silent=True)
    world.run(20.0)
    if condition is not None:
        world.link(ANY, ANY, condition)
    for operator in hosts[:operators]:
        world.force_new_cluster(operator)
    return world


@pytest.mark.each_value
@pytest.mark.parametrize("loss", [0.1, 0.3])
@pytest.mark.parametrize("size", [4, 10, 20])
@pytest.mark.parametrize("seed", slow_except(range(3), 0))
def test_no_live_member_is_left_out_under_loss(size: int, loss: float, seed: int) -> None:
    world = forced(size, seed, condition=Link(loss=loss))
    world.run(SETTLED)
    assert view_of(world.live[0]).size == size // 2
    world.heal()
    world.expect_agreement(60.0)
    assert sum(life.node.stats["rejected:unrelated_new_cluster"] for life in world.live) == 0


@pytest.mark.each_value
@pytest.mark.parametrize("size", [4, 10])
@pytest.mark.parametrize("seed", range(3))
def test_no_live_member_is_left_out_with_high_latency(size: int, seed: int) -> None:
    world = forced(size, seed, condition=Link(latency=Uniform(0.39, 0.41)))
    world.run(SETTLED)
    assert view_of(world.live[0]).size == size // 2
    world.heal()
    world.expect_agreement(60.0)


@pytest.mark.each_value
@pytest.mark.parametrize("loss", [0.0, pytest.param(0.2, marks=SLOW)])
@pytest.mark.parametrize("seed", range(4))
def test_many_operators_that_force_at_once_get_one_cluster(seed: int, loss: float) -> None:
    world = forced(10, seed, condition=Link(loss=loss), operators=5)
    world.run(5.0)
    world.heal()
    world.expect_agreement(60.0)


@pytest.mark.each_value
@pytest.mark.parametrize("both", [False, pytest.param(True, marks=SLOW)])
@pytest.mark.parametrize("size", [2, 4, pytest.param(10, marks=SLOW), 20])
def test_two_halves_of_which_one_or_both_were_forced_become_one(size: int, both: bool) -> None:
    world = stable_cluster(size, 1)
    hosts = [host.endpoint for host in world.hosts]
    near, far = hosts[: size // 2], hosts[size // 2 :]
    world.partition([near, far])
    world.run(15.0)
    world.force_new_cluster(near[-1])
    if both:
        world.force_new_cluster(far[0])
    world.run(5.0)
    for side in (near, far)[: 1 + both]:
        late = world.add(f"late{side[0].host}:7400", seeds=side)
        world.start(late)
    world.run(5.0)
    world.heal()
    world.expect_agreement(90.0)
    assert world.live[0].node.replaced(world.processes_of(hosts[0])[0].views[0].configuration.cluster_id)


@pytest.mark.slow
def test_the_other_half_can_force_as_well_once_the_links_are_healed() -> None:
    """Those that answer it are in another cluster by then, and count for nothing."""
    world = stable_cluster(10, 1)
    hosts = [host.endpoint for host in world.hosts]
    world.partition([hosts[:5], hosts[5:]])
    world.run(15.0)
    world.force_new_cluster(hosts[0])
    world.run(5.0)
    world.heal()
    world.force_new_cluster(hosts[9])
    world.expect_agreement(90.0)


def test_a_cluster_that_was_forced_repeatedly_gets_all_members_back() -> None:
    world = stable_cluster(9, 1)
    hosts = [host.endpoint for host in world.hosts]
    first = view_of(world.live[0]).cluster_id
    for left in (4, 1):
        world.partition([hosts[:left], *[[host] for host in hosts[left:]]])
        world.run(15.0)
        world.force_new_cluster(hosts[0])
        world.run(5.0)
        assert view_of(world.processes_of(hosts[0])[0]).size == left
    world.heal()
    world.expect_agreement(90.0)
    assert world.processes_of(hosts[0])[0].node.replaced(first)


def test_a_member_that_returns_after_a_long_time_learns_of_the_new_cluster() -> None:
    world = stable_cluster(6, 1)
    hosts = [host.endpoint for host in world.hosts]
    world.pause(hosts[3:], 400.0)
    world.run(20.0)
    world.force_new_cluster(hosts[0])
    world.run(400.0)
    world.expect_agreement(60.0)
    assert view_of(world.live[0]).size == 6
    assert not any(told(life, Evicted) for life in world.live)


def test_a_process_of_another_cluster_at_the_address_of_a_former_member_is_not_disturbed() -> None:
    """It is probed without a word about this cluster, and nothing is told of its own."""
    stage = ScriptedNetwork()
    nodes = refounded(stage)
    assert stage.until(lambda: agree(nodes, 3), SETTLED)
    stage.blocked.clear()
    stranger = stage.add(4)
    stage.run(300.0)
    assert view(stranger).size == 1
    assert not [event for event in stage.events[at(4)] if isinstance(event, OtherClusterFound)]
    assert not any(
        isinstance(event, OtherClusterFound) for node in nodes for event in stage.events[node.member.endpoint]
    )
    told = stranger.stats["rejected:new_cluster_of_non_member"]
    assert 0 < told <= 3 * INTRODUCTIONS, "by each of the three"


@pytest.mark.parametrize("crashes", [pytest.param(True, marks=SLOW), False])
def test_a_member_recovers_when_no_listed_member_can_follow_into_its_forced_cluster(crashes: bool) -> None:
    """It answered before it was told, and then it has crashed, or the majority has evicted it."""
    stage = ScriptedNetwork()
    nodes = stage.form(5)
    near, far = nodes[:2], nodes[2:]
    for one in near:
        stage.blocked |= {(one.member.endpoint, other.member.endpoint) for other in far}
        stage.blocked |= {(other.member.endpoint, one.member.endpoint) for other in far}
    assert stage.until(lambda: agree(far, 3), 30.0)
    stage.keep = lambda source, to, message: not isinstance(message, NewClusterForced)
    force(stage, nodes[0])
    assert stage.until(lambda: view(nodes[0]).size == 2, SETTLED)
    if crashes:
        stage.crash(nodes.pop(1))
        stage.run(5.0)
    stage.blocked.clear()
    assert crashes or stage.until(lambda: stage.told(nodes[1], Evicted), 5.0)
    stage.keep = lambda source, to, message: True
    assert stage.until(lambda: agree(nodes, len(nodes)), 60.0)
    assert nodes[0].stats["new_clusters_forced_again"] == crashes, "otherwise it has returned to the majority"
    assert not stage.told(nodes[0], ForceNewClusterRejected)


def test_a_sole_member_recovers_when_it_has_admitted_a_straggler_that_has_given_up() -> None:
    stage = ScriptedNetwork()
    *dead, forcer, straggler = stage.form(4)
    for node in dead:
        stage.crash(node)
    stage.keep = lambda source, to, message: False
    force(stage, forcer)
    assert stage.until(lambda: view(forcer).size == 1, SETTLED)
    stage.keep = lambda source, to, message: not isinstance(message, Snapshot)
    assert stage.until(lambda: view(forcer).size == 2 and straggler.stats["merges_failed"], 90.0)
    stage.keep = lambda source, to, message: True
    assert stage.until(lambda: agree([forcer, straggler], 2), 90.0)
    assert forcer.stats["new_clusters_forced_again"] == 1
