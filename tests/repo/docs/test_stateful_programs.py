"""Each program of the guides that keeps state stays right through the usual events in a service's life.

A *program* below wraps a guide's code. ``run`` is one process, ``use`` gives the service some state, and
``check`` states what the guide promises afterwards.
"""

import asyncio
from collections import Counter
from contextlib import suppress
from types import SimpleNamespace

import httpx2
import pytest

import rapid
from examples import cache as cache_example
from examples import tickets
from rapid.testing import VirtualNetwork

from .databases import Database, load_recipe, open_sqlite
from .programs import defined_by
from .test_fencing import ROWS, use_everything
from .test_membership import define

SETTLE = 12.0
"""Seconds in which three members return to work, even as a new cluster."""
MEMBERSHIP = "docs/guides/membership.md"


async def rolling_restart(network, program):
    for host in [member.endpoint for member in program.members]:
        (await network.stop(host)).end()
        await wait_for_all(network, program)
        await asyncio.sleep(3)


async def full_restart(network, program):
    (await network.stop(*program.members)).end()


async def update(network, program):
    for member in program.members:
        await member.update(metadata={**member.me.metadata, "url": f"http://new-{member.endpoint}"})


async def eviction(network, program):
    victim, other, _ = program.members
    with network.isolate(victim):
        await network.until(lambda: other.view.size == 2)
        await asyncio.sleep(5)


async def wait_for_all(network, program):
    await network.until(lambda: [m.status.is_ready and m.view.size for m in program.members] == [3, 3, 3])


PLANNED = (rolling_restart, update)
"""The events after which state in memory must be complete."""


class Program:
    def __init__(self, network, execute):
        self.network, self.execute = network, execute
        self.local = {}
        """What the newest process of each host keeps."""

    @property
    def members(self):
        return self.network.members

    async def start(self):
        for _ in range(3):
            host = self.network.address()
            await self.network.add(host, app=self.run, metadata={"role": "scraper", "url": f"http://{host}"})

    async def use(self):
        pass


class Proxy(Program):
    async def run(self, cluster):
        async def reload(view):
            await asyncio.sleep(2)
            self.local[cluster.endpoint] = view

        await define(MEMBERSHIP, "keep_proxy_current")(cluster, reload)

    async def check(self, event):
        assert list(self.local.values()) == 3 * [self.members[0].view]


class Pool(Program):
    async def run(self, cluster):
        async with cluster.pool(lambda member: member.metadata["url"]) as self.local[cluster.endpoint]:
            await asyncio.Future()

    async def check(self, event):
        urls = {member.me.metadata["url"] for member in self.members}
        for pool in self.local.values():
            async with pool.use() as first, pool.use() as second, pool.use() as third:
                assert {first, second, third} == urls
        assert len(self.local) == 3


class Quota(Program):
    async def run(self, cluster):
        def send(count):
            self.local[cluster.endpoint] = (self.network.now, count)
            self.rates.append(sum(n for at, n in self.local.values() if at > self.network.now - 0.99))

        await define(MEMBERSHIP, "use_quota")(cluster, 60, send)

    async def start(self):
        self.rates = []
        await super().start()

    async def use(self):
        self.rates.clear()

    async def check(self, event):
        assert self.rates[-1] == 60
        if event in (update, eviction):
            # the members learn of a return within the same second, not at the same instant
            assert sum(rate > 60 for rate in self.rates) <= 2


class Scraper(Program):
    async def run(self, cluster):
        async def scrape(target):
            scraped.add(target)
            try:
                await asyncio.Future()
            finally:
                scraped.remove(target)

        scraped = self.local[cluster.endpoint] = set()
        await defined_by("hash-rings.md", "def divide")["divide"](cluster, lambda: self.targets, scrape)

    async def start(self):
        self.targets = [f"host-{number}" for number in range(30)]
        await super().start()

    def count_scrapers(self):
        return Counter(target for scraped in self.local.values() for target in scraped)

    async def check(self, event):
        assert self.count_scrapers() == Counter(self.targets)
        self.targets = [*self.targets[10:], *(f"new-{number}" for number in range(20))]
        await asyncio.sleep(1.5)
        assert self.count_scrapers() == Counter(self.targets)


class Cache(Program):
    """The aiohttp cache, without its HTTP server."""

    KEYS = tuple(f"key{number}" for number in range(30))

    async def run(self, cluster):
        stop = cache_example.catch_signals()
        with suppress(cache_example.DrainError):  # when all stop
            async with cache_example.replicate(cluster) as self.local[cluster.endpoint]:
                await stop.wait()

    async def ask_all(self, method, *arguments):
        host = self.members[0].endpoint
        ask = getattr(self.local[host], method)
        return {await self.network.spawn(host, ask(key, *arguments)) for key in self.KEYS}

    async def read_all(self):
        return {entry.value for entry in await self.ask_all("read")}

    async def use(self):
        await self.ask_all("write", "old")

    async def check(self, event):
        assert await self.read_all() == {"" if event is full_restart else "old"}
        await self.ask_all("write", "new")
        assert await self.read_all() == {"new"}


