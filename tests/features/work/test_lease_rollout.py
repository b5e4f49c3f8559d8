"""Members differ in their lease while they are replaced one by one, as in an upgrade or a roll-back."""

import asyncio
from collections import Counter

import pytest

import rapid
from rapid.testing import VirtualNetwork

SHARDS = 12


@pytest.mark.parametrize("end", ["stop", "isolate"])
@pytest.mark.parametrize(("old", "new"), [(2.0, 4.0), (4.0, 2.0)])
def test_no_shard_has_two_owners_in_a_rollout_of_the_lease(old, new, end):
    owners, most = Counter(), Counter()

    async def work(shard, token):
        owners[shard] += 1
        most[shard] = max(most[shard], owners[shard])
        try:
            await asyncio.Event().wait()
        finally:
            owners[shard] -= 1

    async def app(cluster):
        async with rapid.shards(cluster, SHARDS, work, name=""):
            await asyncio.Event().wait()

    def tune(lease):  # removals come long before a lease has ended
        return rapid.Settings(lease=lease, probe_interval=0.2, probe_timeout=0.1)

    async def main(network):
        for member in await network.start(3, app=app, settings=tune(old)):
            await network.until(lambda: owners.total() == SHARDS)
            seeds = [one.endpoint for one in network.members if one.endpoint in member.view]
            successor = await network.add(app=app, settings=tune(new), seeds=seeds)
            if end == "isolate":
                network.isolate(member)
                await asyncio.sleep(max(old, new))
            await network.stop(member)
            await network.until(lambda one=successor: len(one.view.members) == 3)
        await network.until(lambda: owners.total() == SHARDS)

    VirtualNetwork(seed=1).run(main)
    assert most == dict.fromkeys(range(SHARDS), 1)
