"""Processes of a lower protocol level stay out of a cluster, and their state files still resume it."""

from contextlib import contextmanager
from random import Random

import pytest

from rapid.overlay import levels
from rapid.overlay.member import PROTOCOL_LEVEL, NodeId
from rapid.protocol.outputs import Evicted, Installed, JoinFailed
from rapid.simulation import World
from rapid.simulation.random_worlds.exclusive_work import NAMES, ExclusiveWork

ADVICE = "upgrade through 0.12.0"
each_old_level = pytest.mark.parametrize("level", [2, 3, 8])


@contextmanager
def as_an_old_release():
    """Let simulated processes of any level share a cluster."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(levels, "LOWEST_LEVEL", 1)
        yield


def form(size=3, **options):
    world = World(1)
    hosts = [f"m{number}:7400" for number in range(size)]
    for host in hosts:
        world.add(host, seeds=hosts, **options)
    work = ExclusiveWork(world, Random(1), share=1.0)
    with as_an_old_release():
        world.start()
        world.expect_agreement(20.0)
        world.run(5.0)
    return world, hosts, work


def upgrade(world, hosts):
    for host in world.hosts:
        if str(host.endpoint) in hosts:
            del host.options["level"]
    world.start(hosts)


def list_events(world, host, kind):
    return [event for _, event in world.processes_of(host)[-1].events if isinstance(event, kind)]


def expect_work(world, work, size):
    world.expect_agreement(60.0)
    assert world.run_until(lambda: len(work.workers()) == len(NAMES), 60.0)
    assert (world.newest.size, world.newest.level) == (size, PROTOCOL_LEVEL)


@pytest.mark.parametrize("level", [1, PROTOCOL_LEVEL])
def test_a_node_id_has_the_level_of_its_process(level):
    rng = Random(level)
    node_id = NodeId.draw(rng, level)
    assert node_id.level == level
    assert node_id.successor(rng).level == level
    assert node_id.successor(rng) != node_id


@pytest.mark.first_case
@pytest.mark.parametrize("level", [1, 8])
@pytest.mark.parametrize("others", [0, 40], ids=["alone", "in a crowd"])
def test_an_older_joiner_is_refused_with_advice(level, others):
    world, hosts, _ = form()
    crowd = [world.add(f"new{number}:1", votes=False) for number in range(others)]
    world.start([*crowd, old := world.add("old:1", level=level)])
    world.run(10.0)
    [failed] = list_events(world, old, JoinFailed)
    assert f"old:1 speaks level {level} of the protocol; {ADVICE}" in str(failed.reason)
    assert not any(old in event.configuration for event in list_events(world, hosts[0], Installed))
    assert world.newest.size == 3 + others


def test_a_join_through_an_older_seed_fails_with_the_same_advice():
    world, hosts, _ = form(level=8)
    version = world.newest.version
    world.start(new := world.add("new:1", seeds=hosts))
    world.run(5.0)
    [failed] = list_events(world, new, JoinFailed)
    assert f"speaks level 8 of the protocol; {ADVICE}" in str(failed.reason)
    assert world.newest.version == version


def test_a_member_gets_no_lease_beside_older_members_and_names_them():
    world, hosts, work = form(level=8, durable=True)
    world.start(new := world.add("new:1", seeds=hosts))
    world.expect_agreement(20.0)
    world.run(20.0)
    assert not work.workers()
    process = world.processes_of(new)[-1]
    obstacle = str(process.node.work_obstacle(process.clock(world.now)))
    assert all(part in obstacle for part in (*hosts, f"is below 9; {ADVICE}"))
    for host in hosts:
        world.crash(host)
        upgrade(world, [host])
        world.run(5.0)
    expect_work(world, work, 4)
    assert process.node.work_obstacle(process.clock(world.now)) is None


@each_old_level
@pytest.mark.parametrize("returning", [3, 2])
def test_old_state_files_resume_their_cluster(level, returning):
    world, hosts, work = form(level=level, durable=True)
    before = world.newest
    world.crash(hosts)
    upgrade(world, hosts[:returning])
    expect_work(world, work, returning)
    assert world.newest.cluster_id == before.cluster_id
    assert all(before.includes(member) for member in world.newest.members)
    upgrade(world, hosts[returning:])
    world.start(world.add("new:1", seeds=hosts))
    expect_work(world, work, 4)


def test_a_seat_is_taken_again_only_after_the_upgrade():
    world, hosts, work = form(level=8, durable=True)
    world.crash(hosts)
    upgrade(world, hosts[:2])
    expect_work(world, work, 2)
    [seat] = world.newest.seats
    world.start(hosts[2])
    world.run(30.0)
    assert (world.newest.seats, world.newest.level) == ((seat,), PROTOCOL_LEVEL)
    world.crash(hosts[2])
    upgrade(world, hosts[2:])
    expect_work(world, work, 3)
    assert world.newest.includes(seat)


@each_old_level
@pytest.mark.parametrize("stage", ["never joined", "was evicted"])
def test_a_state_file_outside_a_cluster_gets_a_new_node_id(level, stage):
    world, hosts, work = form()
    old = world.add("old:1", seeds=hosts, level=level, durable=True, votes=False)
    with as_an_old_release():
        if stage == "was evicted":
            world.start(old)
            world.expect_agreement(20.0)
            world.pause(old, 40.0)
            assert world.run_until(lambda: list_events(world, old, Evicted), 60.0)
        else:
            world.start(old)
        world.isolate(old)
        world.run(1.0)
        world.crash(old)
    world.heal()
    assert world.hosts[-1].disk.member.node_id.level == level
    upgrade(world, ["old:1"])
    expect_work(world, work, 4)
    assert world.newest.member(old).node_id.level == PROTOCOL_LEVEL
