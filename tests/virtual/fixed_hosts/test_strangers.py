"""Unnamed clusters that meet at a seed's address stay related for as long as that seed is missing."""

import asyncio

import pytest

import rapid
from rapid.protocol.recovery.rivals import Rivals
from rapid.testing import VirtualNetwork
from tests.support.markers import SLOW

SHARDS = 4


class Service:
    """Replicas without a cluster name. ``seeds`` may change while they run."""

    def __init__(self, network, size, seeds=2):
        self.addresses = [network.address() for _ in range(size)]
        self.seeds, self.clusters, self.running = self.addresses[:seeds], {}, []
        for address in self.addresses:
            network.launch(self.run, address)

    async def look_up(self):
        return list(self.seeds)

    async def run(self, address):
        async def work(shard, token):
            self.running.append(shard)
            try:
                await asyncio.Event().wait()
            finally:
                self.running.remove(shard)

        cluster = self.clusters[address] = rapid.Cluster(address, seeds=self.look_up, bootstrap_expect=1)
        async with cluster, rapid.shards(cluster, SHARDS, work, name=""):
            await asyncio.Event().wait()

    def works(self):
        return sorted(self.running) == list(range(SHARDS))

    def list_members(self, address):
        return {str(member.endpoint) for member in self.clusters[address].view.members}


async def meet(network, own_size, other_size):
    """Return two services, after a settled member of the second has become a seed of the first."""
    own, other = Service(network, own_size), Service(network, other_size)
    await asyncio.sleep(60)
    assert own.works()
    assert other.works()
    own.seeds.append(stranger := other.addresses[-1])
    await asyncio.sleep(15)
    assert own.works() != other.works()
    return own, other, stranger


async def end_the_meeting(network, sizes, ending):
    own, other, stranger = await meet(network, *sizes)
    if ending != "stays, unlisted":
        await network.stop(stranger)
    if ending == "is replaced":
        network.launch(own.run, stranger)
    else:
        own.seeds.remove(stranger)
    await asyncio.sleep(20)
    return own.works(), other.works()


@pytest.mark.parametrize("sizes", [(3, 6), pytest.param((6, 4), marks=SLOW)], ids=["outranked", "outranking"])
@pytest.mark.parametrize(
    "ending", [pytest.param("stops, unlisted", marks=SLOW), "stays, unlisted", "is replaced"]
)
def test_both_services_work_again_once_no_seed_links_them(sizes, ending):
    assert VirtualNetwork(seed=1).run(lambda network: end_the_meeting(network, sizes, ending)) == (True, True)


@pytest.mark.slow
def test_a_service_stays_stopped_if_contacts_outlast_their_seed(monkeypatch):
    monkeypatch.setattr(Rivals, "_misses_seed", lambda self, record: True)
    works = VirtualNetwork(seed=1).run(lambda network: end_the_meeting(network, (3, 6), "stops, unlisted"))
    assert works == (False, True)


@pytest.mark.slow
@pytest.mark.parametrize("sizes", [(4, 7), (7, 5)], ids=["outranked", "outranking"])
def test_a_restarted_replica_does_not_follow_a_contact_into_the_other_service(sizes):
    async def main(network):
        own, other, stranger = await meet(network, *sizes)
        await network.stop(stranger)
        for service in (own, other):
            for address in service.addresses[1:3]:
                (await network.stop(address)).end()
                await asyncio.sleep(15)
                assert not (own.works() and other.works()), "the seed may have been one of their own"
        assert own.list_members(own.addresses[0]) == set(own.addresses)
        assert other.list_members(other.addresses[0]) == set(other.addresses) - {stranger}

    VirtualNetwork(seed=1).run(main)


@pytest.mark.slow
@pytest.mark.parametrize("sizes", [(3, 6), (6, 4)], ids=["outranked", "outranking"])
def test_a_seed_that_answers_from_another_address_relates_two_clusters_too(sizes):
    async def main(network):
        own, other = (Service(network, size) for size in sizes)
        await asyncio.sleep(60)
        own.seeds.append(alias := network.address())
        network.balance(alias, other.addresses[-1:])
        await asyncio.sleep(10)
        await network.stop(other.addresses[-1])
        for _ in range(15):
            await asyncio.sleep(1)
            assert not (own.running and other.running)
        own.seeds.remove(alias)
        await network.until(lambda: own.works() and other.works(), timeout=20)

    VirtualNetwork(seed=1).run(main)


def test_two_clusters_of_one_service_keep_one_owner_while_their_seed_moves_to_another_address():
    async def main(network):
        service = Service(network, 8, seeds=1)
        await asyncio.sleep(20)
        stops = [await network.stop(address) for address in service.addresses[:5]]
        with network.partition(service.addresses[:5]):
            for stop in stops:
                stop.end()
            await asyncio.sleep(30)
        await asyncio.sleep(25)
        assert service.works()
        assert len({cluster.view.cluster_id for cluster in service.clusters.values()}) == 2
        await network.stop(service.addresses[0])
        service.seeds[:] = [network.address()]
        for _ in range(45):
            await asyncio.sleep(1)
            assert len(service.running) == len(set(service.running))

    VirtualNetwork(seed=3).run(main)
