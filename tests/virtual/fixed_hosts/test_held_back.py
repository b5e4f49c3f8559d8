"""Real members whose new cluster lacks seeds: what they say, and how the wait ends."""

import asyncio

import pytest

import rapid
from rapid.testing import virtual
from tests.virtual.connections.replicas import Replicas
from tests.virtual.diagnosis.test_remedies import find


class Shop:
    """Three seeds and a worker without ``bootstrap_expect``, with one exclusive job."""

    def __init__(self, network):
        self.network, self.members, self.owners = network, {}, set()
        *self.hosts, self.worker = sorted((network.address() for _ in range(4)), key=rapid.Endpoint.parse)
        self.seeds = self.hosts

    async def run(self, address):
        async def job(_):
            self.owners.add(address)
            try:
                await asyncio.Event().wait()
            finally:
                self.owners.remove(address)

        options = {"votes": False} if address == self.worker else {"bootstrap_expect": 2}
        cluster = self.members[address] = rapid.Cluster(address, seeds=self.seeds, **options)
        async with cluster, rapid.singleton(cluster, job, name=""):
            await asyncio.Event().wait()

    async def start(self):
        for address in (*self.hosts, self.worker):
            self.network.launch(self.run, address)
        await asyncio.sleep(8)
        assert len(self.owners) == 1


@pytest.mark.first_case
@pytest.mark.parametrize("remedy", ["start a seed", "force"])
@virtual
async def test_each_member_says_why_it_waits_and_each_remedy_works(network, remedy):
    await (shop := Shop(network)).start()
    first, *others = shop.hosts
    old = shop.members[first].view.cluster_id
    for host in others:
        await network.restart(host)
    await anext(view async for view in shop.members[first].views() if view.cluster_id != old)
    await network.crash(*others)
    shop.owners -= set(others)
    await asyncio.sleep(15)
    assert not shop.owners
    for status in map(network.status, (first, shop.worker)):
        assert status.work_blocked
        assert f"{others[0]}, {others[1]}, or call force_new_cluster()" in status.reason
        assert any(entry.fields.get("reason") == status.reason for entry in network.events)
    if remedy == "force":
        assert "force_new_cluster()" in (await find(network, "work_blocked", first)).remedy
        await network.spawn(shop.worker, shop.members[shop.worker].force_new_cluster())
    else:
        network.launch(shop.run, others[0])
    await asyncio.sleep(8)
    assert len(shop.owners) == 1
    assert network.status(first).reason is None
    with pytest.raises(rapid.QuorumError):
        await shop.members[first].force_new_cluster()


@virtual
async def test_seeds_count_under_their_other_addresses(network):
    shop = Shop(network)
    shop.seeds = [network.address() for _ in shop.hosts]
    for alias, host in zip(shop.seeds, shop.hosts, strict=True):
        network.balance(alias, [host])
    await shop.start()


@virtual
async def test_a_long_list_of_other_addresses_does_not_delay_the_work(network):
    replicas = Replicas(network, 40)
    replicas.listed = [network.address() for _ in replicas.addresses]
    for alias, host in zip(replicas.listed, replicas.addresses, strict=True):
        network.balance(alias, [host])
    replicas.launch(replicas.addresses, works=True, bootstrap_expect=3)
    await network.until(lambda: replicas.owners, 9.2)  # a new cluster's embargo is 6.6 s


@pytest.mark.parametrize("is_silent", [False, True])
@virtual
async def test_a_first_seed_warns_of_silent_seeds(network, is_silent):
    first, other = seeds = [network.address() for _ in range(2)]
    if is_silent:
        network.partition([first], [other])
    await network.add(first, seeds=seeds)
    found = [one.fields["seeds"] for one in network.events if one.event == "founded beside silent seeds"]
    assert found == [[str(other)]] * is_silent
