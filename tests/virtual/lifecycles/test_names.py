"""A witness that lists host names, further addresses of each replica, or answers from a cache."""

import asyncio
import socket

import pytest

import rapid
from rapid import discovery
from rapid._member.seeding.listed_names import ListedNames
from rapid._member.transport import resolver
from rapid.testing import virtual

from .deployment import Deployment
from .platforms import Api, SeparateCaches, SharedCache
from .test_witness import resume, start

FAILS, HANGS = "fails", "hangs"


@pytest.fixture
def records(monkeypatch):
    """The addresses of each name. Other names do not exist."""
    known = {}

    async def getaddrinfo(host, port):
        if (found := known.get(host)) == HANGS:
            await asyncio.sleep(10)
        if found in (None, FAILS, HANGS):
            raise socket.gaierror(socket.EAI_AGAIN if found else socket.EAI_NONAME, "no address")
        return [(0, 0, 0, "", (address, port)) for address in found]

    monkeypatch.setattr(resolver, "getaddrinfo", getaddrinfo)
    return known


@pytest.mark.parametrize(
    ("entries", "me", "expected"),
    [
        ("b a", "b", "a b"),
        ("b A", "B", "a B"),
        ("b a", "10.0.0.1", "10.0.0.2 10.0.0.1"),
        ("all", "a", "10.0.0.1 a fd00::1"),
        ("all", "FD00:0::1", "10.0.0.1 10.0.0.2 FD00:0::1"),
        ("10.0.0.2 10.0.0.1", "b", "b 10.0.0.2"),
        ("absent b", "b", "b"),
        ("absent b", "absent", "b"),
        ("a ailing b", "b", "a b ailing"),
        ("ailing 10.0.0.1", "10.0.0.1", "10.0.0.1 ailing"),
        ("ailing b", "b", ""),
        ("ailing b", "10.0.0.1", ""),
        ("a ailing", "10.0.0.1", ""),
    ],
)
async def test_entries_become_addresses_in_one_order(records, entries, me, expected):
    records.update(a=["10.0.0.2"], b=["10.0.0.1"], all=["fd00::1", "10.0.0.2", "10.0.0.1"], ailing=FAILS)
    listed = [rapid.Endpoint(host, 1) for host in entries.split()]
    found = await ListedNames(60).expand(listed, rapid.Endpoint(me, 1))
    assert [one.host for one in found] == expected.split()


@pytest.mark.parametrize("fault", [None, FAILS, HANGS])
@virtual
async def test_one_name_without_an_address_stops_no_work(network, records, fault):
    service = Deployment(network)
    service.distort = lambda pod, addresses: ["0.shop:7400", *addresses]
    service.scale(1)
    await service.settle(40)
    before, records["0.shop"] = dict(service.owners), fault
    await asyncio.sleep(30)
    assert service.is_whole()
    assert service.owners == before


@virtual
async def test_a_name_whose_look_up_fails_is_not_dropped(network, records):
    service = await start(network, 1)
    (old,), new = list(service.pods), service.create()
    network.isolate(old.address)
    records["old.shop"] = FAILS
    service.distort = lambda pod, addresses: ["old.shop:7400", new.address] if pod is new else addresses
    await asyncio.sleep(40)
    assert set(service.find_workers().values()) == {old}
    assert "old.shop" in new.cluster.status.reason


@virtual
async def test_a_first_address_where_nobody_listens_prevents_no_start_and_no_recovery(network):
    service, unused = Deployment(network), network.address()
    service.distort = lambda pod, addresses: [unused, *addresses]
    service.scale(2)
    await service.settle(40)
    await service.lose(service.pods[:1])
    service.delete(service.pods[0])
    await resume(service)


@virtual
async def test_a_survivor_with_two_listed_addresses_does_not_find_its_own_former_cluster(network):
    service = Deployment(network)
    service.scale(2)
    second = {pod.address: network.address() for pod in service.pods}
    for address, alias in second.items():
        network.balance(alias, [address])
    service.distort = lambda pod, addresses: [*addresses, *map(second.get, addresses)]
    await service.settle(40)
    lost, survivor = service.pods
    await service.lose([lost])
    service.delete(lost)
    await service.settle(30)
    assert survivor.cluster.stats["witnessed_recoveries"] == 1
    assert [one.merging for one in survivor.changes if isinstance(one, rapid.OtherClusterFound)] == [True]


@virtual
async def test_replicas_start_and_scale_behind_a_cache_without_a_restart(network):
    service = SharedCache(network)
    for replicas in (1, 2):
        service.scale(replicas)
        await service.settle()
    assert [(pod.exits, pod.cluster.stats.get("witness_lags", 0)) for pod in service.pods] == [(0, 0)] * 2


@pytest.mark.parametrize(("given", "seconds"), [({}, 44), ({"join_timeout": 6}, 20)])
@virtual
async def test_a_witness_adds_its_wait_to_the_timeout(network, given, seconds):
    seeds = discovery.witness(discovery.static([network.address()]), wait=14)
    with pytest.raises(rapid.JoinError):
        await rapid.Cluster(network.address(), seeds=seeds, settings=rapid.Settings.lan(**given)).start()
    assert network.now == pytest.approx(seconds, abs=1)


@pytest.mark.slow
@virtual
async def test_a_member_warns_when_its_cache_lags_behind_that_of_a_joiner(network):
    service = SeparateCaches(network)
    service.is_local, service.witness_wait = True, None
    for replicas in (1, 2):
        service.scale(replicas)
        await service.settle()
    first, second = service.pods
    stale = [first.address, second.address]
    service.distort = lambda pod, addresses: stale if pod is first else addresses
    service.scale(3)
    await service.settle()
    await asyncio.sleep(10)
    service.distort = None
    await network.until(lambda: first.cluster.status.reason, 40)
    assert first.cluster.stats["witness_lags"]
    assert "the witness lags behind" in network.timeline()
    # stacked caches add up, so five times the lifetime of one cache is too short
    assert "oldest answer" in first.cluster.status.reason


@virtual
async def test_a_pod_that_cannot_reach_the_listed_replicas_founds_no_cluster(network):
    service = Api(network)
    service.scale(2)
    await service.settle()
    lowest = service.pods[0]
    lowest.program.cancel()
    await network.until(lambda: lowest.exits == 1)
    network.isolate(lowest.address)
    await network.until(lambda: lowest.exits == 2, 60)
    assert isinstance(lowest.program.exception(), rapid.JoinError)
