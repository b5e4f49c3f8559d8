"""A keeper that fails is replaced in time, and one that is only slow causes no stampede."""

from collections import Counter

import pytest

from rapid.overlay.member import LEVEL_0_7
from rapid.protocol.lease import own_lease
from rapid.protocol.messages import LeaseQuery
from rapid.simulation import Link, Uniform
from rapid.simulation.world import ANY
from tests.protocol.lease import spikes
from tests.protocol.lease.worlds import Owners
from tests.support.markers import SLOW


def count_lease_messages(world):
    """Return a counter of the messages about leases, and one of the queries by keeper."""
    sent, keepers = Counter(), Counter()

    def count(sender, message):
        sent["all"] += type(message).__name__.startswith("Lease")
        keepers.update([sender] * isinstance(message, LeaseQuery))

    world.watch(count)
    return sent, keepers


def effect_of_a_delay(size, voters, delay):
    """Return the keepers during a delay of all messages, and by what factor the lease messages grow."""
    world = Owners(size, voters).world
    sent, keepers = count_lease_messages(world)
    world.run(4.0)
    usual = sent.pop("all")
    world.link(ANY, ANY, Link(latency=Uniform(0.9 * delay, 1.1 * delay)))
    world.run(4.0)
    return len(keepers), sent["all"] / usual


@pytest.mark.parametrize("delay", [0.03, 0.08, 0.2, 0.5, 1.2])
@pytest.mark.parametrize(("size", "voters"), [(12, 12), (30, 30), (30, 7)])
def test_a_delay_leads_to_at_most_two_keepers(size, voters, delay):
    keepers, factor = effect_of_a_delay(size, voters, delay)
    assert keepers <= 2
    assert factor < 3


def test_the_check_finds_members_that_all_ask_further_keepers(monkeypatch):
    monkeypatch.setattr(own_lease, "LEVEL_TAKEOVER", 99)
    keepers, factor = effect_of_a_delay(30, 30, 0.08)
    assert keepers > 5
    assert factor > 3


@pytest.mark.parametrize("first", [1, 2, 6, 10])
@pytest.mark.parametrize("size", [30, pytest.param(90, marks=SLOW)])
def test_a_third_may_fail_silently_with_the_first_keepers(size, first):
    owners = Owners(size, size)
    failed = owners.keepers[:first] + owners.keepers[::-1][: size // 3 - first]
    owners.world.crash(failed, silent=True)
    _, keepers = count_lease_messages(owners.world)
    owners.world.run(2.5)
    assert not owners.interrupted(besides=failed)
    assert set(keepers) == {owners.keepers[first]}


@pytest.mark.parametrize("hears", [False, True], ids=["deaf", "mute"])
def test_a_keeper_with_one_way_links_is_replaced(hears):
    owners = Owners(24, 24)
    keeper = owners.keepers[0]
    owners.world.black_hole(*((keeper, ANY) if hears else (ANY, keeper)), both=False)
    owners.world.run(3.0)
    assert not owners.interrupted(besides=[keeper])


def test_a_keeper_that_reaches_only_the_sentinels_is_replaced():
    owners = Owners(24, 24)
    keeper = owners.keepers[0]
    owners.world.black_hole(keeper, owners.keepers[9:], both=True)
    owners.world.run(3.0)
    assert not owners.interrupted(besides=[keeper])


def test_a_few_owners_replace_the_keeper_wherever_they_stand_in_the_order():
    service = spikes.Service(40, owners=1, load=0.01)
    world, (owner,) = service.world, service.owners
    order = sorted(world.newest.members, key=lambda one: one.node_id)
    assert [one.endpoint for one in order].index(owner) >= own_lease.MOST_KEEPERS, "choose another seed"
    world.crash([one.endpoint for one in order[:2]], silent=True)
    world.run(3.0)
    assert service.works_since(world.now - 3.0)


def test_the_observers_of_members_without_a_lease_try_one_keeper():
    service = spikes.Service(30, owners=3, load=0.01)
    service.world.link(ANY, ANY, Link(latency=Uniform(0.45, 0.5)))
    service.world.run(9.0)
    assert not service.works_since(service.world.now - 4.0), "the delay is too short to test anything"
    assert len(service.keepers) <= 2


@pytest.mark.parametrize("seed", [1, 2, 3, *(pytest.param(seed, marks=SLOW) for seed in (5, 9, 12, 13))])
def test_an_overload_ends_with_its_cause(seed):
    story, seconds, _ = spikes.run_world(seed)
    assert seconds is not None, story


@pytest.mark.slow
def test_the_check_finds_a_stampede_that_sustains_itself():
    _, seconds, keepers = spikes.run_world(3, level=LEVEL_0_7)
    assert seconds is None
    assert keepers > 10


@pytest.mark.parametrize("round_trip", [0.1, 0.15])
@pytest.mark.parametrize("size", [12, 26])
def test_a_keeper_is_replaced_in_time_after_the_network_has_slowed_down(size, round_trip):
    owners = Owners(size, size)
    world, keeper = owners.world, owners.keepers[0]
    world.link(ANY, ANY, Link(latency=Uniform(0.45 * round_trip, 0.55 * round_trip)))
    world.run(10.0)
    world.crash(keeper, silent=True)
    world.run(3.0)
    assert not owners.interrupted(besides=[keeper])


def test_members_without_offers_replace_the_keeper_although_no_sentinel_uses_a_lease():
    owners = Owners(20, 20)
    world, idle = owners.world, owners.keepers[: own_lease.MOST_KEEPERS]
    for member in idle:
        world.call(world.processes_of(member)[-1], lambda node, now: node.use_lease(False, now))
    world.run(1.0)
    world.crash(idle[0], silent=True)
    world.run(3.0)
    assert not owners.interrupted(besides=idle)


@pytest.mark.parametrize("first", [1, 2, 3])
def test_work_resumes_after_an_outage_from_which_the_first_keepers_do_not_return(first):
    owners = Owners(15, 15)
    world, failed, others = owners.world, owners.keepers[:first], owners.keepers[first:]
    world.crash(failed, silent=True)
    world.isolate(others)
    world.run(2.0)
    world.heal()
    assert owners.interrupted(besides=failed), "the outage is too short to test anything"
    assert world.run_until(lambda: all(owners.left(one) > 0 for one in others), 3.0)
    assert world.newest.size == 15, "only the removal has helped"
