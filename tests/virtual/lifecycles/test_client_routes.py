"""One address that leads to a healthy server is enough for a client, and it tells an outage by its cause."""

import asyncio

import pytest

import rapid
from rapid._member.transport.transport import Transport
from rapid.testing import virtual

from .test_clients import add_clients, agree, find_server, record


def list_outages(changes):
    return [type(change) for change in changes if not isinstance(change, rapid.ViewChange | rapid.ViewGap)]


def allow_only(network, monkeypatch, *reachable):
    """Let clients reach only these addresses. A firewall would also block a balancer's backends."""
    dial, nowhere, dialled = Transport.dial, network.address(), []
    network.isolate(nowhere)

    def divert(transport, endpoint, *arguments):
        if transport.introduction:
            dialled.append(endpoint)
            endpoint = endpoint if str(endpoint) in map(str, reachable) else rapid.Endpoint.parse(nowhere)
        return dial(transport, endpoint, *arguments)

    monkeypatch.setattr(Transport, "dial", divert)
    return dialled


@pytest.mark.first_case
@pytest.mark.parametrize(("end", "in_turn"), [("stop", True), ("crash", False), ("power loss", True)])
@virtual
async def test_a_balancer_with_a_dead_backend_leads_to_the_others(network, monkeypatch, end, in_turn):
    servers, balancer = list(await network.start(3)), network.address()
    network.balance(balancer, servers, in_turn=in_turn)
    allow_only(network, monkeypatch, balancer)
    clients = await add_clients(network, 4, seeds=[balancer])
    seen = [record(network, client) for client in clients]
    for at, server in enumerate(servers):
        await (network.stop(server) if end == "stop" else network.crash(server, silent=end == "power loss"))
        others = [other for other in servers if other is not server]
        await network.until(lambda: others[0].view.size == 2)  # noqa: B023 - awaited here
        await network.until(lambda: agree(others, clients), 5)  # noqa: B023 - awaited here
        servers[at] = await network.restart(server)
        await network.until(lambda: agree(servers, clients))
    assert not any(map(list_outages, seen))


@virtual
async def test_a_short_restart_of_the_balancer_is_no_outage(network, monkeypatch):
    servers, balancer = await network.start(3), network.address()
    allow_only(network, monkeypatch, balancer)
    with network.balance(balancer, servers):
        clients = await add_clients(network, 4, seeds=[balancer])
    seen = [record(network, client) for client in clients]
    busiest, *running = await find_busiest(network, servers)
    await network.crash(busiest)
    await asyncio.sleep(3)
    network.balance(balancer, servers, in_turn=True)
    await network.until(lambda: agree(running, clients), 2)
    assert not any(map(list_outages, seen))


async def find_busiest(network, servers):
    await network.until(lambda: any(server.status.clients for server in servers))
    return sorted(servers, key=lambda server: -server.status.clients)


@pytest.mark.parametrize(("count", "seconds"), [(60, 7), pytest.param(200, 22, marks=pytest.mark.slow)])
@virtual
async def test_the_only_running_seed_of_many_is_found_and_remembered(network, monkeypatch, count, seconds):
    (server,), tunnel = await network.start(1), network.address()
    network.balance(tunnel, [server])
    allow_only(network, monkeypatch, tunnel)
    began, stale = network.now, [f"10.99.0.{number}:7400" for number in range(1, count)]
    clients = await add_clients(network, 3, seeds=[*stale, tunnel])
    assert network.now - began < seconds
    network.sever(clients, server)
    await server.update(set={"a": "b"})
    await network.until(lambda: agree([server], clients), 5 + 1.5)


@virtual
async def test_a_long_outage_costs_few_connections(network, monkeypatch):
    (server,) = await network.start(1)
    closed = [network.address() for _ in range(100)]
    dialled = allow_only(network, monkeypatch, server.endpoint, *closed)
    await add_clients(network, 1, seeds=[server.endpoint, *closed])
    await network.crash(server)
    await asyncio.sleep(20)
    dialled.clear()
    await asyncio.sleep(20)
    assert len(set(dialled)) == 101
    assert len(dialled) <= 8 * 20 + 1


