"""A sharded counter in virtual time, which the tests move, and check as its user would."""

import asyncio

import rapid

SHARDS = 16


def counters(cluster, *, saving=0.0, padding=0, shards=SHARDS, **options):
    counts = {}

    async def add(shard, payload, token):
        counts[shard] += 1
        return b"%d" % counts[shard]

    async def save(shard):
        await asyncio.sleep(saving)
        return b"%d" % counts.pop(shard) + b" " * padding

    async def restore(shard, state):
        counts[shard] = int(state.strip() if state else 0)

    return rapid.shards(cluster, shards, name="counts", handle=add, save=save, restore=restore, **options)


class Held:
    """A block that a task of its member's process keeps open until :meth:`end`."""

    def __init__(self, network, member, block):
        self.block = block
        self._end = asyncio.Event()
        self._task = network.spawn(member, self._hold())

    async def _hold(self):
        async with self.block:
            await self._end.wait()

    async def end(self):
        self._end.set()
        await self._task


class Client:
    """Adds one to each shard at a time, through a member that takes none."""

    @classmethod
    async def start(cls, network, shards=SHARDS):
        self = cls()
        self._network, self._shards, self._counts = network, shards, [0] * shards
        self.member = await network.add(votes=False)
        self.block = await rapid.shards(self.member, shards, name="counts").__aenter__()
        return self

    async def add(self):
        """Return how many shards have lost their count, and the seconds that the calls took."""
        began = self._network.now
        replies = await asyncio.gather(*(self.block.call(n, b"", timeout=100) for n in range(self._shards)))
        before, self._counts = self._counts, list(map(int, replies))
        lost = sum(new != old + 1 for old, new in zip(before, self._counts, strict=True))
        return lost, self._network.now - began

    async def expect_all(self, within=1.0):
        lost, seconds = await self.add()
        assert lost == 0
        assert seconds <= within


async def start_service(network, members=3, shards=SHARDS, **options):
    """Return each member's block, and a client that has added one everywhere."""
    held = {m: Held(network, m, counters(m, shards=shards, **options)) for m in await network.start(members)}
    client = await Client.start(network, shards)
    await asyncio.sleep(6)  # a new cluster holds its first work back
    await client.expect_all()
    return held, client


async def forever(*_):
    await asyncio.Event().wait()
