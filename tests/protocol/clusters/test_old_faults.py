"""Faults that are over do not add up with later ones; what one of several observers says is not enough."""

import pytest

from rapid.overlay.member import Endpoint
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.epoch.sweep import Sweeper
from rapid.settings import Settings
from rapid.simulation import World
from rapid.simulation.random_worlds.one_faulty import OldFaults
from tests.support.markers import SLOW

SIZE = 20
LATER = 200.0
"""Virtual seconds after which the report of a fault that is over has been withdrawn at ``lan``."""


def stable_cluster(size: int, seed: int, settings: Settings | None = None) -> tuple[World, list[Endpoint]]:
    world = World(seed, settings or Settings.lan())
    members = world.add_members(size, seeds=["m0:7400", "m1:7400", "m2:7400"])
    world.start()
    world.expect_agreement(within=30.0)
    world.run(5.0)
    return world, members


def version(world: World, member: Endpoint) -> int:
    view = world.view_of(member)
    assert view is not None
    return view.version


def removals(world: World, witness: Endpoint) -> list[Endpoint]:
    """Whom the witness sees removed from now on."""
    gone: list[Endpoint] = []
    world.follow(
        witness, lambda change: gone.extend(r.endpoint for r in getattr(change, "removed", ()) if not r.left)
    )
    return gone


def lone_observers(world: World, member: Endpoint, subject: Endpoint, count: int) -> list[Endpoint]:
    """Observers of the subject that hold one ring each."""
    view = world.view_of(member)
    assert view is not None
    observers = view.observers(subject)
    found = [observer for observer in dict.fromkeys(observers) if observers.count(observer) == 1][:count]
    assert len(found) == count
    return found


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "both"), [pytest.param(1, True, marks=pytest.mark.verify), (2, False)])
def test_three_faults_hours_apart_remove_nobody(seed: int, both: bool) -> None:
    world, members = stable_cluster(SIZE, seed)
    subject, before = members[9], version(world, members[0])
    for observer in lone_observers(world, members[0], subject, 3):
        world.black_hole([observer], [subject], both=both)
        world.run(8.0)
        world.heal()
        world.run(LATER)
    assert version(world, members[0]) == before
    assert world.stats()["reports_withdrawn"] >= 3, "else none of the faults was reported"


@pytest.mark.slow
def test_three_faults_within_a_minute_add_up() -> None:
    """The counterpart: a member that loses one link after the other is removed."""
    world, members = stable_cluster(30, 1)
    subject, gone = members[9], removals(world, members[0])
    for observer in lone_observers(world, members[0], subject, 3):
        world.black_hole([observer], [subject])
        world.run(8.0)
    world.run(20.0)
    assert set(gone) == {subject}


@pytest.mark.slow
def test_the_check_finds_reports_that_are_never_withdrawn(monkeypatch: pytest.MonkeyPatch) -> None:
    """The planted bug: reports stand as long as their configuration."""
    monkeypatch.setattr(Epoch, "_review", lambda epoch, subject, now: None)
    world, members = stable_cluster(SIZE, 1)
    subject, before = members[9], version(world, members[0])
    for observer in lone_observers(world, members[0], subject, 3):
        world.black_hole([observer], [subject])
        world.run(8.0)
        world.heal()
        world.run(LATER)
    assert version(world, members[0]) > before


@pytest.mark.slow
def test_two_faults_hours_apart_remove_nobody_where_three_members_vote() -> None:
    """A voter that did not reach a member says so when it reaches it again."""
    assert OldFaults(120).run().problem is None


@pytest.mark.slow
def test_the_check_finds_voters_that_never_say_that_they_reach_a_member_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    real = Sweeper._report

    def report(sweeper: Sweeper, endpoint: Endpoint, now: float) -> None:
        if sweeper._sweep.revisions[endpoint] % 2 == 0:
            real(sweeper, endpoint, now)

    monkeypatch.setattr(Sweeper, "_report", report)
    problem = OldFaults(120).run().problem
    assert problem is not None
    assert "although it is healthy" in problem


def test_all_members_have_equal_gossip_after_a_withdrawal() -> None:
    world, members = stable_cluster(8, 3)
    world.black_hole([members[1]], [members[2]])
    world.run(10.0)
    world.heal()
    world.run(120.0)
    assert world.stats()["reports_withdrawn"] > 0
    digests = {life.node.epoch.gossip.digest for life in world.live if life.node.epoch is not None}
    assert len(digests) == 1


@pytest.mark.slow
def test_a_fault_that_comes_back_is_reported_again() -> None:
    world, members = stable_cluster(16, 2)
    subject = members[9]
    first, *_ = lone_observers(world, members[0], subject, 1)
    for _ in range(2):
        world.black_hole([first], [subject])
        world.run(10.0)
        world.heal()
        world.run(LATER)
    assert world.stats()["reports_withdrawn"] >= 2


@pytest.mark.each_value
@pytest.mark.parametrize(
    "size",
    [
        3,
        4,
        pytest.param(5, marks=SLOW),
        pytest.param(6, marks=SLOW),
        pytest.param(7, marks=SLOW),
        pytest.param(9, marks=SLOW),
        pytest.param(12, marks=SLOW),
        pytest.param(14, marks=SLOW),
    ],
)
@pytest.mark.parametrize("both", [True, False])
def test_a_member_with_two_bad_links_has_no_other_removed(size: int, both: bool) -> None:
    for seed in range(3):
        world = World(seed)
        members = world.add_members(size)
        world.start()
        world.expect_agreement(within=60.0)
        world.run(5.0)
        gone = [removals(world, witness) for witness in members]
        world.black_hole([members[0]], [members[1], members[-1]], both=both)
        world.run(60.0)
        assert {endpoint for seen in gone for endpoint in seen} <= {members[0]}
