"""A mass join on too few cores slows down with the CPU, and does not collapse."""

from unittest.mock import patch

import pytest

from rapid.detection import slow_start
from rapid.protocol.admission import intake
from rapid.protocol.messages import Probe
from rapid.simulation import Processors, World
from tests.support.markers import SLOW

SIZE = 120


def crowd_core(slowness):
    """Return one core. With ``slowness`` 3, it is as crowded as a real one with 400 processes."""
    costs = dict.fromkeys(("connected", "accepted", "failed"), 6e-3)
    costs |= {"received": 0.6e-3, "sent": 0.6e-3, "view": 6e-3, "started": 8e-3}
    scaled = {name: slowness * cost for name, cost in costs.items()}
    return Processors(**scaled, prompt_timers=True, serial_accept=True)


def start_crowd(slowness, seed=1, stragglers=0):
    """Return a world in which all but the stragglers have just begun to join one seed."""
    world = World(seed, processors=crowd_core(slowness), trace_limit=0)
    members = world.add_members(SIZE)
    world.start(members[0])
    world.expect_agreement(10.0)
    world.start(members[1 : SIZE - stragglers])
    return world


def list_sizes(world):
    return [view.configuration.size for view in world.hosts[0].processes[0].views]


def run_until_admitted(world):
    """Run until the seed has a view with most of the crowd."""
    for _ in range(600):
        if list_sizes(world)[-1] > SIZE / 2:
            return
        world.run(0.1)
    raise AssertionError(f"the seed has only seen the sizes {list_sizes(world)}")


def count_early_probes(world):
    """Return how many first probes the crowd sends before the view has reached all of it."""
    run_until_admitted(world)
    probes = []
    world.watch(lambda _, message: isinstance(message, Probe) and probes.append(message.sequence))
    world.expect_agreement(60.0)
    return sum(map(bool, probes))  # a sponsor's probes have no number


@pytest.mark.first_case
@pytest.mark.parametrize("slowness", [1, 2, 4])
def test_the_crowd_enters_in_one_view_in_a_time_proportional_to_the_work(slowness):
    world = start_crowd(slowness)
    assert world.expect_agreement(60.0) < 7 * slowness
    assert (list_sizes(world), world.counts["JoinFailed"]) == ([1, SIZE], 0)


@pytest.mark.first_case
@pytest.mark.parametrize(("seeds", "size", "seed"), [(5, 120, 1), (3, 150, 3)])
def test_seeds_that_start_with_the_crowd_admit_it_in_at_most_two_views(seeds, size, seed):
    world = World(seed, processors=crowd_core(1), trace_limit=0)
    members = world.add_members(size, seeds=[f"m{number}:7400" for number in range(seeds)])
    world.start(members[0])
    world.expect_agreement(10.0)
    world.start()
    world.expect_agreement(30.0)
    assert (list_sizes(world)[1:3][-1], world.counts["JoinFailed"]) == (size, 0)


def test_a_seed_that_ignores_how_long_it_verifies_admits_only_a_part():
    with patch.object(intake, "VERIFICATION_PER_LAG", 0):
        world = start_crowd(4)
        world.run(25.0)
    assert 1 < list_sizes(world)[1] < SIZE


def test_first_probes_do_not_overtake_the_view():
    assert count_early_probes(start_crowd(4)) <= 10, "only the seed, which has not waited, may probe"


def test_first_probes_that_wait_for_a_second_overtake_the_view():
    with patch.object(slow_start, "LONGEST_DELAY", 1):
        assert count_early_probes(start_crowd(4)) > 30


@pytest.mark.first_case
@pytest.mark.parametrize(("slowness", "delay"), [(0.5, 3.0), (1, 0.0), pytest.param(2, 3.0, marks=SLOW)])
def test_stragglers_get_in_while_the_others_connect(slowness, delay):
    world = start_crowd(slowness, stragglers=9)
    run_until_admitted(world)
    world.run(delay)
    world.start()
    world.expect_agreement(60.0)
    assert (world.newest.size, world.counts["JoinFailed"], world.counts["Evicted"]) == (SIZE, 0, 0)


def test_a_crash_is_noticed_after_a_crowd_that_has_long_waited_for_a_silent_seed():
    world = World(1, trace_limit=0)
    members = world.add_members(40)
    world.start(members[0])
    world.expect_agreement(10.0)
    world.pause(members[0], 25.0)
    world.start()
    world.expect_agreement(30.0)
    world.crash(members[7], silent=True)
    assert world.expect_agreement(60.0) < 21 + 9 + 10


def test_the_wait_for_a_late_first_seed_does_not_delay_the_first_probes():
    world = World(1, trace_limit=0)
    members = world.add_members(40, seeds=["m0:7400", "m1:7400"])
    world.start(members[0])
    world.crash(members[0], silent=True)
    world.start(members[1:], over=0.5)
    world.run(25.0)
    world.start(members[0])
    world.expect_agreement(30.0)
    probing = set()
    world.watch(lambda sender, message: isinstance(message, Probe) and probing.add(sender))
    world.run(3.0)
    assert probing == set(members)


def test_one_stalled_joiner_does_not_hold_up_a_stream_on_idle_machines():
    world = World(1, trace_limit=0)
    world.start(world.add_members(3))
    world.expect_agreement(10.0)
    world.start(crowd := world.add_members(30, votes=False))
    world.run(0.0015)
    world.pause(crowd[0], 2.0)
    for _ in range(25):
        world.run(0.2)
        world.start(world.add_members(1, votes=False))
    assert set(crowd) <= set(world.newest.endpoints)


@pytest.mark.first_case
@pytest.mark.parametrize("deaths", [5, 1, 0])
def test_one_stall_of_the_seed_does_not_hold_up_a_stream_on_idle_machines(deaths):
    world = World(1, trace_limit=0)
    (seed,) = world.add_members(1)
    world.add_members(2, votes=False)
    world.start()
    world.expect_agreement(10.0)
    world.run(5.0)
    world.start(crowd := world.add_members(20, votes=False))
    world.run(0.0009)
    world.pause(seed, 3.0)
    world.crash([crowd.pop() for _ in range(deaths)])
    for _ in range(20):
        world.run(0.33)
        world.start(world.add_members(1, votes=False))
    assert set(crowd) <= set(world.newest.endpoints)
