"""A keeper that fails is replaced in time, and one that is only slow causes no stampede."""

import pytest

from rapid.protocol.lease import renewal
from rapid.settings import Settings
from rapid.simulation import Link, Uniform
from rapid.simulation.world import ANY
from tests.protocol.lease import spikes
from tests.protocol.lease.worlds import Owners, count_lease_messages
from tests.support.markers import SLOW


def effect_of_a_delay(size, voters, delay):
    """Return the keepers during a delay of all messages, and by what factor the lease messages grow."""
    world = Owners(size, voters).world
    sent, keepers = count_lease_messages(world)
    world.run(8.0)
    usual = sent.pop("all")
    world.link(ANY, ANY, Link(latency=Uniform(0.9 * delay, 1.1 * delay)))
    world.run(8.0)
    return len(keepers), sent["all"] / usual


@pytest.mark.parametrize("delay", [0.05, 0.3, 0.5, 1.2])
@pytest.mark.parametrize(("size", "voters"), [(12, 12), pytest.param(30, 30, marks=SLOW), (30, 5)])
def test_a_delay_leads_to_few_keepers_and_bounded_load(size, voters, delay):
    keepers, factor = effect_of_a_delay(size, voters, delay)
    assert keepers <= renewal.MOST_KEEPERS
    assert factor < 6


@pytest.mark.parametrize("settings", [Settings(lease=2), Settings()], ids=["2", "4"])
@pytest.mark.parametrize("delay", [0.2, 0.28])
def test_a_slow_first_voter_interrupts_nobody_and_serves_alone_again_afterwards(delay, settings):
    owners = Owners(12, 12, settings=settings)
    world, (slow, *others) = owners.world, owners.keepers
    world.link(slow, others, Link(latency=Uniform(0.9 * delay, 1.1 * delay)), both=True)
    world.run(12.0)
    assert not owners.interrupted(besides=[slow])
    world.heal()
    world.run(settings.lease)
    _, keepers = count_lease_messages(world)
    world.run(settings.lease)
    assert set(keepers) == {slow}


@pytest.mark.parametrize("after", [0.0, 0.7, 1.5, 2.2])
@pytest.mark.parametrize("first", [0, 2, 5])
def test_a_view_may_change_just_after_a_third_has_failed_silently(first, after):
    owners = Owners(24, 24)
    world, failed = owners.world, owners.keepers[:first] + owners.keepers[::-1][: 8 - first]
    world.crash(failed, silent=True)
    world.run(after)
    world.update(owners.keepers[10], metadata={"draining": "yes"})
    world.run(8.0)
    assert not owners.interrupted(besides=failed)


@pytest.mark.parametrize("first", [1, 2, 5, 7])
@pytest.mark.parametrize("size", [30, pytest.param(90, marks=SLOW)])
def test_a_third_may_fail_silently_with_the_first_keepers(size, first):
    owners = Owners(size, size)
    failed = owners.keepers[:first] + owners.keepers[::-1][: size // 3 - first]
    owners.world.crash(failed, silent=True)
    _, keepers = count_lease_messages(owners.world)
    owners.world.run(4.0)
    assert not owners.interrupted(besides=failed)
    assert set(keepers) <= set(owners.keepers[: renewal.MOST_KEEPERS])


@pytest.mark.parametrize("hears", [False, True], ids=["deaf", "mute"])
def test_a_keeper_with_one_way_links_is_replaced(hears):
    owners = Owners(24, 24)
    keeper = owners.keepers[0]
    owners.world.black_hole(*((keeper, ANY) if hears else (ANY, keeper)), both=False)
    owners.world.run(4.0)
    assert not owners.interrupted(besides=[keeper])


def test_a_keeper_that_reaches_no_majority_is_replaced():
    owners = Owners(24, 24)
    keeper = owners.keepers[0]
    owners.world.black_hole(keeper, owners.keepers[9:], both=True)
    owners.world.run(4.0)
    assert not owners.interrupted(besides=[keeper])


@pytest.mark.parametrize(
    "seed", [1, 2, 3, *(pytest.param(seed, marks=SLOW) for seed in (4, 5, 9, 12, 13, 114))]
)
def test_an_overload_ends_with_its_cause(seed):
    story, seconds, _ = spikes.run_world(seed)
    assert seconds is not None, story


@pytest.mark.parametrize("round_trip", [0.1, 0.15])
@pytest.mark.parametrize("size", [12, 26])
def test_a_keeper_is_replaced_in_time_after_the_network_has_slowed_down(size, round_trip):
    owners = Owners(size, size)
    world, keeper = owners.world, owners.keepers[0]
    world.link(ANY, ANY, Link(latency=Uniform(0.45 * round_trip, 0.55 * round_trip)))
    world.run(10.0)
    world.crash(keeper, silent=True)
    world.run(4.0)
    assert not owners.interrupted(besides=[keeper])


@pytest.mark.parametrize("first", [1, 3])
def test_work_resumes_after_an_outage_from_which_the_first_keepers_do_not_return(first):
    owners = Owners(15, 15, settings=Settings(detector_failures=10))
    world, failed, others = owners.world, owners.keepers[:first], owners.keepers[first:]
    world.crash(failed, silent=True)
    world.isolate(others)
    world.run(3.3)
    world.heal()
    assert owners.interrupted(besides=failed), "the outage is too short to test anything"
    assert world.run_until(lambda: all(owners.left(one) > 0 for one in others), 4.5)
    assert world.newest.size == 15, "only the removal has helped"
