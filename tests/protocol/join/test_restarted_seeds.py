"""Seeds that restart return to the cluster that the others are in, and form no second one."""

from collections.abc import Callable

import pytest

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import JoinReply, JoinStatus
from rapid.simulation import World
from rapid.simulation.engine.process import Process
from tests.support.markers import SLOW


def end_in_order(world: World, members: list[str]) -> None:
    world.leave(members)


def crash(world: World, members: list[str]) -> None:
    world.crash(members)


def cluster(size: int, seeds: int, seed: int = 1) -> tuple[World, list[str]]:
    """The world, and the addresses of its members, of which the first are the seeds."""
    world = World(seed)
    members = [f"m{number}:7400" for number in range(size)]
    for member in members:
        world.add(member, seeds=members[:seeds])
    world.start()
    world.expect_agreement(30.0)
    return world, members


def size_of(world: World, member: str) -> int:
    view = world.view_of(member)
    return view.size if view is not None else 0


@pytest.mark.parametrize("pause", [0.5, 100.0], ids=["soon", "later"])
@pytest.mark.parametrize("end", [end_in_order, crash])
@pytest.mark.parametrize(
    ("size", "seeds"),
    [(3, 1), (5, 1), (5, 2), pytest.param(12, 3, marks=SLOW), pytest.param(30, 1, marks=SLOW)],
)
def test_all_seeds_restart_at_once(
    size: int, seeds: int, end: Callable[[World, list[str]], None], pause: float
) -> None:
    world, members = cluster(size, seeds)
    old = world.view_of(members[-1])
    end(world, members[:seeds])
    assert world.run_until(lambda: size_of(world, members[-1]) == size - seeds, 30.0)
    world.run(pause)
    world.start(members[:seeds])
    world.run(1.0)
    world.expect_agreement(30.0)
    new = world.view_of(members[0])
    assert old is not None
    assert new is not None
    assert (new.cluster_id, new.size) == (old.cluster_id, size)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("forced", [True, False])
def test_a_seed_that_restarts_with_more_members_than_are_left_returns_with_them(
    forced: bool, seed: int
) -> None:
    world, members = cluster(7, 1, seed)
    gone, left = members[:5], members[5:]
    for some in (gone,) if forced else (gone[:3], gone[3:4], gone[4:]):
        world.crash(some)
        world.run(30.0)
    if forced:
        world.force_new_cluster(left[0])
        world.run(10.0)
    old = world.view_of(left[0])
    world.start(gone)
    world.run(0.1)
    assert size_of(world, gone[0]) > 2, "they find each other first"
    world.expect_agreement(30.0)
    new = world.view_of(members[0])
    assert old is not None
    assert new is not None
    assert (new.cluster_id, new.size) == (old.cluster_id, 7)


@pytest.mark.parametrize("seed", range(1, 5))
def test_one_seed_restarts_while_the_other_is_evicted(seed: int) -> None:
    world, members = cluster(5, 2, seed)
    world.isolate(members[1])
    assert world.run_until(lambda: size_of(world, members[2]) == 4, 30.0)
    world.leave(members[0])
    world.run(0.5)
    world.start(members[0])
    world.run(3.0)
    world.heal()
    world.run(1.0)
    world.expect_agreement(30.0)
    assert size_of(world, members[0]) == 5


def test_an_evicted_process_names_members_of_its_cluster_to_a_joiner() -> None:
    world, members = cluster(5, 2)
    sent: list[JoinReply] = []
    world.watch(lambda _, message: sent.append(message) if isinstance(message, JoinReply) else None)
    world.isolate(members[1])
    assert world.run_until(lambda: size_of(world, members[2]) == 4, 30.0)
    world.heal()
    evicted = world.processes_of(members[1])[-1]
    assert world.run_until(lambda: evicted.evicted, 10.0)
    late = world.add("late:7400", seeds=[members[1]])
    world.start(late)
    assert world.run_until(lambda: bool(joined(world, late)), 0.2), "it need not wait for its seed"
    [reply] = [reply for reply in sent if reply.sender == evicted.host.endpoint]
    assert reply.status is JoinStatus.NOT_A_MEMBER
    assert set(reply.observers) == {Endpoint.parse(member) for member in members if member != members[1]}


def joined(world: World, member: Endpoint) -> list[Process]:
    return [process for process in world.processes_of(member) if process.views]


def test_an_evicted_process_returns_to_its_cluster_when_its_seed_has_formed_another() -> None:
    world, members = cluster(5, 1)
    world.isolate(members[1])
    assert world.run_until(lambda: size_of(world, members[2]) == 4, 30.0)
    old = world.view_of(members[2])
    world.crash(members[0])
    world.run(20.0)
    # the restarted seed reaches only the evicted process
    world.partition([members[2:], members[:1]], bridges=[members[1]])
    world.start(members[0])
    assert world.run_until(lambda: size_of(world, members[0]) == 1, 5.0)
    assert world.run_until(lambda: size_of(world, members[2]) == 4, 30.0)
    back = world.view_of(members[1])
    assert old is not None
    assert back is not None
    assert back.cluster_id == old.cluster_id
