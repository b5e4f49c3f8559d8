"""Stops whole members beside failures, in virtual time, and checks the promise of Operating, "Voters"."""

import asyncio
from contextlib import suppress

import rapid
from rapid.testing import VirtualNetwork
from tests.support.internals import run_of

WAYS = "return", "leave", "exception", "cancellation", "SIGTERM", "exit"
EXTRAS = "plain", "work", "non-voters", "witness", "directory", "state"
SHARDS = "abcd"


class Service:
    """Members with shards in a background task, whose drains outlast an urgent exit."""

    def __init__(self, network, *, works=True, drain=5.0, clean_up=0.0):
        self.network, self.works, self.drain, self.clean_up = network, works, drain, clean_up
        self.clusters, self.tasks, self.orders, self.workers = {}, {}, {}, {}
        self.overlaps = []

    def start(self, address, **options):
        self.tasks[address] = self.network.spawn(address, self._main(address, options))

    async def _main(self, address, options):
        order = self.orders[address] = asyncio.Queue()
        with suppress(KeyError):
            async with rapid.Cluster(address, cluster_name="shop", **options) as cluster:
                self.clusters[address] = cluster
                _task = self.works and asyncio.create_task(self._keep_shards(address, cluster))
                if (way := await order.get()) == "exception":
                    raise KeyError
                if way == "leave":
                    await cluster.leave()

    async def _keep_shards(self, address, cluster):
        async def run(shard, token):
            other, lease = self.workers.get(shard, (None, None))
            if other in self.tasks and lease.valid:
                self.overlaps.append((shard, other, address))
            entry = self.workers[shard] = address, cluster.lease
            try:
                await asyncio.Future()
            finally:
                await asyncio.sleep(self.clean_up)
                if self.workers.get(shard) is entry:
                    del self.workers[shard]

        async def drain(shard, token):
            await asyncio.sleep(self.drain)

        async with rapid.shards(cluster, list(SHARDS), run, name="", drain=drain if self.drain else None):
            await asyncio.Future()

    async def stop(self, address, way):
        """End a process, and return the seconds that this took."""
        began, run = self.network.now, run_of(self.clusters[address])
        if way in ("SIGTERM", "exit"):
            # virtual time has neither, so this halts the program and calls what their handlers call
            self.network.block(address, 30)
            ended = run.depart() if way == "SIGTERM" else run.retire()
            await self.network.until(ended.done, 25)
        else:
            self.tasks[address].cancel() if way == "cancellation" else self.orders[address].put_nowait(way)
            await asyncio.wait([self.tasks[address]])
        seconds = self.network.now - began
        await self.crash([address])
        return seconds

    async def crash(self, addresses, *, silent=False):
        for address in addresses:
            del self.tasks[address]
        if addresses:
            await self.network.crash(*addresses, silent=silent)

    def is_whole(self):
        members = [self.clusters.get(address) for address in self.tasks]
        is_agreed = all(one and one.view.size == len(members) and one.status.is_ready for one in members)
        working = sum(address in self.tasks and lease.valid for address, lease in self.workers.values())
        return is_agreed and working == len(SHARDS) * self.works


def list_counts():
    """Return each number of voters, failures and leavers that leaves a survivor."""
    sizes = [(size, failed) for size in range(2, 8) for failed in range((size + 1) // 2)]
    return [(size, failed, leavers) for size, failed in sizes for leavers in range(1, size - failed)]


def check(folder, seed, counts, silent, way, offset, extra):
    """Stop members ``offset`` seconds after the failures. The others must go on in the same cluster."""
    size, failed, leavers = counts
    if offset < 0:  # the leavers no longer count as voters
        failed = min(failed, (size - leavers - 1) // 2)

    async def main(network):
        service = Service(network, works=extra == "work" or (extra != "plain" and seed % 2))
        voters = [network.address() for _ in range(size)]
        others = [network.address() for _ in range(2 * (extra == "non-voters"))]

        async def look_up():
            return voters

        for number, address in enumerate(voters + others):
            options = {"seeds": voters, "votes": address in voters}
            if extra == "state":
                options["state"] = folder / str(number)
            elif extra == "witness":
                options["seeds"] = rapid.discovery.witness(look_up, wait=14)
            elif extra == "directory":
                options["seeds"] = rapid.discovery.directory(folder)
            service.start(address, **options)
        await network.until(service.is_whole, 60)
        await asyncio.sleep(2 + 2 * network.random.random())
        cluster_id = service.clusters[voters[0]].view.cluster_id
        order = network.random.sample(voters, size)
        dead, stopped = order[:failed], order[failed:][:leavers]
        if others and offset >= 0:
            dead.append(network.random.choice(others))
            if failed + leavers == size - 1:
                stopped.append(order[-1])

        async def fail():
            await asyncio.sleep(max(0, -offset))
            await service.crash(dead, silent=silent)

        async def stop(address):
            await asyncio.sleep(max(0, offset) + 0.01)
            await service.stop(address, "leave" if extra == "state" else way)

        await asyncio.gather(fail(), *map(stop, stopped))
        await network.until(service.is_whole, 60)
        assert {service.clusters[address].view.cluster_id for address in service.tasks} == {cluster_id}
        assert not service.overlaps

    VirtualNetwork(seed=seed).run(main)
