"""Processes that start together enter in one view, with few connections and without a pause."""

import asyncio
from dataclasses import replace
from random import Random

import pytest

from rapid.protocol.messages import JoinRequest, Snapshot
from rapid.settings import Settings
from rapid.simulation import Link, Processors, Uniform, World
from rapid.testing import VirtualNetwork
from tests.support.markers import SLOW
from tests.virtual.connections.replicas import Replicas

TWO_CORES = replace(Processors.measured(cores=2), started=4e-3, prompt_timers=True)
ALL = None


def add(world, size, seeds, expected):
    addresses = [f"m{number:03}:7400" for number in range(size)]
    return [world.add(address, seeds=addresses[:seeds], expected=expected) for address in addresses]


def start_together(world, members, seed):
    """Start the members in a random order, as fast as a host can fork them."""
    rng = Random(seed)
    for member in members:
        world.after(rng.uniform(0, 0.003 * len(members)), lambda member=member: world.start(member))


def time_start(world, size):
    began = world.now
    assert world.run_until(lambda: len(world.live) == size and world.agreed(), 30.0)
    return world.now - began


def list_sizes(world):
    return sorted({view.configuration.size for process in world.live for view in process.views})


def time_one_seed(size):
    world = World(0, processors=TWO_CORES, trace_limit=0)
    first, *others = add(world, size, 1, 1)
    world.start(first)
    world.expect_agreement(1.0)
    start_together(world, others, 0)
    return time_start(world, size)


@pytest.mark.first_case
@pytest.mark.parametrize("size", [5, 10, 20, *(pytest.param(size, marks=SLOW) for size in (15, 30, 50))])
@pytest.mark.parametrize(("seeds", "expected"), [(3, 2), (3, 1), (7, 3), (ALL, 3), (ALL, 1)])
def test_a_start_takes_one_view_and_little_longer_than_with_a_running_seed(size, seeds, expected):
    limit = 1.5 * time_one_seed(size) + 0.1
    for seed in range(8):
        world = World(seed, processors=TWO_CORES, trace_limit=0)
        start_together(world, add(world, size, seeds, expected), seed)
        seconds = time_start(world, size)
        assert (list_sizes(world), seconds < limit) == ([1, size], True), (seed, seconds)


@pytest.mark.parametrize("size", [3, 6, 7, 15, 20])
@pytest.mark.parametrize("expected", [1, 3])
@pytest.mark.parametrize("step", [1, -1], ids=["first seed first", "first seed last"])
def test_listed_members_wait_for_no_pause_between_rounds(size, expected, step):
    settings = replace(Settings.lan(), bootstrap_delay=5.0, join_attempt_timeout=10.0, join_backoff=5.0)
    world = World(1, settings, trace_limit=0)
    for number, member in enumerate(add(world, size, ALL, expected)[::step]):
        world.after(0.002 * number, lambda member=member: world.start(member))
    assert time_start(world, size) < 0.5


@pytest.mark.parametrize("size", [7, 15])
def test_listed_members_ask_only_the_first_seed(size):
    world, asked = World(1, trace_limit=0), []
    first, *_ = add(world, size, ALL, 3)
    world.watch(lambda sender, sent: isinstance(sent, JoinRequest) and asked.append(sender))
    world.start()
    world.expect_agreement(5.0)
    assert max(asked.count(sender) for sender in asked if sender != first) <= 2


def test_a_non_seed_asks_one_starting_seed_once_and_is_told_of_the_cluster():
    world, asked = World(1, trace_limit=0), []
    first, second, _, joiner = add(world, 4, 3, 2)
    world.start(first)
    world.watch(lambda sender, sent: isinstance(sent, JoinRequest) and asked.append(sender))
    world.set_seeds(joiner, [first])
    world.start(joiner)
    world.run(0.4)
    assert asked.count(joiner) == 1
    world.start(second)
    assert world.expect_agreement(5.0) < 0.45


