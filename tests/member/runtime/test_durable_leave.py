"""A durable voter empties its file only when the others can do without it."""

import asyncio
from contextlib import suppress

import pytest

import rapid
from rapid.testing import virtual


@pytest.mark.parametrize("delay", [step / 25 + 0.005 for step in range(10)])
@virtual
async def test_two_voters_go_on_whenever_one_fails_during_the_leave_of_the_other(network, delay) -> None:
    a, b = await network.start(2, durable=True)
    cluster_id = a.view.cluster_id
    await asyncio.sleep(2)
    network.link(latency=0.05)
    leaving = network.spawn(b, b.leave())
    await asyncio.sleep(delay)  # with some delays, only the leaver has both votes
    await network.crash(a, silent=True)
    with suppress(rapid.LeaveTimeout):
        await leaving
    a, b = await asyncio.gather(network.restart(a), network.restart(b))
    await network.until(lambda: a.status.is_ready and b.status.is_ready and a.view.size == 2, 60)
    assert a.view.cluster_id == b.view.cluster_id == cluster_id
    await asyncio.sleep(5)
    await network.spawn(b, b.leave())


@pytest.mark.parametrize(("size", "leavers"), [(2, 1), (2, 2), (3, 2), (3, 3), (4, 2), (4, 4), (7, 6)])
@virtual
async def test_most_voters_can_leave_at_once(network, size, leavers) -> None:
    members = await network.start(size, durable=True)
    await asyncio.sleep(2)
    network.link(latency=(0.001, 0.05))
    await asyncio.gather(*(network.spawn(one, one.leave()) for one in members[:leavers]))
