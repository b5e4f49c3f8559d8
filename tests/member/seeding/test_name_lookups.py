"""Slow name servers, the targets of SRV records, and how often members resolve their seeds."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack
from random import Random

import pytest

import rapid
from rapid import Endpoint, discovery
from rapid._member.seeding import seeds as seeds_module
from rapid._member.seeding.listed_names import ListedNames
from rapid._member.transport import resolver
from rapid.testing import virtual
from tests.member.transport.authority import CertificateAuthority
from tests.member.transport.name_server import SERVICE, name_server
from tests.support.markers import SLOW
from tests.support.ports import free_port
from tests.support.waiting import until

from .test_seeds import ME, SHORT, at, looking


class Zone:
    """Names in virtual time, which resolve after ``delay``."""

    def __init__(self):
        self.hosts, self.delay, self.asked = {}, 0.0, Counter()

    async def getaddrinfo(self, host, port):
        self.asked[host] += 1
        await asyncio.sleep(self.delay)
        return [(0, 0, 0, "", (address, port)) for address in self.hosts[host]]

    def list(self, name, addresses):
        self.hosts[name] = [Endpoint.parse(address).host for address in addresses]
        return discovery.dns(name, Endpoint.parse(addresses[0]).port)


@pytest.fixture
def zone(monkeypatch):
    zone = Zone()
    monkeypatch.setattr(resolver, "getaddrinfo", zone.getaddrinfo)
    return zone


async def work(shard, token):
    await asyncio.Event().wait()


async def start_three(network, zone, wrap=lambda seeds: seeds):
    addresses = [network.address() for _ in range(3)]
    seeds = wrap(zone.list("shop.test", addresses))
    return await asyncio.gather(*(network.add(address, seeds=seeds) for address in addresses))


@pytest.mark.parametrize("delay", [5.05, 10.05])
@virtual
async def test_members_meet_behind_a_slow_name_server(network, zone, delay):
    zone.delay = delay
    members = await start_three(network, zone)
    await members[0].wait_for(3, timeout=5)
    assert network.now < delay + 7


@pytest.mark.parametrize(("delay", "wait"), [(5.05, 21), pytest.param(10.05, 42, marks=SLOW)])
@virtual
async def test_a_witness_uses_a_slow_answer_that_its_wait_allows(network, zone, delay, wait):
    members = await start_three(network, zone, lambda seeds: discovery.witness(seeds, wait=wait))
    terms = []

    async def record(shard, token):
        terms.append(token)
        await work(shard, token)

    async with rapid.shards(members[0], 1, record, name=""):
        await asyncio.sleep(2 * wait)
        zone.delay = delay
        await asyncio.sleep(3 * wait)
        assert (len(terms), members[0].status.reason) == (1, None)
        assert not members[0].stats.get("seed_lookups_failed")


async def test_a_late_answer_is_used_at_the_next_attempt(names):
    names.addresses, names.held = {"a.example": ["10.0.0.1"]}, asyncio.Event()
    found, _ = looking(discovery.dns("a.example", 7400), SHORT)
    assert await found.addresses(ME) == at("a.example")
    names.held.set()
    await until(lambda: not found._resolving)
    names.held.clear()
    assert await found.addresses(ME) == at("10.0.0.1")


async def count_lookups(zone, seconds):
    zone.asked.clear()
    await asyncio.sleep(seconds)
    return zone.asked.total()


@pytest.mark.slow
@virtual
async def test_only_exclusive_work_or_a_missing_seed_needs_frequent_lookups(network, zone):
    members = await start_three(network, zone)
    await asyncio.sleep(240)
    assert await count_lookups(zone, 120) <= 3 * 120 / 10
    async with rapid.shards(members[0], 1, work, name=""):
        assert await count_lookups(zone, 1) >= 3, "each member looks before the first lease"
        assert await count_lookups(zone, 20) >= 3 * 10
    await network.crash(members[2])
    await members[0].wait_for(predicate=lambda view: view.size == 2)
    assert await count_lookups(zone, 20) >= 2 * 10


@virtual
async def test_a_seed_that_answers_as_a_member_under_another_address_is_no_missing_one(network, zone):
    address, alias = network.address(), network.address()
    network.balance(alias, [address])
    await network.add(address)
    await network.add(seeds=zone.list("shop.test", [alias]))
    await asyncio.sleep(240)
    assert await count_lookups(zone, 120) <= 120 / 10


@pytest.mark.first_case
@pytest.mark.parametrize(("fixed", "named"), [(0, 3), (3, 1), (3, 4)])
@virtual
async def test_an_idle_cluster_absorbs_one_founded_at_a_new_address_of_its_name(network, zone, fixed, named):
    """The first members may have other seeds."""
    first = (await network.start(fixed))[0].endpoint if fixed else None
    seeds = zone.list("shop.test", [address := str(first or network.address())])
    old = [await network.add(None if fixed or number else address, seeds=seeds) for number in range(named)]
    await asyncio.sleep(90)
    for _ in range(2):
        size = old[0].view.size
        assert await count_lookups(zone, 70) < 70 * 0.7
        zone.list("shop.test", [address := network.address()])
        new = [await network.add(address, seeds=seeds), await network.add(seeds=seeds)]
        await asyncio.sleep(25)
        assert [member.view.size for member in new] == [size + 2] * 2


@pytest.mark.parametrize("size", [1, 5, 20, 1000])
def test_the_lookouts_are_few_at_any_size(size):
    """A cluster searches as often as 20 members, at most."""
    random, rounds = Random(1), 2000
    times = [seeds_module.choose_reuse_time(rapid.Settings(), size, random) for _ in range(rounds)]
    assert min(times) + 1.5 * 5 < 20
    assert times.count(min(times)) / rounds * min(size, 20) == pytest.approx(min(size, 4), rel=0.15)


@pytest.mark.parametrize("how", ["in the answer", "by a query", "certificates", "witness"])
async def test_srv_targets_are_resolved_by_the_given_server(names, tmp_path, how):
    async with name_server() as server, AsyncExitStack() as stack:
        ports = {"a.node.test": free_port(), "b.node.test": free_port()}
        server.records = {(f"{name}.", "A"): ["127.0.0.1"] for name in ports}
        server.records[SERVICE, "SRV"] = [f"1 1 {port} {name}." for name, port in ports.items()]
        server.adds_addresses = how == "in the answer"
        seeds, options = discovery.srv(SERVICE, resolver=server.resolver), {}
        assert await seeds() == [Endpoint(*target) for target in ports.items()]
        if how == "certificates":
            options["tls"] = rapid.TLS(**CertificateAuthority(tmp_path).issue(hosts=tuple(ports)))
        for name, port in ports.items():
            member = rapid.Cluster(
                f"127.0.0.1:{port}",
                advertise=f"{name}:{port}" if options else None,
                seeds=discovery.witness(seeds, wait=14) if how == "witness" else seeds,
                bootstrap_expect=1,
                settings=rapid.Settings.local(),
                **options,
            )
            stack.push_async_callback(member.close)
            await member.start()
        await member.wait_for(2, timeout=30)
        assert any(kind == "A" for _, kind in server.asked) != server.adds_addresses


@pytest.mark.parametrize("fails", [False, True])
async def test_a_witness_keeps_a_target_whose_query_fails(names, fails):
    async with name_server() as server:
        server.records = {(SERVICE, "SRV"): ["1 1 1 a.test.", "1 1 1 b.test.", "1 1 1 c.test."]}
        server.records |= {("a.test.", "A"): ["10.0.0.1"], ("b.test.", "AAAA"): ["fd00::2"]}
        server.failing = {"c.test."} if fails else set()
        seeds = discovery.srv(SERVICE, resolver=server.resolver)
        listed = await ListedNames(60, seeds.look_up).expand(await seeds(), Endpoint("10.0.0.1", 1))
    assert listed == at("10.0.0.1", "fd00::2", *["c.test"] * fails, port=1)
