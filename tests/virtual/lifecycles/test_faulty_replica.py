"""With a witness, one faulty replica does not keep the others from forming a cluster, nor make two work."""

import asyncio

import pytest

import rapid
from rapid._member.seeding.seeds import CurrentProvider
from rapid.protocol.join.contacts import Contacts
from rapid.testing import VirtualNetwork, virtual

FORMED_WITHIN = 8.0


class Service:
    """Replicas that run one singleton. ``workers`` has those that run it now."""

    def __init__(self, network, size, *, is_current=True):
        self.network, self.is_current = network, is_current
        self.addresses = sorted((network.address() for _ in range(size)), key=rapid.Endpoint.parse)
        self.listed, self.members, self.workers, self.was_doubled = list(self.addresses), {}, set(), False

    async def look_up(self):
        return self.listed

    def launch(self, addresses, **options):
        """Start replicas, which the platform restarts until they have joined."""

        async def main(address):
            async def work(token):
                self.workers.add(address)
                self.was_doubled |= len(self.workers) > 1
                try:
                    await asyncio.Event().wait()
                finally:
                    self.workers.remove(address)

            provider = CurrentProvider(self.look_up) if self.is_current else self.look_up
            settings = {"seeds": rapid.discovery.witness(provider, wait=14), "cluster_name": "shop"} | options
            while True:
                try:
                    async with (
                        rapid.Cluster(address, **settings) as cluster,
                        rapid.singleton(cluster, work, name="job"),
                    ):
                        self.members[address] = cluster
                        await asyncio.Event().wait()
                except rapid.JoinError:
                    await asyncio.sleep(1)

        for address in addresses:
            self.network.launch(main, address)

    async def until_formed(self, addresses, within=FORMED_WITHIN):
        def is_formed():
            views = [self.members[address].view for address in addresses if address in self.members]
            is_one = len(views) == len(addresses) and len({view.cluster_id for view in views}) == 1
            return is_one and all(view.size >= len(addresses) for view in views)

        await self.network.until(is_formed, within)


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("is_current", [True, False], ids=["api", "dns"])
@pytest.mark.parametrize(("size", "position"), [(3, 0), (3, 2), (9, 0), (9, 1)])
@pytest.mark.parametrize("fault", ["dead node", "broken network", "other name", "no vote"])
@virtual
async def test_the_healthy_replicas_form_a_cluster(network, fault, size, position, is_current):
    service = Service(network, size, is_current=is_current)
    healthy = list(service.addresses)
    faulty = healthy.pop(position)
    if fault in ("dead node", "broken network"):
        network.isolate(faulty)
    if fault != "dead node":
        options = {"other name": {"cluster_name": "blog"}, "no vote": {"votes": False}}
        service.launch([faulty], **options.get(fault, {}))
    service.launch(healthy)
    await service.until_formed(healthy)
    if fault == "other name":
        await network.until(lambda: service.workers, 30)
        assert faulty not in service.members


@pytest.mark.parametrize("fault", ["broken network", "other name"])
@pytest.mark.parametrize("head_start", [1, 30], ids=["waiting", "working"])
@virtual
async def test_work_waits_for_a_faulty_replica_that_has_founded_a_cluster_alone(network, fault, head_start):
    service = Service(network, 3)
    faulty, *healthy = service.addresses
    service.listed = [faulty]
    if fault == "broken network":
        network.isolate(faulty)
    service.launch([faulty], cluster_name="blog" if fault == "other name" else "shop")
    await asyncio.sleep(head_start)
    service.listed = service.addresses
    service.launch(healthy)
    await service.until_formed(healthy)
    await asyncio.sleep(30)
    assert service.workers <= {faulty}
    assert all(faulty in network.status(address).reason for address in healthy)
    service.listed = healthy
    await network.until(lambda: service.workers & {*healthy}, 30)
    assert not service.was_doubled


@virtual
async def test_the_two_clusters_merge_when_the_network_is_repaired(network):
    service = Service(network, 3)
    faulty, *healthy = service.addresses
    service.listed, fault = [faulty], network.isolate(faulty)
    service.launch([faulty])
    await network.until(lambda: service.workers, 30)
    service.listed = service.addresses
    service.launch(healthy)
    await asyncio.sleep(30)
    fault.end()
    await service.until_formed(service.addresses, 30)
    await network.until(lambda: service.workers, 30)
    assert not service.was_doubled


@pytest.mark.first_case
@pytest.mark.parametrize("name", ["", "shop"], ids=["unnamed", "named"])
@pytest.mark.parametrize("is_current", [True, False], ids=["api", "dns"])
@pytest.mark.parametrize("first", [0, 4], ids=["lowest addresses", "highest addresses"])
@virtual
async def test_new_replicas_behind_a_partition_join_the_working_cluster_although_they_are_more(
    network, first, is_current, name
):
    service = Service(network, 7, is_current=is_current)
    old = service.listed = service.addresses[first : first + 3]
    new = [address for address in service.addresses if address not in old]
    service.launch(old, cluster_name=name)
    await network.until(lambda: service.workers, 30)
    cluster_id, fault = service.members[old[0]].view.cluster_id, network.partition(old, new)
    service.listed = service.addresses
    service.launch(new, cluster_name=name)
    await service.until_formed(new, 30)
    await asyncio.sleep(30)
    fault.end()
    await service.until_formed(service.addresses, 60)
    assert service.members[new[0]].view.cluster_id == cluster_id
    assert not any(service.members[address].stats["outranked"] for address in old)
    assert not service.was_doubled


@pytest.mark.slow
@virtual
async def test_evicted_members_that_have_joined_the_new_replicas_return_with_them(network):
    service = Service(network, 9)
    old, evicted, new = service.addresses[:2], service.addresses[2:4], service.addresses[4:]
    service.listed = old + evicted
    service.launch(service.listed, cluster_name="")
    await network.until(lambda: service.workers, 30)
    cluster_id, faults = service.members[old[0]].view.cluster_id, []
    for address in evicted:
        with network.isolate(address):
            await asyncio.sleep(10)
        member = service.members[address]
        await network.until(lambda member=member: member.status.state is rapid.MemberState.EVICTED, 10)
        faults.append(network.isolate(address))
    with network.partition(old, evicted + new):
        service.listed = service.addresses
        service.launch(new, cluster_name="")
        await service.until_formed(new, 30)
        for fault in faults:
            fault.end()
        await service.until_formed(evicted + new, 90)
        await asyncio.sleep(40)
    await service.until_formed(service.addresses, 60)
    assert service.members[new[0]].view.cluster_id == cluster_id
    assert not service.was_doubled


async def count_started_in_half(network):
    """A new release that cannot reach the old one must not look healthy, or its rollout would continue."""
    service = Service(network, 4)
    network.isolate(*service.addresses[2:])
    service.launch(service.addresses[:2])
    await asyncio.sleep(40)
    return len(service.members)


def test_half_of_the_replicas_found_no_cluster_while_the_others_are_silent():
    assert VirtualNetwork().run(count_started_in_half) == 0


def test_half_of_the_replicas_found_a_cluster_if_they_count_as_a_majority(monkeypatch):
    monkeypatch.setattr(Contacts, "has_majority_outside", True)
    assert VirtualNetwork().run(count_started_in_half) == 2
