"""One planned change at a time: how soon all members have agreed on it, where messages take 0.3 ms."""

from collections.abc import Callable
from itertools import permutations, product
from statistics import median

import pytest

from rapid.detection.cut_detector import CutDetector
from rapid.protocol.epoch.alert_batch import SERIES
from rapid.settings import Settings
from rapid.simulation import World
from tests.simulation.scenarios import stable_cluster, version
from tests.support.markers import SLOW
from tests.virtual.availability.membership import form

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
@pytest.mark.parametrize("size", [5, 21, 30, pytest.param(100, marks=SLOW)])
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


@pytest.mark.parametrize("size", [3, 5])
def test_a_lone_kill_waits_for_little_more_than_the_retries(size: int) -> None:
    def time_kill(seed):
        world, members = form(size, seed)
        return changed(world, lambda world: world.crash(members[-1]))

    assert median(map(time_kill, range(5))) < 0.35


def count_views_of_two_kills(size, apart, seed=0):
    """Kill the two members that share the fewest observers, so that the rings hide one from the other."""
    world, members = form(size, seed)
    observers, before = world.newest.observers, version(world)
    first, second = min(
        permutations(members, 2),
        key=lambda pair: sum(one in (pair[1], *observers(pair[1])) for one in observers(pair[0])),
    )
    world.crash(first)
    world.run(apart)
    world.crash(second)
    world.expect_agreement(10.0)
    return version(world) - before


@pytest.mark.first_case
@pytest.mark.parametrize(
    ("size", "apart", "missed"),
    [(5, 0.0, 0), (5, 0.05, 0), pytest.param(7, 0.0, 0, marks=SLOW), pytest.param(7, 0.05, 5, marks=SLOW)],
)
def test_two_kills_share_a_view_as_often_as_with_0_5(size: int, apart: float, missed: int) -> None:
    assert sum(count_views_of_two_kills(size, apart, seed) > 1 for seed in range(25)) <= missed


def test_a_kill_hurries_only_if_the_reports_that_remove_it_would_show_any_second_one() -> None:
    hurried = 0
    for size, seed in product((5, 7, 10), range(3)):
        view = form(size, seed)[0].newest
        for subject in filter(CutDetector(view, LAN.h, LAN.l).reveals_others, view.endpoints):
            hurried += 1
            observers = view.observers(subject)
            # at the default watermarks, the report of one ring may be missing
            for late in (None, *(one for one in observers if observers.count(one) == 1)):
                reporters = set(observers) - {late}
                for other in set(view.endpoints) - reporters - {subject}:
                    assert sum(one in reporters for one in view.observers(other)) >= LAN.l
    assert 0 < hurried < 3 * (5 + 7 + 10)


def test_only_the_first_changes_in_a_row_of_one_member_are_quick() -> None:
    world = stable_cluster(5, 1)
    world.run(1.0)
    seconds = [
        changed(world, lambda world, turn=turn: world.update(["m3:7400"], metadata={"turn": str(turn)}))
        for turn in range(SERIES + 2)
    ]
    assert max(seconds[:-1]) < LAN.batch_idle_window <= seconds[-1]


def test_the_change_of_another_member_waits_for_a_wave() -> None:
    world = stable_cluster(5, 1)
    world.run(1.0)
    changed(world, update)
    assert changed(world, join) >= LAN.batch_idle_window
