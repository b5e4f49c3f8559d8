"""Other clusters behind the seeds are reported, and with ``merge`` they become one."""

import pytest

from rapid.overlay.member import Endpoint
from rapid.protocol.outputs import Evicted, OtherClusterFound
from rapid.protocol.recovery.rivals import SETTLING_TIME
from rapid.settings import Settings
from rapid.simulation import World

LAN = Settings.lan()
FIRST = ["m0:7400", "m1:7400", "m2:7400"]


def two_clusters(seed: int, *, merge: bool, more: int = 0, join: str = "m0:7400") -> World:
    """Two members found a cluster each; ``more`` others join one of them."""
    world = World(seed)
    world.add(FIRST[0], seeds=FIRST, merge=merge)
    world.add(FIRST[1], seeds=[FIRST[1], FIRST[0]], merge=merge)
    for number in range(more):
        world.add(f"n{number}:7400", seeds=[join, *FIRST], merge=merge)
    others = [f"n{number}:7400" for number in range(more)]
    world.partition([[first, *(others if first == join else ())] for first in FIRST[:2]])
    for host in world.hosts:
        world.start(host.endpoint)
        world.run(1.0)
    assert world.run_until(lambda: all(life.views for life in world.live), 2.0)
    founded = {life.views[0].configuration.cluster_id for life in world.live}
    assert len(founded) == 2
    return world


def met(world: World, address: str) -> list[OtherClusterFound]:
    return [
        event for _, event in world.processes_of(address)[0].events if isinstance(event, OtherClusterFound)
    ]


@pytest.mark.parametrize("seed", range(4))
def test_two_founders_become_one_cluster(seed: int) -> None:
    world = two_clusters(seed, merge=True)
    ids = {life.views[0].configuration.cluster_id for life in world.live}
    world.heal()
    assert world.expect_agreement(30.0) < 3 * LAN.seed_probe_interval
    assert {life.views[-1].configuration.cluster_id for life in world.live} == {min(ids)}, (
        "of equals the lower id"
    )
    (mover,) = [life for life in world.live if life.node.stats["merges"]]
    (event,) = met(world, str(mover.host.endpoint))
    assert event.merging
    assert mover.views[-1].cut is None
    assert not any(isinstance(event, Evicted) for life in world.live for _, event in life.events)


@pytest.mark.parametrize("join", FIRST[:2])
def test_the_smaller_cluster_joins_the_larger(join: str) -> None:
    world = two_clusters(1, merge=True, more=4, join=join)
    larger = world.processes_of(join)[0].views[0].configuration.cluster_id
    world.run(5.0)  # a recent cluster would yield whatever its size is
    world.heal()
    world.expect_agreement(60.0)
    assert {life.views[-1].configuration.cluster_id for life in world.live} == {larger}
    moved = [life for life in world.live if life.node.stats["merges"]]
    assert [life.host.endpoint for life in moved] == [Endpoint.parse(FIRST[join == FIRST[0]])]


@pytest.mark.slow
def test_without_merge_clusters_that_have_settled_report_each_other_once() -> None:
    world = World(1)
    near, far = [f"a{number}:7400" for number in range(2)], [f"b{number}:7400" for number in range(3)]
    for side, seeds in ((near, [near[0], far[0]]), (far, [far[0], near[0]])):
        for address in side:
            world.add(address, seeds=seeds)
    world.partition([near, far])
    world.start()
    world.run(2 * SETTLING_TIME * LAN.seed_probe_interval)
    world.heal()
    world.run(20 * LAN.seed_probe_interval)
    for side, other in ((near, far), (far, near)):
        for address in side:
            (event,) = met(world, address)
            assert not event.merging
            there = world.view_of(other[0])
            assert there is not None
            assert event.cluster_id == str(there.cluster_id)
    assert {process.views[-1].configuration.size for process in world.live} == {2, 3}


def test_a_new_process_stays_in_the_cluster_that_it_has_joined_beside_another_old_one() -> None:
    world = two_clusters(1, merge=False, more=2)
    world.add("p:7400", seeds=[FIRST[1]])
    world.add("late:7400", seeds=FIRST)
    world.start("p:7400")
    world.run(2 * SETTLING_TIME * LAN.seed_probe_interval)
    world.heal()
    world.start("late:7400")
    world.run(2 * SETTLING_TIME * LAN.seed_probe_interval)
    [late] = world.processes_of("late:7400")
    assert late.node.stats["merges"] == 0
    assert {process.views[-1].configuration.size for process in world.live} == {2, 4}


def test_without_merge_a_member_that_is_alone_moves_whenever_it_finds_the_others() -> None:
    world = two_clusters(1, merge=False, more=2)
    world.run(2 * SETTLING_TIME * LAN.seed_probe_interval)
    world.heal()
    assert world.expect_agreement(60.0) < LAN.seed_probe_interval
    assert met(world, FIRST[1])[-1].merging  # a non-seed's probe may have come first
