"""A sharded service with locks, as the tests of this folder run it."""

import asyncio

import rapid

SHARDS = 24


class Service:
    def __init__(self, network):
        self.network, self.owners, self.locks, self.members = network, {}, {}, {}

    async def __call__(self, cluster):
        async def work(shard, token):
            assert self.owners.setdefault(shard, cluster) is cluster, f"shard {shard} has two owners"
            try:
                await asyncio.Event().wait()
            finally:
                del self.owners[shard]

        async with rapid.shards(cluster, SHARDS, work, name=""), rapid.locks(cluster) as self.locks[cluster]:
            await asyncio.Event().wait()

    async def start(self, count, **options):
        members = await self.network.start(count, app=self, **options)
        await self.network.until(lambda: self.runs_on(members))
        await asyncio.sleep(8)  # the first misses of a new subject do not count
        return members

    def runs_on(self, members):
        return len(self.owners) == SHARDS and set(self.owners.values()) == set(members)

    async def lock(self, member, seconds):
        async def hold():
            async with self.locks[member].hold("a", timeout=seconds):
                pass

        await self.network.spawn(member, hold())


def list_removed(network):
    """Return the names of the members that any view has removed as failed."""
    changes = (entry for entry in network.events if entry.event == "view changed")
    return {network.name(host) for entry in changes for host in entry.fields.get("failed", ())}
