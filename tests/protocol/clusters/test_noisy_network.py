"""A member is removed for being worse than the others, and not for a network that is bad everywhere."""

from collections import Counter

import pytest

from rapid.detection.credibility import Credibility
from rapid.detection.link_quality import LinkQuality
from rapid.protocol.epoch.epoch import Epoch
from rapid.simulation import ANY, Flap, Link, World
from tests.support.markers import SLOW, slow_except


def cluster(size, voters, seed=1):
    world = World(seed, trace_limit=0)
    members = [world.add(f"m{number}:7400", votes=number < voters) for number in range(size)]
    world.start()
    world.expect_agreement(60.0)
    world.run(8.0)
    return world, members


def is_anyone_removed(link, size=16, voters=16, seconds=60.0, seed=1):
    world, members = cluster(size, voters, seed)
    world.link(ANY, ANY, link)
    world.after(seconds, world.heal)
    return world.run_until(lambda: world.newest.size < len(members), seconds + 15.0)


@pytest.mark.slow
@pytest.mark.parametrize("voters", [16, 3])
@pytest.mark.parametrize("tcp", [True, False])
def test_a_minute_of_loss_on_all_links_removes_nobody(tcp, voters) -> None:
    assert not is_anyone_removed(Link(loss=0.3, tcp=tcp), voters=voters)


@pytest.mark.slow
def test_the_check_finds_observers_that_ignore_the_noise(monkeypatch) -> None:
    monkeypatch.setattr(LinkQuality, "_lasts", lambda *arguments: False)
    assert any(is_anyone_removed(Link(loss=0.3, tcp=True), seed=seed) for seed in range(1, 10))


@pytest.mark.parametrize("size", [pytest.param(10, marks=SLOW), pytest.param(60, marks=pytest.mark.verify)])
def test_ten_minutes_of_ten_per_cent_loss_remove_nobody(size) -> None:
    assert not is_anyone_removed(Link(loss=0.1), size=size, voters=size, seconds=600.0)


FAULTS = {
    "ingress": lambda world, member, tcp: world.link(ANY, member, Link(loss=0.8, tcp=tcp)),
    "egress": lambda world, member, tcp: world.link(member, ANY, Link(loss=0.8, tcp=tcp)),
    "flip-flop": lambda world, member, tcp: world.link(
        ANY, member, Link(loss=1.0, tcp=tcp, flap=Flap(20.0, 20.0, world.now))
    ),
    "crash": lambda world, member, tcp: world.crash(member, silent=True),
}


@pytest.mark.parametrize(("tcp", "voters"), [pytest.param(True, 16, marks=SLOW), (False, 3)])
@pytest.mark.parametrize("fault", slow_except(FAULTS, "crash"))
def test_a_faulty_member_is_removed_alone_while_all_links_lose_a_tenth(fault, tcp, voters) -> None:
    world, members = cluster(16, voters)
    world.link(ANY, ANY, Link(loss=0.1, tcp=tcp))
    world.run(15.0)
    FAULTS[fault](world, members[-1], tcp)
    assert world.run_until(lambda: members[-1] not in world.view_of(members[0]), 20.0)
    assert world.view_of(members[0]).size == 15


@pytest.mark.slow
def test_a_dead_member_is_removed_however_noisy_the_network_is() -> None:
    world, members = cluster(16, 16)
    world.link(ANY, ANY, Link(loss=0.3, tcp=True))
    world.run(15.0)
    world.crash(members[-1], silent=True)
    assert world.run_until(lambda: world.newest.size < 16, 40.0)
    assert set(world.newest.endpoints) == set(members[:-1])


@pytest.mark.parametrize("voters", [pytest.param(10, marks=SLOW), 3])
@pytest.mark.parametrize(
    ("outage", "gap"), [pytest.param(7.0, 40.0, marks=SLOW), (7.0, 0.0), pytest.param(30.0, 0.0, marks=SLOW)]
)
def test_outages_of_one_link_after_another_remove_nobody(outage, gap, voters) -> None:
    world, members = cluster(10, voters)
    for observer, _ in Counter(world.newest.observers(members[5])).most_common(3):
        world.black_hole(observer, members[5])
        world.run(outage)
        world.heal()
        world.run(gap)
    world.run(10.0)
    assert not world.stats()["Evicted"]
    assert world.stats()["reports_withdrawn"] >= 3


def unstable_in_noise():
    """Cut a member off from three of its observers for good, in a network that loses a fifth."""
    world, members = cluster(16, 16)
    world.link(ANY, ANY, Link(loss=0.2))
    world.run(15.0)
    world.black_hole(members[5], list(dict.fromkeys(world.newest.observers(members[5])))[:3])
    world.run(45.0)
    return world, members


@pytest.mark.slow
def test_an_unstable_member_that_most_observers_reach_stays_in_noise_and_blocks_nothing() -> None:
    world, members = unstable_in_noise()
    assert world.stats()["objections"]
    world.crash(members[-1])
    assert world.run_until(lambda: world.newest.size == 15, 2.9)
    assert members[5] in world.newest


@pytest.mark.slow
@pytest.mark.parametrize(("owner", "rule"), [(Epoch, "_objects"), (Credibility, "is_opposed")])
def test_the_check_finds_objections_that_are_not_made_or_ignored(owner, rule, monkeypatch) -> None:
    monkeypatch.setattr(owner, rule, lambda *arguments: False)
    world, _ = unstable_in_noise()
    assert world.stats()["Evicted"]
