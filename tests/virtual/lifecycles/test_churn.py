"""Ten joins, leaves or updates a second delay no work."""

import asyncio
from contextlib import suppress

import pytest

import rapid
from rapid.testing import VirtualNetwork

SHARDS = 6


async def update(network, seeds):
    async with rapid.Cluster(network.address(), seeds=seeds, votes=False) as cluster:
        while True:
            await asyncio.gather(
                cluster.update(metadata={"at": str(network.now)}),
                asyncio.sleep(network.random.expovariate(10)),
            )


async def pass_workers(network, seeds, stay):
    async def worker(address):
        with suppress(rapid.JoinError):
            async with rapid.Cluster(address, seeds=seeds, votes=False):
                await asyncio.sleep(stay * network.random.uniform(0.5, 1.5))

    while True:
        network.launch(worker)
        await asyncio.sleep(network.random.expovariate(5))


class Service:
    """Three servers with shards and a schedule, beside a stream of views."""

    def __init__(self, network):
        self.network, self.seeds = network, [network.address() for _ in range(3)]
        self.clusters, self.owners, self.delays, self.overlaps = {}, {}, [], []

    async def start(self, stay):
        network = self.network
        for address in self.seeds:
            network.launch(self.serve, address)
        await network.until(lambda: len(self.owners) == SHARDS and self.delays)
        self.delays.clear()
        if stay is None:
            self.stream = network.launch(lambda address: update(network, self.seeds))
        else:
            self.stream = asyncio.create_task(pass_workers(network, self.seeds, stay))
        await asyncio.sleep(4)

    async def serve(self, address):
        async def work(shard, token):
            self.overlaps += [shard] * (shard in self.owners)
            self.owners[shard] = address
            try:
                await asyncio.Event().wait()
            finally:
                self.owners.pop(shard, None)

        async def job(tick, token):
            self.delays.append((self.network.wall_clock() - tick).total_seconds())

        async with (
            rapid.Cluster(address, seeds=self.seeds) as self.clusters[address],
            rapid.shards(self.clusters[address], SHARDS, work, name=""),
            rapid.schedule(self.clusters[address], job, name="report", every=2),
        ):
            await asyncio.Event().wait()

    async def time_move(self, address):
        """Return the seconds until all shards run on the other servers."""
        began, owners = self.network.now, self.owners
        await self.network.until(lambda: len(owners) == SHARDS and address not in owners.values())
        assert not self.overlaps
        return self.network.now - began


STREAMS = pytest.mark.parametrize(
    "stay", [None, 0.3, pytest.param(3, marks=pytest.mark.slow)], ids=["updates", "scripts", "workers"]
)


@pytest.mark.first_case
@STREAMS
def test_ticks_run_on_time_and_a_stopping_server_hands_off_its_shards(stay):
    async def main(network):
        await (service := Service(network)).start(stay)
        await asyncio.sleep(4.5)
        assert len(service.delays) >= 4
        assert max(service.delays) < 1
        began = network.now
        await network.stop(owner := service.owners[0])
        await service.time_move(owner)
        assert network.now - began < 2

    VirtualNetwork(seed=0).run(main)


@pytest.mark.first_case
@STREAMS
def test_the_shards_of_a_server_without_power_move_in_one_and_a_half_times_the_usual_9_s(stay):
    async def main(network):
        await (service := Service(network)).start(stay)
        await network.crash(owner := service.owners[0], silent=True)
        service.owners = {shard: at for shard, at in service.owners.items() if at != owner}
        assert await service.time_move(owner) < 13.5

    VirtualNetwork(seed=0).run(main)


@pytest.mark.parametrize("workers", [1, pytest.param(25, marks=pytest.mark.slow)])
def test_a_worker_whose_only_seed_restarts_with_a_wrong_name_stops_no_shard(workers):
    async def main(network):
        service = Service(network)
        seeds = service.seeds
        for address in seeds:
            network.launch(service.serve, address)
        await network.until(lambda: len(service.owners) == SHARDS)
        await asyncio.gather(*(network.add(seeds=seeds[:1], votes=False) for _ in range(workers)))
        await network.stop(seeds[0])
        # a process that the library has halted ends without its finally clauses
        service.owners = {shard: at for shard, at in service.owners.items() if at != seeds[0]}

        async def misnamed():
            async with rapid.Cluster(seeds[0], seeds=seeds, cluster_name="shpo"):
                pass

        network.spawn(seeds[0], misnamed())
        await service.time_move(seeds[0])
        for _ in range(15):
            await asyncio.sleep(1)
            assert len(service.owners) == SHARDS

    VirtualNetwork(seed=0).run(main)