class Counters(Program):
    async def run(self, cluster):
        guide = defined_by("leaders-and-shards.md", "async def save")
        functions = {"handle": guide["add"], "save": guide["save"], "restore": guide["restore"]}
        async with rapid.shards(cluster, 8, **{"name": "", **functions}) as self.local[cluster.endpoint]:
            await asyncio.Future()

    async def use(self):
        host = self.members[0].endpoint
        calls = (self.network.spawn(host, self.local[host].call(shard, b"1")) for shard in range(8))
        return {int(await call) for call in calls}

    async def check(self, event):
        counts = await self.use()
        assert counts == ({2} if event in PLANNED else {1} if event is full_restart else {1, 2})


class Tenants(Counters):
    async def start(self):
        await self.serve(defined_by("tutorial.md", "add_middleware")["create_app"])

    async def serve(self, create_app):
        def remember(cluster):
            self.created.append(cluster)
            return cluster

        self.created = []
        self.servers = await self.network.serve(3, lambda member: create_app(lambda: remember(member())))

    @property
    def members(self):
        return [member for member in self.created if member.status.is_ready]

    async def post(self, path):
        async with httpx2.AsyncClient(transport=httpx2.ASGITransport(self.servers[0])) as client:
            return (await client.post(f"http://shop{path}")).raise_for_status().json()

    async def use(self):
        return {await self.post(f"/tenants/{tenant}") for tenant in "abcdefgh"}


class Tickets(Tenants):
    async def start(self):
        database = self.network.remote(tickets.Database())
        await self.serve(lambda member: tickets.create_app(member, database, {}))
        self.sold = []

    async def use(self):
        self.sold += [await self.post(f"/queues/{queue}?buyer=ann") for queue in "abcdefgh"]

    async def check(self, event):
        await self.use()
        assert len(set(self.sold)) == 16


class Fenced(Program):
    async def start(self):
        self.recipe = load_recipe()
        self.db = Database(self.execute, self.recipe)
        await super().start()

    async def run(self, cluster):
        await use_everything(cluster, self.recipe, self.db)

    async def check(self, event):
        before = self.db.count_writes()
        await asyncio.sleep(5)
        assert {row for row, count in self.db.count_writes().items() if count > before[row]} == ROWS
        assert self.db.find_losses() == []


class Orders(Program):
    """The consumers that drain. Their work is a sleep, which is watched here."""

    async def start(self):
        self.interrupted = 0
        await super().start()

    async def run(self, cluster):
        async def handle_order(_seconds):
            try:
                await asyncio.sleep(0.5)
            except asyncio.CancelledError:
                self.interrupted += 1
                raise
            self.local[asyncio.current_task()] = self.network.now

        guide = defined_by("fencing.md", "drain=finish")
        guide["asyncio"] = SimpleNamespace(Lock=asyncio.Lock, Event=asyncio.Event, sleep=handle_order)
        await guide["serve"](cluster)

    async def check(self, event):
        assert sum(at > self.network.now - 1 for at in self.local.values()) == 8
        assert event not in PLANNED or self.interrupted == 0


class Invalidation(Program):
    async def run(self, cluster):
        guide = defined_by("messages.md", "rapid.messages")
        async with rapid.messages(cluster, "cache", guide["handle"], missed=guide["cache"].clear) as peers:
            self.local[cluster.endpoint] = guide["cache"], peers
            await asyncio.Future()

    async def check(self, event):
        async def publish(peers):
            peers.publish(b"key")

        for host, (_, peers) in self.local.items():
            for cache, _ in self.local.values():
                cache[b"key"] = b"stale"
            await self.network.spawn(host, publish(peers))
            await asyncio.sleep(1)
            assert [cache for cache, _ in self.local.values()] == 3 * [{}]


class Schedule(Program):
    async def start(self):
        self.ticks = []
        await super().start()

    async def run(self, cluster):
        guide = defined_by(
            "run-once.md", "rapid.schedule(", print=lambda _, tick, **__: self.ticks.append(tick)
        )
        async with rapid.schedule(cluster, guide["report"], name="report", every=2):
            await asyncio.Future()

    async def check(self, event):
        before = len(self.ticks)
        await asyncio.sleep(6)
        assert len(self.ticks) == before + 3
        assert self.ticks == sorted(set(self.ticks))


PROGRAMS = [Proxy, Pool, Quota, Scraper, Cache, Counters, Tenants, Tickets, Fenced, Orders]
PROGRAMS += [Invalidation, Schedule]


@pytest.mark.parametrize("event", [rolling_restart, full_restart, update, eviction])
@pytest.mark.parametrize("kind", PROGRAMS)
def test_a_program_is_right_after_an_event(kind, event):
    async def main(network):
        program = kind(network, execute)
        await program.start()
        await asyncio.sleep(SETTLE)
        await program.use()
        await event(network, program)
        await wait_for_all(network, program)
        await asyncio.sleep(SETTLE)
        await program.check(event)

    with open_sqlite() as execute:
        VirtualNetwork().run(main)


def test_a_scraper_that_is_cut_off_drops_its_targets_before_the_others_take_them():
    async def main(network):
        program = Scraper(network, None)
        await program.start()
        await asyncio.sleep(SETTLE)
        victim = network.members[0].endpoint
        assert program.local[victim]
        network.isolate(victim)
        for _ in range(60):
            await asyncio.sleep(0.5)
            assert max(program.count_scrapers().values(), default=0) <= 1
        assert (program.local[victim], program.count_scrapers()) == (set(), Counter(program.targets))

    VirtualNetwork().run(main)
