"""Slow zones and outages among few members, where an observer has few subjects to compare."""

from itertools import permutations
from random import Random

import pytest

from rapid.detection.link_quality import WINDOW, LinkQuality
from rapid.protocol.epoch.proposer import Proposer
from rapid.simulation import ANY, Link, Uniform, World
from tests.support.markers import SLOW

OUTAGES = (7.1, 4.5, 8.0, 14.0, 3.5, 21.0)


def cluster(size, seed, voters=None):
    """Form a cluster at random addresses, since these decide who observes whom."""
    rng, world = Random(seed), World(seed, trace_limit=0)
    hosts = enumerate(rng.sample(range(1000), size))
    members = [world.add(f"m{host}:7400", votes=number < (voters or size)) for number, host in hosts]
    world.start()
    world.expect_agreement(60.0)
    world.run(rng.uniform(8.0, 10.0))
    return world, members


def each_seed(quick):
    return pytest.mark.parametrize("seeds", [quick, pytest.param(24, marks=pytest.mark.verify)])


@each_seed(8)
@pytest.mark.parametrize("size", [3, 5, pytest.param(7, marks=SLOW)])
def test_a_slow_minority_is_removed_even_if_it_is_most_of_an_observers_subjects(size, seeds):
    for seed in range(seeds):
        world, members = cluster(size, seed)
        fewest = min((sorted(set(world.newest.subjects(one))) for one in members), key=len)
        slow = fewest[: size // 2]
        healthy = set(members) - set(slow)
        world.link(slow, ANY, Link(latency=Uniform(0.8, 1.2)))
        assert world.run_until(lambda: set(world.newest.endpoints) == healthy, 45.0), seed  # noqa: B023 - called in this iteration


def interrupt(world, groups, seconds, *, tcp=True):
    for senders, receivers in permutations(groups, 2):
        world.link(senders, receivers, Link(loss=1.0, tcp=tcp))
    world.run(seconds)
    world.heal()


def is_anyone_evicted(seed, size, voters, parts, *, tcp=True):
    world, members = cluster(size, seed, voters)
    groups = [members[first::parts] for first in range(parts)]
    interrupt(world, groups, OUTAGES[seed % 6], tcp=tcp)
    world.run(WINDOW + 10.0)
    assert world.agreed()
    return bool(world.stats()["Evicted"])


@pytest.mark.first_case
@each_seed(6)
@pytest.mark.parametrize(
    ("size", "voters", "parts", "tcp"),
    [
        (3, 3, 3, False),
        (3, 3, 3, True),
        pytest.param(5, 5, 5, True, marks=SLOW),
        pytest.param(5, 3, 5, True, marks=SLOW),
    ],
)
def test_an_outage_that_leaves_no_majority_connected_removes_nobody(size, voters, parts, tcp, seeds):
    assert not [seed for seed in range(seeds) if is_anyone_evicted(seed, size, voters, parts, tcp=tcp)]


@each_seed(6)
def test_a_split_into_halves_evicts_nobody(seeds):
    for seed in range(seeds):
        world, members = cluster(4, seed)
        halves = members[0::2], members[1::2]
        interrupt(world, halves, OUTAGES[seed % 6])
        world.run(WINDOW + 10.0)
        assert (world.agreed(), world.newest.size) == (True, 4), seed
        assert world.stats()["Evicted"] == 0, seed


@pytest.mark.slow
@pytest.mark.parametrize(("owner", "rule"), [(LinkQuality, "may_be_stalled"), (Proposer, "_removes_stalled")])
def test_the_check_finds_members_that_act_on_the_alerts_of_an_outage(owner, rule, monkeypatch):
    monkeypatch.setattr(owner, rule, lambda *arguments: False)
    assert any(is_anyone_evicted(seed, 5, 3, 5) for seed in range(40))


@each_seed(2)
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize(("silent", "seconds"), [(False, 10.0), (True, 35.0)])
def test_a_member_that_dies_during_an_outage_is_removed_after_it(size, silent, seconds, seeds):
    for seed in range(seeds):
        world, members = cluster(size, seed)
        world.after(3.0, lambda: world.crash(members[-1], silent=silent))  # noqa: B023 - called in this iteration
        interrupt(world, members, 14.0, tcp=False)
        world.run(seconds)
        assert set(world.newest.endpoints) == set(members[:-1]), seed


@pytest.mark.parametrize("voters", [1, 3])
def test_a_voter_that_receives_nothing_removes_the_others_only_if_it_is_the_sole_voter(voters):
    """A sole voter cannot tell this from the failure of all others, which it has to survive."""
    world, members = cluster(5, 1, voters)
    world.link(ANY, members[0], Link(loss=1.0))
    world.run(20.0)
    assert set(world.newest.endpoints) == set(members[:1] if voters == 1 else members[1:])
    world.heal()
    assert world.run_until(lambda: world.agreed() and world.newest.size == 5, 60.0)


def test_a_kill_and_a_silent_failure_at_the_same_moment_take_at_most_two_views():
    world, members = cluster(10, 1)
    version = world.newest.version
    world.crash(members[-1])
    world.crash(members[-2], silent=True)
    assert world.run_until(lambda: set(world.newest.endpoints) == set(members[:-2]), 10.0)
    assert world.newest.version <= version + 2
