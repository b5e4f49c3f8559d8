"""One bad link removes no member, and must stop no lock."""

import asyncio

import pytest

from rapid._features.locking import route
from rapid.testing import virtual
from tests.features.locking.stage import Stage


def break_link(network, way, grantor, member):
    if way != "back":
        network.cut(grantor, member)
    if way != "forth":
        network.cut(member, grantor)


@pytest.mark.parametrize("way", ["forth", "back", "both"])
@virtual
async def test_a_member_that_the_grantor_cannot_reach_takes_and_frees_locks(network, way):
    stage = Stage(network)
    first, a, b, *_ = await stage.start(5)
    holder, waiter = await stage.acquire(b), stage.request(a)
    version = first.view.version
    break_link(network, way, first, b)
    await stage.finish(holder)
    await stage.granted(waiter, within=4)
    for _ in range(3):
        await asyncio.sleep(3)
        await stage.finish(await stage.acquire(b, "other", within=0.1))
    assert (first.view.version, first.stats["locks_relayed"]) == (version, 1)
    stage.check()

    network.heal()
    await asyncio.sleep(15)
    relayed = [one.stats["calls_sent"] for one in stage.blocks if one is not first]
    await stage.finish(await stage.acquire(b, "other", within=0.1))
    assert [one.stats["calls_sent"] for one in stage.blocks if one is not first] == relayed


@pytest.mark.parametrize("has_block", [True, False])
@virtual
async def test_a_new_grantor_learns_the_holders_in_spite_of_a_bad_link(network, has_block):
    stage = Stage(network)
    first, successor, a, b = await stage.start(4)
    far = b if has_block else await network.add(votes=False)
    holder = await stage.acquire(b)
    break_link(network, "both", successor, far)
    await network.spawn(first, first.leave())
    waiter = stage.request(a)
    await stage.acquire(a, "other", within=6)
    assert waiter.held is None
    await stage.finish(holder)
    await stage.granted(waiter, within=0.1)


@virtual
async def test_a_member_without_the_block_relays(network):
    await network.start(3)
    stage = Stage(network)
    workers = [await network.add(app=stage.app, votes=False) for _ in range(2)]
    await network.until(lambda: stage.grantor() and all(len(one.view.offers) == 2 for one in workers))
    break_link(network, "both", *workers)
    for worker in workers:
        await stage.finish(await stage.acquire(worker, within=5))
    assert stage.grantor().view.size == 5


@virtual
async def test_the_grantor_takes_another_relay_when_one_fails(network):
    stage = Stage(network)
    first, *others, far = await stage.start(7)
    break_link(network, "both", first, far)
    await stage.finish(await stage.acquire(far, within=4))
    relay = max(others, key=lambda one: one.stats["calls_sent"])
    await network.crash(relay, silent=True)
    await stage.acquire(far, within=8)


@virtual
async def test_a_member_that_is_slower_than_the_first_timeout_is_served(network, monkeypatch):
    monkeypatch.setattr(route, "FIRST_TIMEOUT", 0.05)
    network.link(latency=0.05)
    stage = Stage(network)
    _, a, _ = await stage.start(3)
    await stage.acquire(a, within=1)
