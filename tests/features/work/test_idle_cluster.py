"""A cluster without exclusive work searches slowly, and must not miss a new cluster for that."""

import asyncio
from contextlib import suppress

import pytest

import rapid
from rapid.protocol.clearance.absence import Absence
from rapid.protocol.recovery import search
from rapid.testing import VirtualNetwork

from .counters import forever


def count_holders(seed, *, begins_first=False):
    """Return the most holders of one lock, when a second cluster appears at a seed that the first lacks."""
    holders, counts = set(), [0]

    async def hold(cluster):
        async with rapid.locks(cluster) as locks:
            while True:
                with suppress(rapid.LeaseLost):
                    async with locks.hold("migration"):
                        holders.add(cluster)
                        counts.append(len(holders))
                        try:
                            await forever()
                        finally:
                            holders.remove(cluster)

    async def main(network):
        async def provide():
            return list(seeds)

        seeds, options = [first := network.address()], {"seeds": provide, "cluster_name": "shop"}
        await network.add(first, **options)
        await asyncio.sleep(10)
        worker = await network.add(**options)
        if begins_first:
            network.spawn(worker, hold(worker))
        await asyncio.sleep(10 + network.random.uniform(0, 10))
        seeds[:] = [second := network.address()]
        await network.add(second, app=hold, **options)
        if not begins_first:
            await network.until(lambda: holders, timeout=200)
            network.spawn(worker, hold(worker))
        await asyncio.sleep(15)
        assert holders

    VirtualNetwork(rapid.Settings(seed_probe_interval=60.0), seed=seed).run(main)
    return max(counts)


@pytest.mark.parametrize("seed", range(3))
def test_an_idle_cluster_looks_before_its_first_lease(seed):
    assert count_holders(seed) == 1


def test_a_look_that_holds_no_lease_back_is_found(monkeypatch):
    monkeypatch.setattr(Absence, "begin_look", lambda *_: None)
    assert max(count_holders(seed) for seed in range(3)) == 2


@pytest.mark.first_case
@pytest.mark.parametrize("is_planted", [False, True])
def test_scouts_search_for_the_work_of_other_members(is_planted, monkeypatch):
    monkeypatch.setattr(search, "SCOUTS", 1)
    if is_planted:
        monkeypatch.setattr(search, "_any_offers", lambda members: False)
    assert max(count_holders(seed, begins_first=True) for seed in range(4)) == 1 + is_planted
