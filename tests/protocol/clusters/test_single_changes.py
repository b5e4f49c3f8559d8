"""One planned change at a time: how soon all members have agreed on it, where messages take 0.3 ms."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from rapid.settings import Settings
from rapid.simulation import World
from rapid.simulation.scenarios import stable_cluster
from tests.simulation.scenarios import version

LAN = Settings.lan()


def join(world: World) -> None:
    world.start(world.add_members(1))


def leave(world: World) -> None:
    world.leave(["m3:7400"])


def update(world: World) -> None:
    world.update(["m3:7400"], metadata={"role": "worker"})


def changed(world: World, change: Callable[[World], None]) -> float:
    """Seconds until all members have the view after a change."""
    began, before = world.now, version(world)
    change(world)
    assert world.run_until(lambda: version(world) > before and world.agreed(), 10.0), world.summary()
    assert version(world) == before + 1
    return world.now - began


@pytest.mark.parametrize("change", [join, leave, update])
@pytest.mark.parametrize("size", [5, 21, 30, 100])
def test_a_single_change_does_not_wait_for_a_gossip_interval(
    size: int, change: Callable[[World], None]
) -> None:
    assert changed(stable_cluster(size, 1), change) < LAN.join_idle_window + LAN.gossip_interval


def test_changes_that_follow_each_other_share_views() -> None:
    world = stable_cluster(30, 1)
    before = version(world)
    for _ in range(10):
        join(world)
        world.run(0.1)
    assert world.run_until(lambda: len(world.live) == 40 and world.agreed(), 10.0)
    assert version(world) - before <= 4
