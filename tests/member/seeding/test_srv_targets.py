"""SRV records from slow or partial name servers, and whose addresses their targets get."""

import asyncio
import socket

import pytest
from dns.nameserver import Do53Nameserver

from rapid import discovery
from rapid._member.seeding import srv_records
from rapid._member.seeding.listed_names import ListedNames
from rapid._member.transport import resolver
from tests.member.transport.name_server import SERVICE, name_server

from .test_seeds import ME, SHORT, at, looking

BY_REGISTRY, BY_SYSTEM = at("10.0.0.1"), at("10.0.0.2")


@pytest.fixture
async def registry(names, monkeypatch):
    """A look-up that waits for a dropped query takes longer than any test may."""
    monkeypatch.setattr(srv_records, "GRACE", 0.2)
    async with name_server() as server:
        server.records = {(SERVICE, "SRV"): ["1 1 7400 a.test."], ("a.test.", "A"): ["10.0.0.1"]}
        server.resolver.lifetime = 600
        server.seeds = discovery.srv(SERVICE, resolver=server.resolver)
        yield server


async def expand(registry):
    """Return what a witness lists."""
    async with asyncio.timeout(10):
        return await ListedNames(60, registry.seeds.look_up).expand(await registry.seeds(), ME)


@pytest.mark.parametrize("how", ["by a query", "in the answer", "no AAAA", "no addresses"])
async def test_the_system_has_the_first_word(registry, names, how):
    names.addresses["a.test"] = ["10.0.0.2"]
    registry.adds_addresses = how == "in the answer"
    registry.dropped = {"no AAAA": {"AAAA"}, "no addresses": {"A", "AAAA"}}.get(how, set())
    assert await expand(registry) == BY_SYSTEM
    del names.addresses["a.test"]
    if how == "no addresses":
        assert await expand(registry) == [], "a replica that is gone does not stay listed"
    else:
        assert await expand(registry) == BY_REGISTRY


@pytest.mark.parametrize(("dropped", "listed"), [("AAAA", BY_REGISTRY), ("A", at("fd00::1"))])
async def test_one_kind_of_address_does_not_wait_for_the_other(registry, dropped, listed):
    registry.records["a.test.", "AAAA"] = ["fd00::1"]
    registry.records[SERVICE, "SRV"].append("1 1 7400 gone.test.")
    registry.dropped = {dropped}
    assert await expand(registry) == listed


async def test_a_slow_system_is_awaited_once_and_wins_when_it_answers(registry, names, monkeypatch):
    monkeypatch.setattr(srv_records, "FIRST_WAIT", 0.05)
    names.addresses["a.test"], names.held = ["10.0.0.2"], asyncio.Event()
    assert [await expand(registry) for _ in range(3)] == [BY_REGISTRY] * 3
    assert names.asked == ["a.test"]
    names.held.set()
    assert await expand(registry) == BY_SYSTEM


async def test_a_passing_failure_of_the_system_does_not_bring_other_addresses(registry, names, monkeypatch):
    async def fail(host, port):
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    names.addresses["a.test"] = ["10.0.0.2"]
    found, _ = looking(registry.seeds)
    assert await found.addresses(ME) == BY_SYSTEM
    monkeypatch.setattr(resolver, "getaddrinfo", fail)
    assert await found.addresses(ME) == BY_SYSTEM


async def test_an_answer_that_is_slower_than_a_retry_is_used(registry):
    registry.delay, registry.resolver.timeout = 0.1, 0.02
    assert await expand(registry) == BY_REGISTRY


async def test_a_dead_first_server_costs_one_timeout(registry):
    async with name_server() as dead:
        dead.is_down = True
        registry.resolver.timeout, registry.resolver.lifetime = 0.02, 8
        ports = [server.resolver.port for server in (dead, registry)]
        registry.resolver.nameservers = [Do53Nameserver("127.0.0.1", port) for port in ports]
        assert await registry.seeds() == at("a.test")


async def test_late_records_are_used_at_the_next_attempt(registry):
    registry.delay = 3 * SHORT
    found, _ = looking(registry.seeds, SHORT, as_written=True)
    async with asyncio.timeout(10):
        while not (seeds := await found.addresses(ME)):
            assert found.seed_errors()
    assert seeds == at("a.test")
