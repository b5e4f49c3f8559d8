"""A scheduled job for tests in virtual time, which notes its ticks."""

import asyncio
from functools import partial
from itertools import pairwise

import rapid


async def forever():
    await asyncio.Event().wait()


def count(members, counter):
    return sum(member.stats[counter] for member in members)


def logged(network, event):
    return [entry for entry in network.events if entry.event == event]


class Runs:
    """The ticks that the members start, in seconds since the epoch. Each job awaits ``during()``."""

    def __init__(self, network, name="job", **options):
        self.network, self.options = network, {"name": name, **options}
        self.ticks, self.clusters = [], []
        self.owner = self.during = None

    def create(self, cluster, **options):
        return rapid.schedule(cluster, partial(self.job, cluster), **self.options | options)

    async def app(self, cluster):
        async with self.create(cluster):
            await forever()

    async def job(self, cluster, tick, token):
        self.ticks.append(tick.timestamp())
        self.clusters.append(token.cluster_id)
        self.owner = cluster
        if self.during is not None:
            await self.during()

    async def start(self, size, **options):
        members = await self.network.start(size, app=self.app, **options)
        await self.more(1)
        return list(members)

    async def more(self, number, timeout=200):  # noqa: ASYNC109 - passed on
        wanted = len(self.ticks) + number
        await self.network.until(lambda: len(self.ticks) >= wanted, timeout=timeout)

    @property
    def steps(self):
        return [later - earlier for earlier, later in pairwise(self.ticks)]

    @property
    def skipped(self):
        """The number of ticks between the first and the last that have not started."""
        return (max(self.ticks) - min(self.ticks)) / self.options["every"] + 1 - len(set(self.ticks))

    def assert_complete(self):
        assert not self.skipped
        assert self.ticks == sorted(self.ticks)

    def assert_once(self):
        assert len(set(self.ticks)) == len(self.ticks), "a tick ran twice"
