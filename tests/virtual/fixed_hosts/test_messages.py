"""What the log, the status and the errors of real members say when they start and restart."""

import asyncio
import logging

import pytest

import rapid
from rapid.testing import virtual
from tests.virtual.diagnosis.service import Service
from tests.virtual.diagnosis.test_remedies import find, heals, keep_joining, restart_as_told


@pytest.mark.each_value
@pytest.mark.parametrize("options", [{}, {"cluster_name": "shop"}, {"bootstrap_expect": 2}], ids=str)
@pytest.mark.parametrize(("size", "restarted"), [(2, [0]), (2, [1]), (3, [0, 1]), (3, [1, 2])])
@virtual
async def test_a_restart_that_heals_calls_for_no_operator(network, size, restarted, options):
    service = await Service(network, size, **options).start(None)
    await asyncio.sleep(25)
    await network.crash(*(addresses := [service.addresses[number] for number in restarted]))
    await asyncio.sleep(2)
    await asyncio.gather(*map(service.add, addresses))
    await service.settle()
    await asyncio.sleep(15)
    warnings = [entry for entry in network.events if entry.level >= logging.WARNING]
    assert "quorum lost" in [entry.event for entry in warnings]
    for entry in warnings:
        assert entry.event != "another cluster was found"
        assert entry.fields.get("remedy", "none").startswith("none"), entry


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("choice", ["start it", "force", "restart"])
@virtual
async def test_a_survivor_says_why_no_cluster_is_founded(network, tmp_path, choice):
    service = await Service(network, 3).start(None)
    first, survivor, restarted = service.addresses
    await network.crash(first, silent=True)
    await service.settle([survivor, restarted])
    await network.crash(restarted)
    keep_joining(network, restarted, seeds=service.addresses)
    await asyncio.sleep(20)

    cause = f"only the first seed, {first}, may found a cluster: start it"
    (logged,) = [entry for entry in network.events if entry.event == "no new cluster can be founded"]
    assert cause in logged.fields["reason"]
    assert cause in network.status(survivor).reason
    finding = await find(network, "quorum_lost", survivor)
    assert cause in finding.remedy
    assert "Start all missing voters" not in finding.remedy

    if choice == "start it":
        await service.add(first)
    elif choice == "force":
        assert f"force_new_cluster() in the process of {survivor}" in finding.remedy
        await service.members[survivor].force_new_cluster()
    else:
        await restart_as_told(service, finding, tmp_path)
    await service.settle(service.addresses if choice == "start it" else [survivor, restarted])
    await heals(network, finding, survivor)
    assert network.status(survivor).reason is None


@virtual
async def test_a_failed_join_names_who_answers_now_and_why_nobody_founds(network):
    hosts = [network.address() for _ in range(3)]

    async def start(host, delay):
        await asyncio.sleep(delay)
        await network.add(host, seeds=[other for other in hosts if other != host])

    error, *_ = await asyncio.gather(*map(start, hosts, (0, 4, 4), strict=True), return_exceptions=True)
    assert isinstance(error, rapid.JoinError)
    assert f"({hosts[1]}, {hosts[2]})" in str(error)
    assert "bootstrap_expect=2" in str(error)
    assert "refused" not in str(error)


@virtual
async def test_a_joiner_does_not_blame_the_seeds_of_a_first_seed_that_waits(network):
    first, second, gone = hosts = [network.address() for _ in range(3)]
    await network.add(gone, seeds=[gone])
    network.firewall(gone, first)  # it hears of the cluster, but cannot join
    waiting = keep_joining(network, first, seeds=hosts)
    await asyncio.sleep(3)
    await network.crash(gone)
    with pytest.raises(rapid.JoinError, match=f"{waiting} recently heard of"):
        await network.add(second, seeds=hosts, settings=rapid.Settings.lan(join_timeout=3))


@virtual
async def test_a_failed_join_names_two_processes_with_one_address(network):
    member = await network.add()
    seed = network.address()
    network.balance(seed, [member])
    with pytest.raises(rapid.JoinError, match=f"two processes advertise {member.endpoint}.*{seed}"):
        await network.add(advertise=member.endpoint, seeds=[seed])


@pytest.mark.each_value
@pytest.mark.parametrize("expected", [1, 2])
@virtual
async def test_a_survivor_founds_although_the_seeds_know_it_by_another_address(network, expected):
    service = Service(network, 3, bootstrap_expect=expected)
    first, survivor, restarted = service.addresses
    seeds = service.options["seeds"] = [first, alias := network.address(), restarted]
    network.balance(alias, [survivor])
    await service.start(None)
    await network.crash(first)
    await service.settle([survivor, restarted])
    await network.crash(restarted)
    await network.add(restarted, seeds=seeds, bootstrap_expect=expected)
    await service.settle([survivor, restarted])
