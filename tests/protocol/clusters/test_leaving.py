"""Members that leave, alone and together."""

from functools import partial

import pytest

from rapid.overlay.member import Endpoint
from rapid.protocol.outputs import Left
from rapid.settings import Settings
from rapid.simulation import World
from tests.simulation.scenarios import stable_cluster, version
from tests.support.markers import SLOW

LAN = Settings.lan()


def leave(world: World, *numbers: int) -> None:
    world.leave([f"m{number}:7400" for number in numbers])


def until_gone(world: World, left: int, within: float) -> float:
    """Seconds until so many are left, and agree on that."""
    began = world.now
    assert world.run_until(lambda: len(world.live) == left and world.agreed(), within), world.summary()
    return world.now - began


def nobody(world: World) -> bool:
    return not world.live


def outcomes(world: World) -> list[Left]:
    """What the leavers were told."""
    processes = [life for host in world.hosts for life in host.processes]
    return [event for life in processes for _, event in life.events if isinstance(event, Left)]


def test_a_member_that_leaves_is_removed_within_a_second() -> None:
    world = stable_cluster(6, 1)
    leave(world, 3)
    assert until_gone(world, 5, 10.0) < 1.0
    assert outcomes(world) == [Left(agreed=True)]
    last = world.live[0].views[-1].cut
    assert last is not None
    (removal,) = last.removed
    assert removal.left


@pytest.mark.parametrize(
    ("size", "going"), [(20, 8), pytest.param(50, 24, marks=SLOW), (30, 25), pytest.param(40, 30, marks=SLOW)]
)
def test_members_that_leave_together_are_removed_in_few_views(size: int, going: int) -> None:
    """No member waits for a probe or a timeout, although nobody probes those that have left."""
    world = stable_cluster(size, 1)
    before = version(world)
    leave(world, *range(size - going, size))
    assert until_gone(world, size - going, 30.0) < LAN.probe_interval
    assert version(world) - before <= 2
    removed = [removal for seen in world.live[0].views if seen.cut for removal in seen.cut.removed]
    assert len(removed) == going
    assert all(removal.left for removal in removed)
    assert outcomes(world) == [Left(agreed=True)] * going


@pytest.mark.parametrize("size", [2, 3, 5, 12])
def test_all_members_but_one_can_leave_at_once(size: int) -> None:
    world = stable_cluster(size, 1)
    leave(world, *range(1, size))
    until_gone(world, 1, 10.0)
    (stays,) = world.live
    assert stays.configuration is not None
    assert stays.configuration.endpoints == (Endpoint("m0", 7400),)
    assert outcomes(world) == [Left(agreed=True)] * (size - 1)


def test_all_members_can_leave_at_once() -> None:
    for seed, size in ((1, 12), (3, 9), (14, 5), (31, 2)):
        world = stable_cluster(size, seed)
        leave(world, *range(size))
        assert world.run_until(partial(nobody, world), 3.0)
        assert outcomes(world) == [Left(agreed=True)] * size


@pytest.mark.slow
def test_members_that_leave_in_large_numbers_are_not_reported_as_failed() -> None:
    for seed, size, going in ((8, 9, 6), (9, 16, 12), (2, 29, 28)):
        world = stable_cluster(size, seed)
        before = version(world)
        leave(world, *range(size - going, size))
        until_gone(world, size - going, 10.0)
        assert version(world) - before == 1
        cut = world.live[0].views[-1].cut
        assert cut is not None
        assert all(removal.left for removal in cut.removed)


def test_a_member_that_is_cut_off_leaves_at_its_timeout() -> None:
    world = stable_cluster(5, 1)
    world.isolate("m3:7400")
    leave(world, 3)
    world.run(LAN.leave_timeout - 0.1)
    assert not outcomes(world)
    world.run(0.2)
    assert outcomes(world) == [Left(agreed=False)]
    world.expect_agreement(20.0)


def test_a_member_leaves_though_joins_change_the_view_meanwhile() -> None:
    """Its word to the observers is said again in each new view."""
    world = stable_cluster(8, 1)
    world.start(world.add_members(12), over=1.0)
    for number in range(1, 5):
        world.after(0.2 * number, partial(leave, world, number))
    until_gone(world, 16, 20.0)
    assert outcomes(world) == [Left(agreed=True)] * 4


def test_a_second_call_of_leave_has_no_effect() -> None:
    world = stable_cluster(5, 1)
    leave(world, 3)
    world.run(0.01)
    leave(world, 3)
    until_gone(world, 4, 10.0)
    world.run(5.0)
    assert outcomes(world) == [Left(agreed=True)]


def test_a_member_asks_again_when_its_departure_was_lost() -> None:
    world = stable_cluster(5, 1)
    others = [f"m{number}:7400" for number in (0, 1, 2, 4)]
    world.black_hole(["m3:7400"], others)
    leave(world, 3)
    world.run(0.01)
    world.heal()
    assert until_gone(world, 4, 10.0) < 2 * LAN.join_attempt_timeout


def test_the_coordinators_of_the_next_rounds_may_be_the_ones_that_leave() -> None:
    world = stable_cluster(5, 1)
    first = world.live[0].configuration
    assert first is not None
    world.leave(list(first.endpoints[:2]))
    assert until_gone(world, 3, 10.0) < 2.0


@pytest.mark.parametrize("after", [0.0, 0.02, 0.05, 0.1, 0.15, 0.2, 0.25, 0.3, 0.5, 0.8])
def test_a_joiner_can_leave_at_any_moment_without_being_reported_as_failed(after: float) -> None:
    """It may be let in by observers that it has asked: it waits for that, and leaves then."""
    world = stable_cluster(5, 1)
    joiner = world.add_members(1)
    world.start(joiner)
    world.run(after)
    world.leave(joiner)
    assert world.run_until(lambda: bool(outcomes(world)), LAN.leave_timeout)
    assert outcomes(world) == [Left(agreed=True)]
    # long enough to find out that it has failed, if it had
    world.run(15.0)
    world.expect_agreement(1.0)
    assert len(world.live) == 5
    cuts = [seen.cut for seen in world.live[0].views if seen.cut is not None]
    assert all(removal.left for cut in cuts for removal in cut.removed)


def test_a_joiner_that_leaves_while_cut_off_ends_after_three_join_attempts() -> None:
    world = stable_cluster(5, 1)
    (joiner,) = world.add_members(1)
    world.start([joiner])
    world.run(0.01)
    world.black_hole([f"m{number}:7400" for number in range(5)], [joiner])
    world.leave([joiner])
    assert not outcomes(world)
    assert world.run_until(lambda: bool(outcomes(world)), 3 * LAN.join_attempt_timeout)
