"""If the seeds mix IPv4 and IPv6, ``bootstrap_expect`` says how many hosts are a majority."""

from random import Random

import pytest

from rapid.consensus.quorum import classic_quorum
from rapid.overlay.member import Endpoint
from rapid.simulation import World
from rapid.simulation.random_worlds.exclusive_work import NAMES
from tests.virtual.fixed_hosts.run import Work

FORMS = {"4": "10.0.0.{}", "6": "fd00::{}"}


def create_world(families, others=0, *, durable=False):
    """Return seeds of these families, further voters, and their work, in which two owners raise."""
    world = World(0, trace_limit=0)
    hosts = [Endpoint(FORMS[one].format(10 + n), 7400) for n, one in enumerate(families + "4" * others)]
    seeds = hosts[: len(families)]
    for host in hosts:
        world.add(host, seeds=seeds, expected=classic_quorum(len(seeds)), cluster_name="old", durable=durable)
    return world, hosts, Work(world, Random(0), share=1.0)


def find_workers(work):
    return {one.host.endpoint for found in work.workers().values() for one, _ in found}


@pytest.mark.parametrize("families", ["44466", "66444", "46464"])
def test_a_minority_of_the_seeds_does_not_work_beside_the_majority(families):
    world, hosts, work = create_world(families, others=1)
    majority = hosts[2:5]
    world.partition([[*hosts[:2], hosts[5]], majority])
    world.start()
    world.run(20)
    assert len(work.workers()) == len(NAMES)
    assert find_workers(work) <= set(majority)


def test_a_minority_does_not_work_after_a_restart_from_its_state_files():
    world, hosts, work = create_world("44466", others=1, durable=True)
    world.partition([minority := [*hosts[:2], hosts[5]], hosts[2:5]])
    world.start()
    world.run(3)
    world.crash(minority)
    world.start(minority)
    world.run(20)
    assert len(work.workers()) == len(NAMES)
    assert find_workers(work) <= set(hosts[2:5])


def test_voters_that_a_new_name_leaves_behind_do_not_work():
    world, hosts, work = create_world("464", others=6)
    world.start()
    assert world.run_until(lambda: len(work.workers()) == len(NAMES), 20)
    world.crash(renamed := hosts[:2])
    for host in world.hosts[:2]:
        host.options["cluster_name"] = "new"
    world.start(renamed)
    world.run(20)
    assert find_workers(work) <= set(renamed)
    world.crash(hosts[2:])
    for host in world.hosts[2:]:
        host.options["cluster_name"] = "new"
    world.start(hosts[2:])
    assert world.run_until(lambda: len(work.workers()) == len(NAMES), 30)


def test_the_old_name_stops_when_half_of_both_families_have_the_new_one():
    """No election breaks this tie, because it needs only a majority of one family."""
    world, hosts, work = create_world("44664466", others=2)
    world.start()
    assert world.run_until(lambda: len(work.workers()) == len(NAMES), 20)
    renamed = [*hosts[:4], hosts[8]]
    for stopped in hosts[5:8], renamed[:3], renamed[3:4], renamed[4:]:
        world.crash(stopped)
        world.run(2)
    for host in world.hosts:
        if host.endpoint in renamed:
            host.options["cluster_name"] = "new"
    world.start(renamed)
    world.run(15)
    assert len(work.workers()) == len(NAMES)
    assert find_workers(work) <= set(renamed)


@pytest.mark.parametrize("family", FORMS)
def test_three_hosts_work_with_a_list_of_their_six_addresses(family):
    world = World(0, trace_limit=0)
    seeds = [Endpoint(form.format(n), 7400) for n in (1, 2, 3) for form in FORMS.values()]
    for n in 1, 2, 3:
        world.add(Endpoint(FORMS[family].format(n), 7400), seeds=seeds, expected=3)
    work = Work(world, Random(0), share=1.0)
    world.start()
    assert world.run_until(lambda: len(work.workers()) == len(NAMES), 20)


def test_a_host_with_both_addresses_still_counts_once():
    """Three names resolve to six addresses, and two of the hosts run."""
    world = World(0, trace_limit=0)
    seeds = [Endpoint(form.format(n), 7400) for n in (1, 2, 3) for form in FORMS.values()]
    for host in seeds[2::2]:
        world.add(host, seeds=seeds, expected=2)
    work = Work(world, Random(0), share=1.0)
    world.start()
    assert world.run_until(lambda: len(work.workers()) == len(NAMES), 20)