def test_the_first_view_waits_for_a_non_seed_that_has_tried_before_any_seed_listened():
    for seed in range(10):
        world = World(seed, trace_limit=0)
        *members, early = add(world, 5, 3, 2)
        world.start(early)
        world.run(0.005)
        world.start(members)
        world.expect_agreement(5.0)
        assert list_sizes(world) == [1, 5]


def test_the_first_view_waits_for_a_seed_that_starts_after_the_election():
    world = World(1, trace_limit=0)
    *members, late = add(world, 3, ALL, 2)
    world.start(members)
    assert world.run_until(lambda: world.view_of(members[0]) is not None, 5.0)
    world.run(0.1)
    world.start(late)
    world.expect_agreement(5.0)
    assert list_sizes(world) == [1, 3]


@pytest.mark.parametrize("expected", [1, 3])
def test_the_first_view_has_a_process_that_asked_the_first_seed_during_its_look_up(expected):
    async def main(network):
        replicas = Replicas(network, 10)
        first, *others, early = replicas.addresses

        async def look_up_slowly():
            await asyncio.sleep(0.3)
            return replicas.listed

        replicas.launch([first], seeds=look_up_slowly, bootstrap_expect=expected)
        await asyncio.sleep(0.27)
        replicas.launch([early], bootstrap_expect=expected)
        await asyncio.sleep(0.03)
        replicas.launch(others, bootstrap_expect=expected)
        await replicas.until_formed(replicas.addresses, 5.0)
        return replicas.members[first].view.version

    assert VirtualNetwork().run(main) == 2


def test_the_first_view_has_a_seed_whose_refusal_was_overtaken_by_the_first_seeds_request():
    world = World(1, trace_limit=0)
    first, second, *others = add(world, 10, ALL, 3)
    world.link(first, second, Link(latency=Uniform(0.02, 0.02)))
    world.start(second)
    world.run(0.002)  # the refusal is on its way
    world.heal()
    world.start([first, *others])
    world.expect_agreement(5.0)
    assert list_sizes(world) == [1, 10]


def test_an_admitted_seed_sends_no_view_to_the_members_that_have_asked_it():
    world, senders = World(1, processors=TWO_CORES, trace_limit=0), set()
    first, *_ = add(world, 10, 3, 2)
    world.watch(lambda sender, sent: isinstance(sent, Snapshot) and senders.add(sender))
    world.start()
    world.expect_agreement(5.0)
    assert senders == {first}


@pytest.mark.parametrize("count", [1, 3, 8])
@pytest.mark.parametrize("is_running", [False, True])
def test_joiners_that_only_a_later_seed_can_reach_stay_out_of_a_small_cluster(count, is_running):
    world = World(1, trace_limit=0)
    members = add(world, 3 + count, 3, 2)
    seeds, joiners = members[:3], members[3:]
    world.black_hole(joiners, seeds[::2])
    if is_running:
        world.start(seeds)
        world.expect_agreement(5.0)
    world.start()
    world.run(20.0)
    assert (set(world.newest.endpoints), world.newest.version) == (set(seeds), 2)
    assert world.counts["QuorumLost"] == 0


@pytest.mark.parametrize("count", [1, 4])
def test_joiners_that_only_their_seed_can_reach_stay_out_of_a_running_cluster(count):
    world = World(1, trace_limit=0)
    members = add(world, 3 + count, 1, 1)
    world.start(members[:3])
    world.expect_agreement(5.0)
    before = world.newest
    world.black_hole(members[3:], members[1:3])
    world.start(members[3:])
    world.run(20.0)
    assert set(world.newest.endpoints) == set(before.endpoints)
    assert max(list_sizes(world)) == 3


@pytest.mark.parametrize("count", [1, 2, 3, 6])
def test_joiners_that_only_the_founder_can_reach_do_not_cost_the_quorum(count):
    world = World(1, trace_limit=0)
    members = add(world, 3 + count, 3, 2)
    world.black_hole(members[3:], members[1:3])
    world.start()
    world.run(60.0)
    world.update(members[0], metadata={"agreed": "yes"})
    world.run(30.0)
    assert world.view_of(members[0]).member(members[0]).metadata.get("agreed") == "yes"
    world.heal()
    world.expect_agreement(120.0)
