"""Processes of two versions in one cluster: what is new is used once all members speak it."""

from __future__ import annotations

from random import Random

import pytest

from rapid.errors import StateError
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import PACKED_OFFERS, PROTOCOL_LEVEL, NodeId
from rapid.protocol.outputs import JoinFailed
from rapid.simulation import World


def view(world: World, address: str) -> Configuration:
    found = world.view_of(address)
    assert found is not None
    return found


def cluster(*levels: int) -> World:
    world = World(len(levels))
    for number, level in enumerate(levels):
        world.add(f"m{number}:7400", level=level)
    world.start()
    world.expect_agreement(20.0)
    world.run(5.0)
    return world


@pytest.mark.parametrize("level", [1, PROTOCOL_LEVEL])
def test_a_node_id_has_the_level_of_its_process(level: int) -> None:
    rng = Random(level)
    node_id = NodeId.draw(rng, level)
    assert node_id.level == level
    assert node_id.successor(rng).level == level
    assert node_id.successor(rng) != node_id


def test_the_level_of_a_view_is_the_least_of_its_members() -> None:
    assert view(cluster(2, 1, 2), "m0:7400").level == 1
    assert view(cluster(2, 2, 2), "m0:7400").level == 2


def test_an_update_waits_for_the_last_member_of_an_older_version() -> None:
    world = cluster(2, 1, 2)
    with pytest.raises(StateError, match="level 1"):
        world.update("m0:7400", metadata={"role": "new"})
    world.leave("m1:7400")
    world.run(5.0)
    world.update("m0:7400", metadata={"role": "new"})
    world.run(3.0)
    member = view(world, "m2:7400").member(world.hosts[0].endpoint)
    assert member is not None
    assert member.metadata == {"role": "new"}


def test_a_process_without_a_vote_does_not_join_members_of_an_older_version() -> None:
    world = cluster(2, 1, 2)
    joiner = world.add("late:1", votes=False)
    world.start([joiner])
    world.run(40.0)
    failed = [event for _, event in world.hosts[-1].processes[0].events if isinstance(event, JoinFailed)]
    assert len(failed) == 1
    assert "install a newer version" in failed[0].reason
    assert view(world, "m0:7400").size == 3


def test_an_older_version_does_not_join_a_cluster_with_members_that_do_not_vote() -> None:
    world = cluster(2, 2, 2)
    world.start([world.add("worker:1", votes=False)])
    world.expect_agreement(10.0)
    world.start([world.add("old:1", level=1)])
    world.run(40.0)
    failed = [event for _, event in world.hosts[-1].processes[0].events if isinstance(event, JoinFailed)]
    assert len(failed) == 1
    assert "install a newer version" in failed[0].reason
    assert view(world, "m0:7400").size == 4


@pytest.mark.parametrize("seed", range(10))
def test_an_older_version_and_a_process_without_a_vote_that_join_at_once_never_meet(seed: int) -> None:
    world = World(seed)
    world.add_members(3)
    world.start()
    world.expect_agreement(20.0)
    world.start([world.add("old:1", level=1), world.add("worker:1", votes=False)], over=0.1)
    for _ in range(400):
        world.run(0.1)
        mine = view(world, "m0:7400")
        assert mine.all_vote or mine.level >= 2
    assert view(world, "m0:7400").size == 4


def test_a_rolling_upgrade_needs_no_second_cluster() -> None:
    world = cluster(1, 1, 1, 1, 1)
    cluster_id = view(world, "m0:7400").cluster_id
    for number in range(5):
        old = f"m{number}:7400"
        world.leave(old)
        world.run(3.0)
        others = [f"m{other}:7400" for other in range(5) if other != number]
        world.start(
            [world.add(f"new{number}:1", seeds=others[number:] + others[:number] + ["new0:1"][:number])]
        )
        world.expect_agreement(20.0)
    mine = view(world, "new0:1")
    assert (mine.cluster_id, mine.size, mine.level) == (cluster_id, 5, PROTOCOL_LEVEL)
    world.update("new3:1", votes=False)
    world.run(3.0)
    assert view(world, "new0:1").voter_count == 4


PACKED = {PACKED_OFFERS: "x" * 20_000}


def test_packed_offers_wait_for_the_last_member_that_cannot_read_them() -> None:
    world = cluster(4, 3, 4)
    world.update("m0:7400", metadata=PACKED)
    world.run(5.0)
    assert not view(world, "m2:7400").has_packed_offers
    world.leave("m1:7400")
    world.run(10.0)
    assert view(world, "m2:7400").has_packed_offers


@pytest.mark.parametrize("head_start", [-0.1, -0.05, 0.0, 0.05, 3.0])
def test_no_view_has_packed_offers_and_a_member_that_cannot_read_them(head_start: float) -> None:
    world = cluster(4, 4, 4)
    world.after(0.1, lambda: world.update("m0:7400", metadata=PACKED))
    world.after(0.1 + head_start, lambda: world.start([world.add("old:1", level=3)]))
    world.run(40.0)
    last = view(world, "m1:7400")
    assert last.has_packed_offers is (last.level == 4)
    if head_start > 1:
        [failed] = [
            event for _, event in world.hosts[-1].processes[0].events if isinstance(event, JoinFailed)
        ]
        assert "very many" in failed.reason
