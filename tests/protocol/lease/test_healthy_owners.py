"""A healthy owner with a reachable quorum keeps its lease, whatever a minority does."""

import pytest

from rapid.protocol.epoch import agreement
from rapid.protocol.epoch.agreement import Agreement
from rapid.protocol.lease import renewal
from rapid.settings import Settings
from tests.protocol.lease.worlds import Owners, run_world

SHORT = Settings(lease=2)
"""A lease that does not outlast the usual timeouts of a view change."""


@pytest.mark.parametrize("settings", [Settings.local(), Settings(), Settings.wan()], ids=["1", "4", "10"])
def test_a_pause_of_half_a_lease_interrupts_nobody_whenever_it_begins(settings):
    owners = Owners(3, 3, settings=settings)
    for trial in range(18):
        owners.world.pause(owners.members[trial % 3], settings.lease / 2)
        owners.world.run(settings.lease * (1 + owners.world.rng.random() / 4))
    assert not owners.interrupted()


def are_interrupted_when_the_first_keepers_fail(size, voters):
    owners = Owners(size, voters)
    owners.world.crash(failed := owners.keepers[: (voters - 1) // 2], silent=True)
    owners.world.run(8.0)
    return owners.interrupted(besides=failed)


@pytest.mark.parametrize(("size", "voters"), [(5, 5), (9, 5), (13, 13)])
def test_the_first_keepers_may_all_fail_at_once(size, voters):
    assert not are_interrupted_when_the_first_keepers_fail(size, voters)


def test_the_check_finds_too_few_keepers(monkeypatch):
    monkeypatch.setattr(renewal, "MOST_KEEPERS", renewal.KEEPERS)
    assert are_interrupted_when_the_first_keepers_fail(13, 13)


def least_spare_in_a_change(change, size, voters, silent):
    owners = Owners(size, voters, settings=SHORT)
    world, version = owners.world, owners.world.newest.version
    world.crash(failed := owners.keepers[:silent], silent=True)
    other = owners.keepers[-1]
    if change == "update":
        world.update(other, metadata={"draining": "yes"})
    elif change == "kill":
        world.crash(other)
    else:
        world.call(world.processes_of(other)[-1], lambda node, now: node.use_lease(False, now))
        world.leave(other)
    world.run(3.0 if change == "update" else 9.0)
    assert world.newest.version > version
    return min(owners.spare(one) for one in owners.members if one not in (*failed, other))


@pytest.mark.parametrize(
    ("change", "size", "voters", "silent"),
    [
        ("update", 3, 3, 1),
        ("update", 8, 3, 1),
        ("update", 9, 9, 4),
        ("update", 24, 24, 1),
        ("update", 24, 24, 7),
        ("kill", 5, 5, 1),
        ("leave", 4, 4, 1),
    ],
)
def test_a_view_change_beside_silent_voters_interrupts_nobody(change, size, voters, silent):
    assert least_spare_in_a_change(change, size, voters, silent) > 0


def test_the_check_finds_a_fast_round_that_is_waited_out(monkeypatch):
    monkeypatch.setattr(Agreement, "_hurry_round", lambda *arguments: None)
    assert least_spare_in_a_change("update", 3, 3, 1) < 0.2


def longest_agreement_among_few_survivors(seed):
    """Return the seconds from the first vote until all have the view, just after 12 of 25 have failed."""
    owners = Owners(25, 25, seed, SHORT)
    world, version = owners.world, owners.world.newest.version
    world.crash(owners.keepers[13:], silent=True)
    world.update(owners.keepers[1], metadata={"draining": "yes"})
    while all(one.node.epoch.grants_leases for one in world.live):
        world.run(0.005)
    began = world.now
    assert world.run_until(lambda: all(one.node.configuration.version > version for one in world.live), 30.0)
    return world.now - began


def test_a_change_is_brief_although_the_overlay_has_lost_almost_half_of_its_voters():
    assert max(map(longest_agreement_among_few_survivors, range(3))) < 0.25


def test_the_check_finds_a_round_that_travels_only_by_gossip(monkeypatch):
    monkeypatch.setattr(Agreement, "_send_directly", lambda *arguments: None)
    assert max(map(longest_agreement_among_few_survivors, range(3))) > 0.25


def least_spare_after_a_coordinator_fails():
    owners = Owners(7, 7, settings=SHORT)
    world = owners.world
    world.crash(failed := owners.keepers[-2:], silent=True)
    world.update(owners.keepers[0], metadata={"draining": "yes"})
    while not (coordinators := [one for one in world.live if one.node.stats["classic_rounds"]]):
        world.run(0.0001)
    world.crash(coordinator := coordinators[0].node.member.endpoint, silent=True)
    world.run(2.5)
    return min(owners.spare(one) for one in owners.members if one not in (*failed, coordinator))


def test_a_coordinator_may_fail_in_the_middle_of_its_round():
    assert least_spare_after_a_coordinator_fails() > 0.4


def test_the_check_finds_a_classic_round_that_is_waited_out(monkeypatch):
    monkeypatch.setattr(agreement, "CLASSIC_HOLD_UP", 10.0)
    assert least_spare_after_a_coordinator_fails() < 0.4


@pytest.mark.parametrize("seed", range(3))
def test_an_owner_that_wakes_from_a_pause_finds_a_keeper_although_a_minority_has_failed_meanwhile(seed):
    owners = Owners(13, 13, seed)
    world, sleeper = owners.world, owners.keepers[-1]
    while owners.left(sleeper) > 2.3:  # its renewal is almost due
        world.run(0.005)
    world.pause(sleeper, 2.0)
    world.run(1.99)
    world.crash(failed := owners.keepers[:6], silent=True)
    world.run(4.0)
    assert not owners.interrupted(besides=failed)
    assert owners.spare(sleeper) > 0.1


@pytest.mark.parametrize("size", [4, 6])
def test_a_leave_just_after_a_silent_failure_is_agreed_before_that_is_detected(size):
    owners = Owners(size, size)
    world, (*_, dead, leaver) = owners.world, owners.members
    world.crash(dead, silent=True)
    world.call(world.processes_of(leaver)[-1], lambda node, now: node.use_lease(False, now))
    world.leave(leaver)
    assert world.run_until(lambda: leaver not in world.newest, 1.5)


@pytest.mark.parametrize("seed", range(5))
def test_random_worlds(seed):
    assert not run_world(seed)
