"""A new process at a holder's address does not free the locks of the old one."""

import asyncio

import pytest

import rapid
import rapid.testing


@pytest.mark.parametrize("holder", [1, 2])
@rapid.testing.virtual
async def test_a_lock_outlasts_a_quick_restart_until_its_deadline(network, holder):
    contexts = {}

    async def app(cluster):
        async with rapid.locks(cluster) as contexts[cluster]:
            await asyncio.Future()

    async def hold(cluster, entered):
        async with contexts[cluster].hold("invoice", timeout=None):
            entered.append(cluster.lease)
            await asyncio.Future()

    members = await network.start(3, app=app)
    await asyncio.sleep(10)
    old, waiter = members[holder], members[holder - 1]
    first, second = [], []
    network.spawn(old, hold(old, first))
    await network.until(lambda: bool(first))
    network.spawn(waiter, hold(waiter, second))
    await asyncio.sleep(1)
    deadline = network.now + first[0].remaining  # a child process may work until then
    await network.crash(old)
    restart = asyncio.create_task(network.restart(old))
    await network.until(lambda: bool(second), 15)
    assert network.now >= deadline
    await restart
