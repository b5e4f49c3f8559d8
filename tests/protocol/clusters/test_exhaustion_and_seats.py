"""A healthy process gets into the view and stays, although its observers lack sockets or links are slow."""

import pytest

from rapid.simulation import ANY, Link, Uniform, World


def begin(seed, size, **options):
    world = World(seed)
    members = world.add_members(size, **options)
    world.start()
    world.expect_agreement(30.0)
    world.run(10.0)
    return world, members


def join_beside_exhausted(seed, size):
    world, members = begin(seed, size)
    joiner = world.add("joiner:7400", seeds=members[:1])
    world.link(members[1:], joiner, Link(connects=False))
    world.start(joiner)
    assert world.run_until(lambda: joiner in world.newest, 30.0)
    return world, members, joiner


@pytest.mark.parametrize(("seed", "size"), [(1, 3), (2, 3), (0, 5)])
def test_observers_without_sockets_do_not_evict_a_joiner(seed, size):
    world, _, _ = join_beside_exhausted(seed, size)
    version = world.newest.version
    world.run(90.0)
    assert world.newest.version == version


@pytest.mark.parametrize("is_repaired", [False, True])
def test_that_joiner_is_still_removed_when_it_dies(is_repaired):
    world, members, joiner = join_beside_exhausted(1, 3)
    world.run(30.0)
    world.crash(joiner, silent=True)
    if is_repaired:
        world.link(members[1:], joiner, Link())
    assert world.run_until(lambda: joiner not in world.newest, 60.0)


@pytest.mark.parametrize(("size", "latency"), [(3, 0.55), (5, 0.55), (3, 0.8)])
def test_a_voter_with_a_seat_returns_on_a_slow_network_each_time(size, latency):
    world, members = begin(0, size, durable=True)
    world.link(ANY, ANY, Link(latency=Uniform(latency, latency + 0.05)))
    world.run(30.0)
    for _ in range(2):
        world.crash(members[-1])
        assert world.run_until(lambda: members[-1] not in world.newest, 60.0)
        world.start(members[-1])
        assert world.run_until(lambda: members[-1] in world.newest, 60.0)
        world.run(20.0)
