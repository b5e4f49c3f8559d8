"""Noise excuses only what it explains, and only while it lasts."""

from statistics import median

import pytest

from rapid.detection.link_quality import LinkQuality
from rapid.simulation import ANY, Link, Uniform
from tests.protocol.clusters.test_noisy_network import cluster
from tests.support.markers import slow_for


def spike(world):
    world.link(ANY, ANY, Link(latency=Uniform(0.2, 0.25)))
    world.run(2.5)
    world.heal()
    world.run(5.0)


def slight_loss(world):
    world.link(ANY, ANY, Link(loss=0.01))
    world.run(15.0)


SLOW, LOSSY = Link(latency=Uniform(1.0, 1.2)), Link(loss=0.8)
FAULTS = {
    # members, faulty ones, the fault, and the seconds and views in which 0.2.0 removes them
    "bad links": (10, 1, lambda world, bad, good: world.black_hole(bad, good[:4]), 8.6, 1),
    "dead zone": (15, 6, lambda world, bad, good: world.crash(bad, silent=True), 5.6, 1),
    "slow zone": (7, 3, lambda world, bad, good: world.link(bad, ANY, SLOW), 9.1, 1),
    "lossy rack": (12, 3, lambda world, bad, good: world.link(bad, ANY, LOSSY), 13.3, 1),
}


def is_removed_in_time(fault, before, seed=1):
    size, count, inject, seconds, views = FAULTS[fault]
    world, members = cluster(size, size, seed)
    before(world)
    version, bad, good = world.newest.version, members[-count:], members[:-count]
    inject(world, bad, good)
    is_removed = world.run_until(lambda: set(world.newest.endpoints) == set(good), 1.3 * seconds)
    return is_removed and world.newest.version <= version + views


@pytest.mark.parametrize("before", [spike, slight_loss])
@pytest.mark.parametrize("fault", slow_for(FAULTS, "lossy rack"))
def test_faulty_members_go_about_as_quickly_as_without_a_rule_against_noise(fault, before):
    # In one run of ten, a member of the lossy rack is lucky with its packets. Most of nine runs are that
    # lucky once in a thousand times.
    assert median(
        is_removed_in_time(fault, before, seed) for seed in range(9 if fault == "lossy rack" else 1)
    )


@pytest.mark.slow
def test_the_check_finds_noise_that_never_ends(monkeypatch):
    monkeypatch.setattr(LinkQuality, "measure_noise", lambda *arguments: 1.0)
    assert not is_removed_in_time("bad links", spike)


def seconds_to_remove_a_killed_process(voters, seed):
    world, members = cluster(10, voters, seed)
    world.link(ANY, ANY, Link(loss=0.3, tcp=True))
    world.run(20.0)
    world.crash(members[-1])
    began = world.now
    assert world.run_until(lambda: members[-1] not in world.newest, 10.0)
    return world.now - began


@pytest.mark.slow
@pytest.mark.parametrize("voters", [10, 3])
def test_a_killed_process_goes_within_seconds_in_heavy_loss(voters):
    assert median(seconds_to_remove_a_killed_process(voters, seed) for seed in range(7)) < 3


def test_objections_lapse_with_the_noise():
    world, members = cluster(10, 10)
    world.link(ANY, ANY, Link(loss=0.2))
    world.run(15.0)
    world.black_hole(members[-1], members[:4])
    world.run(40.0)
    assert members[-1] in world.newest
    assert world.stats()["unstable_subjects_dismissed"]
    world.link(ANY, ANY, Link())
    assert world.run_until(lambda: members[-1] not in world.newest, 21.0)
