"""No work stands still beside a quorum: a member that gets no lease while others do loses its work."""

import asyncio
import secrets

import pytest

import rapid
from rapid.testing import virtual
from tests.virtual.connections.service import SHARDS, Service, list_removed

STATED = 31
"""The manual's bound, in seconds."""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("victim", "reject", "durable"), [(0, False, False), (1, True, False), (2, False, True)]
)
@virtual(strict=True)
async def test_a_member_that_cannot_connect_out_loses_its_work(network, victim, reject, durable) -> None:
    members = await (service := Service(network)).start(3, durable=durable)
    others = [one for one in members if one is not members[victim]]
    with network.firewall(members[victim], None, reject=reject):
        network.sever(members[victim], None)
        await network.until(lambda: service.runs_on(others), STATED)
        for member in others:
            await service.lock(member, 10)
        version = others[0].view.version
        await asyncio.sleep(40)
        assert others[0].view.version == version
    await network.until(lambda: service.runs_on(members))
    assert list_removed(network) == {network.name(members[victim])}


@pytest.mark.slow
@virtual(strict=True)
async def test_its_observers_need_no_work_of_their_own(network) -> None:
    await network.start(3)
    a, b = await (service := Service(network)).start(2, votes=False)
    network.firewall(a, None)
    network.sever(a, None)
    await network.until(lambda: service.runs_on([b]), STATED)


@virtual(strict=True)
async def test_a_member_that_cannot_receive_a_view_loses_its_work(network) -> None:
    a, b, c = await (service := Service(network)).start(3)
    network.limit_packets(None, c)
    await a.update(metadata={"key": secrets.token_hex(800)})
    await network.until(lambda: service.runs_on([a, b]), STATED)
    version = a.view.version
    await asyncio.sleep(40)
    assert a.view.version == version


@virtual(strict=True)
async def test_a_member_that_cannot_ask_its_witness_loses_its_work(network) -> None:
    addresses, blind, service = [network.address() for _ in range(3)], set(), Service(network)

    def add(address):
        async def listed():
            if address in blind:
                raise OSError("no answer")
            return addresses

        return network.add(address, app=service, seeds=rapid.discovery.witness(listed, wait=14))

    a, b, c = await asyncio.gather(*map(add, addresses))
    await network.until(lambda: service.runs_on([a, b, c]))
    blind.add(addresses[2])
    await network.until(lambda: len(service.owners) < SHARDS)
    await network.until(lambda: service.runs_on([a, b]), STATED)
    version = a.view.version
    await asyncio.sleep(40)
    assert a.view.version == version
    blind.clear()
    await network.until(lambda: service.runs_on([a, b, c]))


@pytest.mark.slow
@virtual(strict=True)
async def test_nobody_is_removed_while_no_member_gets_a_lease(network) -> None:
    addresses, service = [network.address() for _ in range(3)], Service(network)
    answer = list(addresses)

    async def listed():
        return answer

    seeds = rapid.discovery.witness(listed, wait=14)
    members = await asyncio.gather(*(network.add(one, app=service, seeds=seeds) for one in addresses))
    await network.until(lambda: service.runs_on(members))
    answer.clear()
    await asyncio.sleep(60)
    assert not service.owners
    answer += addresses
    await network.until(lambda: service.runs_on(members))
    assert not any(one.stats["starved_subjects"] for one in members)
    assert not list_removed(network)


@pytest.mark.slow
@virtual(strict=True)
async def test_one_blocked_link_removes_nobody(network) -> None:
    members = await (service := Service(network)).start(3)
    for a, b in zip(members, members[1:] + members[:1], strict=True):
        with network.firewall(a, b):
            network.sever(a, b)
            await asyncio.sleep(STATED)
            assert service.runs_on(members)
        await asyncio.sleep(20)
    assert not list_removed(network)


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [7, 25])
@virtual(strict=True)
async def test_no_owner_is_removed_after_an_outage_of_the_whole_network(network, seconds) -> None:
    members = await (service := Service(network)).start(4)
    with network.link(loss=1):
        await asyncio.sleep(seconds)
    await asyncio.sleep(STATED)
    assert service.runs_on(members)
    assert not list_removed(network)
