"""A sharded counter on real members, and a record of what its functions did."""

import asyncio
import functools
import inspect
from contextlib import AsyncExitStack, asynccontextmanager

import rapid
from rapid.testing import Network, virtual

# under load a member must not be removed by mistake
SETTINGS = rapid.Settings.local(probe_interval=0.5, probe_timeout=0.5, quorum_timeout=10.0, lease=1.0)


async def forever(*_):
    await asyncio.Event().wait()


class Counter:
    """One member's part of a service that counts the calls of each shard."""

    def __init__(self, cluster, names=8, **options):
        self.cluster = cluster
        self.counts = {}
        self.restored = []
        functions = {"handle": self.handle, "save": self.save, "restore": self.restore}
        self.block = rapid.shards(cluster, names, name="counter", **functions | options)

    async def handle(self, shard, payload, token):
        if payload == b"fail":
            raise KeyError("no such tenant")
        if payload == b"hang":
            await forever()
        await asyncio.sleep(0)
        self.counts[shard] += 1
        return b"%d" % self.counts[shard]

    async def save(self, shard):
        return b"%d" % self.counts.pop(shard)

    async def restore(self, shard, state):
        self.restored.append((shard, state))
        self.counts[shard] = int(state or 0)


class Lab:
    """A network whose blocks end with the test."""

    def __init__(self, network, stack):
        self.network = network
        self.until = network.until
        self._stack = stack

    async def enter(self, block):
        return await self._stack.enter_async_context(block)

    async def counter(self, cluster=None, **options):
        counter = Counter(cluster or await self.network.add(), **options)
        await self.enter(counter.block)
        return counter

    async def steady(self, blocks, items):
        """Wait until all blocks agree on the owners, and each runs its own items and no others."""

        def is_steady():
            views = {block._cluster.view.version for block in blocks}
            return len(views) == 1 and all(
                len(block._cluster.view.offering("shards", block._job.name).members) == len(blocks)
                and set(block.running) == {item for item in items if block.owner(item) == block._cluster.me}
                for block in blocks
            )

        await self.until(is_steady)


@asynccontextmanager
async def laboratory():
    async with Network(SETTINGS) as network, AsyncExitStack() as stack:
        try:
            yield Lab(network, stack)
        finally:
            await network.close()  # so that no block waits for a hand-off


def in_virtual_time(test):
    """Give an async test a ``lab`` in virtual time, instead of the fixture in real time."""
    others = [one for name, one in inspect.signature(test).parameters.items() if name != "lab"]

    @functools.wraps(test)
    async def run(network, **fixtures):
        async with AsyncExitStack() as stack:
            await test(lab=Lab(network, stack), **fixtures)
            await asyncio.gather(*(member.close() for member in network.members))

    network = inspect.Parameter("network", inspect.Parameter.POSITIONAL_OR_KEYWORD)
    del run.__wrapped__
    run.__signature__ = inspect.Signature([network, *others])
    return virtual(run, settings=SETTINGS)
