"""Runs the replicas of the cache example in virtual time, without HTTP, and checks their keys and values."""

import asyncio
import time
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from math import inf

import rapid
from examples import cache


@dataclass
class Write:
    began: float
    acknowledged: float = inf
    is_lost: bool = False
    clock: int = 0
    """The wall clock of its host when it began."""
    known: cache.Entry = cache.MISSING
    """The newest entry that its owners held, if one view lasted for the whole write."""


@dataclass(eq=False)
class Replica:
    """One process. It counts as killed if it has ended without a complete drain."""

    address: str
    cache: cache.Cache
    task: asyncio.Task = field(default_factory=asyncio.current_task)
    has_drained: bool = False


class Service:
    def __init__(self, network):
        self.network = network
        self.programs, self.replicas, self.errors = [], [], []
        self.sick = set()
        self.writes = defaultdict(dict)
        """For each key, its writes by their values, which are unique."""
        self.excused = 0
        """The acknowledged writes whose holders were all killed."""
        self.misdated = 0
        """The acknowledged writes that lost to an earlier one by a wrong clock, unknown to their owners."""
        self._numbers = count()

    @property
    def running(self):
        return [replica for replica in self.replicas if not replica.task.done()]

    def launch(self):
        self.programs.append(program := self.network.launch(self._run))
        return program

    async def start(self, size):
        for _ in range(size):
            self.launch()
            await self.network.until(lambda: len(self.running) == len(self.programs))
        await asyncio.sleep(2)
        return tuple(self.programs)

    async def _run(self, address):
        seeds = [replica.address for replica in self.running]

        async def is_healthy():
            return address not in self.sick

        async with rapid.Cluster(address, seeds=seeds, self_check=is_healthy) as cluster:
            stop = cache.catch_signals()
            try:
                async with cache.replicate(cluster) as local:
                    self.replicas.append(replica := Replica(address, local))
                    await stop.wait()
                replica.has_drained = True
            except cache.DrainError as error:
                self.errors.append(error)

    async def write(self, key, replica=None, padding=0):
        """Write a new value through a replica, and return whether it was acknowledged."""
        replica = replica or self.network.random.choice(self.running)
        value = f"{next(self._numbers)}{'.' * padding}"
        write = self.writes[key][value] = Write(self.network.now)

        async def put():
            view, write.clock = replica.cache.view, time.time_ns()
            owners = {str(owner.endpoint) for owner in cache.ring_of(view).owners(key)}
            held = [
                one.cache.entries.get(key, cache.MISSING) for one in self.running if one.address in owners
            ]
            with suppress(TimeoutError, rapid.StateError):  # the replica has stopped serving
                await asyncio.wait_for(replica.cache.write(key, value), cache.REQUEST_TIMEOUT)
                write.acknowledged = self.network.now
                if replica.cache.view is view:
                    write.known = max(held, default=cache.MISSING)

        await asyncio.wait([self.network.spawn(replica.address, put())])
        return write.acknowledged < inf

    async def fill(self, size, padding=0):
        keys = [f"key{number}" for number in range(size)]
        assert all(await asyncio.gather(*(self.write(key, padding=padding) for key in keys)))
        return keys

    async def keep_writing(self, keys):
        async with asyncio.TaskGroup() as writes:
            while True:
                writes.create_task(self.write(self.network.random.choice(keys)))
                await asyncio.sleep(self.network.random.expovariate(4))

    async def keep_checking(self):
        while True:
            self.check()
            await asyncio.sleep(0.25)

    def find_winner(self, key):
        """Return the entry that the running replicas will agree on."""
        return max(replica.cache.entries.get(key, cache.MISSING) for replica in self.running)

    def check(self):
        """Assert that only a concurrent or later write has replaced an acknowledged one."""
        for key, writes in self.writes.items():
            winner = self.find_winner(key)
            ended = -inf if winner == cache.MISSING else writes[winner.value].acknowledged
            for value, write in writes.items():
                is_later = value != winner.value and ended <= write.began
                if is_later and write.acknowledged < inf and not write.is_lost:
                    if len(killed := self._list_killed_holders(key, write)) >= 2:
                        self.excused += 1
                    else:
                        is_misdated = winner.written > write.clock and winner > write.known
                        assert is_misdated, f"{key} is {winner}, after {value!r}: {write}; killed: {killed}"
                        self.misdated += 1
                    write.is_lost = True

    def _list_killed_holders(self, key, write):
        """Return the replicas that were killed with this write, or with one that may have replaced it."""
        return [
            replica.address
            for replica in self.replicas
            if replica.task.done() and not replica.has_drained and key in replica.cache.entries
            if self.writes[key][replica.cache.entries[key].value].acknowledged >= write.began
        ]

    async def check_at_rest(self):
        """Assert also that exactly its two owners hold each key, and that a read finds it."""
        await asyncio.sleep(10)
        self.check()
        for key in self.writes:
            reader, winner = self.network.random.choice(self.running), self.find_winner(key)
            assert await self.network.spawn(reader.address, reader.cache.read(key)) == winner
            owners = cache.ring_of(reader.cache.view).owners(key)
            held = {one.address: one.cache.entries[key] for one in self.running if key in one.cache.entries}
            assert len(owners) == 2
            assert held == {str(owner.endpoint): winner for owner in owners if winner != cache.MISSING}
