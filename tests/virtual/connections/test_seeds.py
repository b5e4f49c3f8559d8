"""Seeds as people give them: one balanced address, and paths that lose large packets."""

import asyncio
import secrets

import pytest

import rapid
from rapid.testing import virtual
from tests.support.markers import SLOW
from tests.virtual.connections.service import Service


@pytest.mark.each_value
@pytest.mark.parametrize("count", [2, 5])
@pytest.mark.parametrize("in_turn", [False, True])
@pytest.mark.parametrize("pause", [0, 8])
@pytest.mark.parametrize(
    "options", [{}, pytest.param({"cluster_name": "shop"}, marks=SLOW), {"bootstrap_expect": 2}]
)
@virtual(strict=True)
async def test_replicas_behind_one_address_form_one_cluster(network, count, in_turn, pause, options) -> None:
    service, seed, addresses = Service(network), network.address(), [network.address() for _ in range(count)]
    network.balance(seed, addresses, in_turn=in_turn)

    async def start(number, address):
        await asyncio.sleep(number * pause)
        return await network.add(address, app=service, seeds=[seed], **options)

    members = await asyncio.gather(*(start(*numbered) for numbered in enumerate(addresses)))
    await network.until(lambda: len(service.owners) == 24 and all(m.view.size == count for m in members), 20)
    joiner = await network.add(seeds=[seed], **options)
    assert joiner.view.size == count + 1


@virtual(seeds=5)
async def test_a_later_replica_joins_although_it_reaches_itself_first(network) -> None:
    seed, address = network.address(), network.address()
    first = await network.add()
    network.balance(seed, [address, address, address, first], in_turn=True)
    assert (await network.add(address, seeds=[seed])).view.size == 2


@virtual
async def test_clusters_merge_once_the_balancer_shows_them_to_each_other(network) -> None:
    seed, members = network.address(), []
    for address in network.address(), network.address():
        with network.balance(seed, [address]):
            network.partition(address)
            members.append(await network.add(address, seeds=[seed]))
            await asyncio.sleep(60)
    network.heal()
    network.balance(seed, members)
    await network.until(lambda: all(one.view.size == 2 for one in members), 60)
    await network.until(lambda: any(one.stats["balanced_addresses"] for one in members), 60)


@virtual
async def test_a_second_address_of_one_process_is_seldom_dialled_again(network) -> None:
    seed, first = network.address(), await network.add()
    network.balance(seed, [first])
    second = await network.add(seeds=[seed])
    await asyncio.sleep(30)
    before = first.stats["streams_accepted"]
    await asyncio.sleep(60)
    assert first.stats["streams_accepted"] - before <= 6
    assert not second.stats["balanced_addresses"]


@pytest.mark.parametrize(
    ("members", "joiners", "size"), [(1, 1, 1400), (2, 2, 1400), pytest.param(1, 20, 8000, marks=SLOW)]
)
@virtual(strict=True)
async def test_joiners_that_cannot_receive_the_view_stay_out(network, members, joiners, size) -> None:
    metadata = {"key": secrets.token_hex(800)}
    running = await (service := Service(network)).start(members, metadata=metadata)
    addresses = [network.address() for _ in range(joiners)]
    with network.limit_packets(None, addresses, size=size):
        joins = (network.add(address, metadata=metadata) for address in addresses)
        errors = await asyncio.gather(*joins, return_exceptions=True)
    assert all(isinstance(error, rapid.JoinError) for error in errors)
    assert any("MTU" in str(error) for error in errors)
    assert service.runs_on(running)
    assert (await network.add(addresses[0])).view.size == members + 1