@virtual
async def test_a_client_that_is_cut_off_reports_no_lost_quorum(network):
    servers = await network.start(3)
    (client,) = await add_clients(network, 1)
    seen = record(network, client)
    with network.isolate(client):
        await asyncio.sleep(40)
        assert client.status.state is rapid.MemberState.DISCONNECTED
        assert "timed out" in client.status.reason
        assert all(str(server.endpoint) in seen[-1].reason for server in servers)
        seen_late = record(network, client)
        await network.until(lambda: list_outages(seen_late) == [rapid.Disconnected])
    await network.until(lambda: list_outages(seen) == [rapid.Disconnected, rapid.Reconnected], 10)
    assert (client.status.state, client.status.reason) == (rapid.MemberState.HEALTHY, None)


@pytest.mark.parametrize("was_cut_off", [False, True])
@virtual
async def test_a_client_reports_a_quorum_that_its_servers_have_lost(network, was_cut_off):
    servers = await network.start(3)
    (client,) = await add_clients(network, 1)
    own, *others = await find_server(network, servers)
    seen = record(network, client)
    if was_cut_off:
        cut = network.isolate(client)
    network.suspend(*others)
    await network.until(lambda: own.status.state is rapid.MemberState.QUORUM_LOST)
    if was_cut_off:
        cut.end()
    await network.until(lambda: client.status.state is rapid.MemberState.QUORUM_LOST, 15)
    assert f"{own.endpoint}: it has lost its quorum" in client.status.reason
    network.resume(*others)
    await network.until(lambda: client.status.is_ready and rapid.QuorumRestored in list_outages(seen))
    began = [rapid.Disconnected, rapid.QuorumLost, rapid.Reconnected] if was_cut_off else [rapid.QuorumLost]
    assert list_outages(seen) == [*began, rapid.QuorumRestored]


@pytest.mark.first_case
@virtual(seeds=2)
async def test_a_backend_in_the_minority_is_no_lost_quorum(network, monkeypatch):
    servers, balancer = await network.start(3), network.address()
    network.balance(balancer, servers, in_turn=True)
    allow_only(network, monkeypatch, balancer)
    clients = await add_clients(network, 6, seeds=[balancer])
    seen = [record(network, client) for client in clients]
    lone, *others = await find_busiest(network, servers)
    network.cut(lone, others)
    network.cut(others, lone)
    await network.until(lambda: agree(others, clients), 30)
    await asyncio.sleep(10)
    assert not any(map(list_outages, seen))


@virtual
async def test_a_program_without_an_address_is_a_client_on_its_own_host(network):
    (server,), address = await network.start(1), network.address()

    async def follow():
        async with rapid.Cluster(seeds=[server.endpoint], client=True) as client:
            return client.view

    assert await network.spawn(address, follow()) == server.view


@virtual
async def test_a_slow_server_gets_the_time_that_its_handshake_takes(network):
    await network.start(1)
    network.link(latency=2.2)
    (client,) = await add_clients(network, 1)
    assert client.status.is_ready


@virtual
async def test_the_clients_of_one_process_dial_a_few_at_a_time(network, monkeypatch):
    (server,), address = await network.start(1), network.address()
    network.link(latency=0.1)
    dialled = allow_only(network, monkeypatch, server.endpoint)

    async def follow():
        async with rapid.Cluster(seeds=[server.endpoint], client=True):
            await asyncio.Future()

    for _ in range(12):
        network.spawn(address, follow())
    await asyncio.sleep(0.2)
    assert len(dialled) == 4
    await network.until(lambda: server.status.clients == 12, 2)
    assert len(dialled) == 12
