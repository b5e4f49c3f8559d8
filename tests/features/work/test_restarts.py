"""A durable member restarts before its removal, while another process still acts on its lease's deadline."""

import asyncio
from contextlib import suppress

import pytest

import rapid
from rapid.testing import VirtualNetwork
from tests.features.work.test_failover_time import run_lock, run_singleton


async def start_work(network, run, *, shares):
    """Start two members. Return the terms of their work, each with its owner, start and deadline."""
    terms = []

    async def app(cluster):
        async def work():
            terms.append(term := [cluster, network.now, None])
            while True:
                lease = cluster.lease
                term[2] = network.now + lease.remaining
                assert not shares or lease.expires_at > 0
                await asyncio.sleep(0.1)

        await run(cluster, work)

    await network.start(2, app=app, durable=True)
    await network.until(lambda: terms)
    await asyncio.sleep(6)
    return terms


async def time_restart(network, member):
    began = network.now
    await network.restart(member)
    return network.now - began


async def run_lock_beside_the_grantor(cluster, work):
    """Let the grantor ask last, so that it outlives the holder and polls the holder's next process."""
    async with rapid.locks(cluster) as locks:
        await asyncio.sleep(8)
        name = "rapid.locks:"
        if cluster.view.offering("singleton", name).leader(name=name).endpoint == cluster.endpoint:
            await asyncio.sleep(1)
        async with locks.hold("work"):
            await work()


@pytest.mark.parametrize("run", [run_singleton, run_lock, run_lock_beside_the_grantor])
def test_the_next_owner_waits_for_a_deadline_that_was_read(run):
    async def main(network):
        terms = await start_work(network, run, shares=True)
        old = terms[-1]
        await network.restart(old[0])
        await network.until(lambda: terms[-1] is not old)
        assert old[2] < terms[-1][1]

    VirtualNetwork(seed=1).run(main)


@pytest.mark.parametrize("ending", ["crash", "close"])
def test_a_process_that_ends_while_it_waits_leaves_the_wait_to_the_next(ending, tmp_path):
    async def main(network):
        address = network.address()

        def create():
            return rapid.Cluster(address, state=tmp_path / "state")

        async def hold():
            async with create() as cluster:
                with cluster.lease as lease:
                    await network.until(lambda: lease.valid)
                    assert lease.expires_at > 0
                    await asyncio.Event().wait()

        async def time_start(patience=None):
            began = network.now
            with suppress(TimeoutError):
                async with asyncio.timeout(patience), create():
                    pass
            return network.now - began

        network.spawn(address, hold())
        await asyncio.sleep(10)
        await network.crash(address)
        network.spawn(address, time_start(0.5 if ending == "close" else None))
        await asyncio.sleep(1)
        await network.crash(address)
        assert await network.spawn(address, time_start()) > 4
        assert await network.spawn(address, time_start()) < 1

    VirtualNetwork(seed=1).run(main)


def test_a_restart_does_not_wait_if_no_deadline_was_read():
    async def main(network):
        terms = await start_work(network, run_singleton, shares=False)
        assert await time_restart(network, terms[-1][0]) < 1

    VirtualNetwork(seed=1).run(main)


def test_a_restart_does_not_wait_after_a_planned_stop():
    async def main(network):
        terms = await start_work(network, run_singleton, shares=True)
        await network.stop(owner := terms[-1][0])
        assert await time_restart(network, owner) < 1

    VirtualNetwork(seed=1).run(main)
