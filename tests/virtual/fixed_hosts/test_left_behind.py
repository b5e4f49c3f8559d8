"""The members that a merge of unnamed clusters leaves behind do not work beside the merged cluster."""

import asyncio

import pytest

import rapid
from rapid.testing import virtual


@pytest.mark.parametrize(
    ("listed", "link_stops"),
    [("the lost seed", True), ("the lost seed and a worker", True), ("nobody", True), ("a worker", False)],
)
@virtual
async def test_workers_that_have_lost_their_seed_stay_stopped(network, listed, link_stops):
    link, lost, *workers = [network.address() for _ in range(4)]
    older, owners, seeds = [network.address() for _ in range(5)], set(), [lost]

    async def program(address):
        async def look_up():
            return list(seeds) if address in workers else [link]

        async def job(token):
            owners.add(address)
            try:
                await asyncio.Event().wait()
            finally:
                owners.discard(address)

        async with (
            rapid.Cluster(address, seeds=look_up, bootstrap_expect=1) as one,
            rapid.singleton(one, job, name=""),
        ):
            await asyncio.Event().wait()

    for address in (link, *older):
        network.launch(program, address)
    await network.until(lambda: owners)
    await network.stop(link)
    with network.partition(older):
        for address in (link, lost, *workers):
            network.launch(program, address)
        await network.until(lambda: len(owners) == 2)
        await network.stop(lost)
        seeds[:] = [lost] * ("lost" in listed) + workers[:1] * ("worker" in listed)
        await asyncio.sleep(3)
    await network.until(lambda: network.status(link).view.size == 6 and owners.isdisjoint(workers))
    if link_stops:  # the merged cluster then has no memory of the workers
        (await network.stop(link)).end()
    for _ in range(100):
        await asyncio.sleep(0.25)
        assert owners.isdisjoint(workers)
    assert len(owners) == 1
    assert all("cluster_name" in network.status(worker).reason for worker in workers)


@virtual
async def test_a_member_left_behind_in_an_ended_cluster_does_not_interrupt_the_next(network):
    seed, other, survivor, sleeper = hosts = [network.address() for _ in range(4)]
    tokens = []

    async def job(token):
        tokens.append(token)
        await asyncio.Event().wait()

    async def program(address):
        async with (
            rapid.Cluster(address, seeds=[seed], bootstrap_expect=1) as one,
            rapid.singleton(one, job, name=""),
        ):
            await asyncio.Event().wait()

    def has_joined(address):
        return (status := network.status(address)) is not None and status.view is not None

    for address in hosts:
        network.launch(program, address)
        await network.until(lambda address=address: has_joined(address))
    await asyncio.sleep(10)
    with network.suspend(sleeper):
        await network.crash(seed, other)
        for address in (seed, other):
            network.launch(program, address)
        await network.until(lambda: len(tokens) == 2 and network.status(survivor).view.size == 3)
        await asyncio.sleep(10)
        network.cut(sleeper, seed)  # so only the survivor can link the two clusters
    await asyncio.sleep(20)
    assert len(tokens) == 2
