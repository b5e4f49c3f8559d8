"""A client follows the views and makes calls from outside the cluster, whose work it never disturbs."""

import asyncio
import pickle
from collections import Counter
from itertools import pairwise

import pytest

import rapid
from rapid import discovery
from rapid.testing import virtual


async def add_clients(network, count, **options):
    return await asyncio.gather(*(network.add(client=True, **options) for _ in range(count)))


def agree(servers, clients):
    views = {one.view for one in (*servers, *clients)} if all(c.status.is_ready for c in clients) else ()
    return len(views) == 1 and servers[0].view.size == len(servers)


def record(network, cluster):
    changes, reader = [], cluster.changes()

    async def follow():
        async for change in reader:
            changes.append(change)

    network.spawn(cluster, follow())
    return changes


def versions(changes):
    return [one.view.version for one in changes if isinstance(one, rapid.ViewChange | rapid.ViewGap)]


async def find_server(network, servers):
    """Return the server of the only client, and the others."""
    await network.until(lambda: sum(one.status.clients for one in servers) == 1)
    return sorted(servers, key=lambda one: -one.status.clients)


class Service:
    """Shards with state, and a schedule."""

    def __init__(self, network):
        self.network, self.starts, self.ticks, self.workers = network, [], [], set()

    async def __call__(self, cluster):
        async def work(shard, token):
            self.starts.append(shard)
            self.workers.add(cluster.endpoint)
            await asyncio.Future()

        async def handle(shard, payload, token):
            await asyncio.sleep(float(payload or 0))
            return str(cluster.endpoint).encode()

        async def tick(at, token):
            self.workers.add(cluster.endpoint)
            self.ticks.append(self.network.now)

        async with (
            rapid.shards(cluster, 12, work, handle=handle, name="shards"),
            rapid.singleton(cluster, lambda token: work(None, token), name="one", oldest=True),
            rapid.schedule(cluster, tick, every=1, name="tick"),
        ):
            await asyncio.Future()

    async def start(self):
        servers = await self.network.start(3, app=self)
        await asyncio.sleep(20)
        assert len(set(self.starts)) == 13
        return servers


@pytest.mark.first_case
@pytest.mark.parametrize("fault", ["no route to one", "frozen", "crashed", "come and go", "lossy"])
@virtual
async def test_no_fault_of_clients_disturbs_the_servers(network, fault):
    service = Service(network)
    servers = await service.start()
    changes, starts, ticks = record(network, servers[1]), len(service.starts), len(service.ticks)
    clients = await add_clients(network, 20)
    if fault == "no route to one":
        network.cut(clients, servers[0])
        network.cut(servers[0], clients)
    elif fault == "frozen":
        network.suspend(*clients)
    elif fault == "crashed":
        await network.crash(*clients, silent=True)
    elif fault == "lossy":
        network.link(clients, servers, loss=0.5)
    for _ in range(20):
        if fault == "come and go":
            await network.stop(*await add_clients(network, 10))
        await asyncio.sleep(1)
    assert not any(one.joined or one.removed or one.updated for one in changes[1:])
    assert len(service.starts) == starts
    assert max(b - a for a, b in pairwise([*service.ticks[ticks - 1 :], network.now])) < 1.5
    if fault == "no route to one":
        await network.until(lambda: agree(servers, clients), 2)


@pytest.mark.first_case
@virtual(seeds=3)
async def test_a_client_sees_each_view_of_the_servers_through_a_rolling_restart(network):
    servers = list(await network.start(3))
    witness = await network.add(votes=False)
    (client,) = await add_clients(network, 1)
    network.firewall(None, client)
    expected, seen = record(network, witness), record(network, client)
    for _ in range(3):
        for at, server in enumerate(servers):
            await network.stop(server)
            servers[at] = await network.restart(server)
            await servers[at].update(set={"round": str(network.now)})
    await network.until(lambda: agree([*servers, witness], [client]))
    await asyncio.sleep(1)
    assert len(seen) > 27
    assert seen == expected
    assert (client.me, client.endpoint.port) == (None, 0)


@virtual
async def test_a_client_that_falls_behind_the_history_gets_one_gap(network):
    (server,) = await network.start(1)
    (client,) = await add_clients(network, 1)
    seen = record(network, client)
    with network.isolate(client):
        for number in range(100):
            await server.update(set={"n": str(number)})
        await network.until(lambda: not client.status.is_ready, 12)
        assert (client.status.state, client.view.version) == (rapid.MemberState.DISCONNECTED, 1)
        assert f"{server.endpoint}: timed out" in (reason := client.status.reason)
    await network.until(lambda: len(seen) == 4)
    assert seen[1:] == [rapid.Disconnected(1, reason), rapid.ViewGap(server.view, 99), rapid.Reconnected(101)]
    assert client.status.reason is None


@pytest.mark.first_case
@pytest.mark.parametrize(
    ("fault", "seconds"), [("crash", 1), ("stop", 1), ("suspend", 5), ("power loss", 5), ("minority", 20)]
)
@virtual(seeds=3)
async def test_a_client_moves_to_another_server_without_its_seed(network, fault, seconds):
    seed, *servers = await network.start(4)
    (client,) = await add_clients(network, 1, seeds=[seed.endpoint])
    await network.stop(seed)
    own, *others = await find_server(network, servers)
    seen = record(network, client)
    if fault == "suspend":
        network.suspend(own)
    elif fault == "minority":
        network.cut(own, others)
        network.cut(others, own)
    elif fault == "stop":
        await network.stop(own)
    else:
        await network.crash(own, silent=fault == "power loss")
    await network.until(lambda: others[0].view.size == 2)
    await network.until(lambda: agree(others, [client]), seconds)
    assert all(isinstance(change, rapid.ViewChange) for change in seen)


@virtual(seeds=3)
async def test_a_client_never_goes_back_to_the_view_of_a_server_that_lags(network):
    servers = await network.start(3)
    (client,) = await add_clients(network, 1)
    own, other, behind = await find_server(network, servers)
    seen = record(network, client)
    network.cut([own, other], behind)
    await own.update(set={"a": "b"})
    await network.until(lambda: client.view == own.view)
    network.isolate(own, other)
    await network.until(lambda: not client.status.is_ready)
    assert versions(seen) == sorted(set(versions(seen)))
    assert client.view.version > behind.view.version


@pytest.mark.first_case
@pytest.mark.parametrize("end", ["stop", "stop in turn", "crash", "power loss"])
@pytest.mark.parametrize("addresses", ["same", "new"])
@virtual(seeds=2)
async def test_clients_outlive_a_full_restart(network, end, addresses):
    servers = await network.start(3)
    clients = await add_clients(network, 5)
    network.firewall(None, clients)
    before = servers[0].view.cluster_id
    if end == "stop":
        await network.stop(*servers)
    elif end == "stop in turn":
        for server in servers:
            await network.stop(server)
    else:
        await network.crash(*servers, silent=end == "power loss")
    await asyncio.sleep(60)
    assert all(one.view.cluster_id == before and not one.status.is_ready for one in clients)
    if addresses == "same":
        servers = await asyncio.gather(*map(network.restart, servers))
    else:
        servers = await network.start(3)
    await network.until(lambda: agree(servers, clients), 12)
    assert servers[0].view.cluster_id != before


@pytest.mark.slow
@pytest.mark.parametrize("end", ["stop", "crash"])
@pytest.mark.parametrize("durable", [False, True])
@virtual(seeds=2)
async def test_clients_follow_many_immediate_restarts_of_fixed_seeds(network, end, durable):
    seeds = [network.address() for _ in range(3)]
    options = {"seeds": seeds, "bootstrap_expect": None}
    servers = await asyncio.gather(*(network.add(seed, durable=durable, **options) for seed in seeds))
    clients = await add_clients(network, 4, **options)
    for _ in range(6):
        await getattr(network, end)(*servers)
        servers = await asyncio.gather(*map(network.restart, servers))
        await network.until(lambda: agree(servers, clients), 20)  # noqa: B023 - awaited here


@virtual
async def test_a_client_shares_the_witness_of_its_servers_which_does_not_list_it(network):
    listed = []
    options = {"seeds": discovery.witness(listed.copy, wait=40), "bootstrap_expect": None}

    async def deploy():
        listed[:] = [network.address() for _ in range(3)]
        return await asyncio.gather(*(network.add(address, **options) for address in listed))

    servers = await deploy()
    clients = await add_clients(network, 2, **options)
    await network.crash(*servers)
    servers = await deploy()
    await network.until(lambda: agree(servers, clients))


@pytest.mark.first_case
@virtual(seeds=2)
async def test_clients_can_start_before_their_servers(network):
    seeds = [network.address() for _ in range(3)]
    options = {"seeds": seeds, "bootstrap_expect": None}
    early = asyncio.ensure_future(add_clients(network, 12, **options))
    await asyncio.sleep(10)
    servers = await asyncio.gather(*(network.add(seed, **options) for seed in seeds))
    clients = await early
    await network.until(lambda: agree(servers, clients), 5)


@virtual(seeds=2)
async def test_a_client_reaches_a_large_cluster_through_its_seed_alone(network):
    seed, *others = await network.start(12)
    (client,) = await add_clients(network, 1, seeds=[seed.endpoint])
    network.firewall(client, others)
    await network.stop(seed)
    seed = await network.restart(seed)
    await network.until(lambda: agree([seed, *others], [client]), 15)


@virtual
async def test_a_seed_lookup_that_hangs_delays_no_failover(network):
    servers, asked = await network.start(3), []

    async def seeds():
        asked.append(None)
        return [servers[0].endpoint] if len(asked) == 1 else await asyncio.Future()

    (client,) = await add_clients(network, 1, seeds=seeds)
    await network.crash(servers[0])
    await network.until(lambda: agree(servers[1:], [client]), 1.5)


@pytest.mark.parametrize("pinned", [False, True])
@virtual
async def test_a_client_follows_a_forced_cluster_that_has_none_of_its_seeds(network, pinned):
    survivor, *others = await network.start(3)
    options = {"cluster_id": survivor.view.cluster_id} if pinned else {}
    clients = await add_clients(network, 2, seeds=[others[0].endpoint], **options)
    await network.crash(*others, silent=True)
    await network.until(lambda: not any(one.status.is_ready for one in (survivor, *clients)))
    await survivor.force_new_cluster()
    await network.until(lambda: agree([survivor], clients))


@virtual
async def test_a_client_ignores_another_service_at_the_address_of_a_former_member(network):
    seed, other = await network.start(2)
    (client,) = await add_clients(network, 1, seeds=[seed.endpoint])
    view = client.view
    await network.crash(seed, other)
    await network.add(other.endpoint, seeds=[])
    await asyncio.sleep(30)
    assert client.view == view
    assert f"{other.endpoint}: it is in another cluster" in client.status.reason


@virtual(seeds=3)
async def test_a_client_stays_with_its_cluster_when_its_seed_founds_another(network):
    seed, *others = await network.start(3)
    (client,) = await add_clients(network, 1, seeds=[seed.endpoint])
    network.link(client, others, latency=0.5)
    network.cut(seed, others)
    network.cut(others, seed)
    await network.crash(seed)
    await network.add(seed.endpoint, seeds=[])
    await asyncio.sleep(30)
    assert agree(others, [client])


@virtual
async def test_a_client_returns_to_an_earlier_cluster_whose_view_has_not_changed(network):
    blue, green = [await network.add(network.address(), seeds=[]) for _ in range(2)]
    seeds = [blue.endpoint]
    (client,) = await add_clients(network, 1, seeds=seeds.copy)
    for old, new in ((blue, green), (green, blue)):
        seeds[:] = [new.endpoint]
        with network.isolate(old):
            await network.until(lambda: agree([new], [client]), 30)  # noqa: B023 - awaited here


@virtual(seeds=2)
async def test_a_client_goes_with_its_server_into_the_cluster_that_it_merges_with(network):
    servers = await network.start(3, cluster_name="shop")
    address = network.address()
    with network.partition(servers):
        stray = await network.add(address, seeds=[address, servers[0].endpoint], cluster_name="shop")
        client = await network.add(client=True, seeds=[address], cluster_name="shop")
    await network.until(lambda: agree([*servers, stray], [client]), 60)


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"cluster_name": "other"}, "its cluster_name is 'shop'"),
        ({"cluster_id": "ab" * 16}, "another cluster"),
    ],
)
@virtual
async def test_a_client_of_another_cluster_fails_with_the_cause(network, options, cause):
    await network.add(cluster_name="shop")
    began = network.now
    with pytest.raises(rapid.JoinError, match=cause):
        await network.add(client=True, **{"cluster_name": "shop", **options})
    assert network.now - began == pytest.approx(30, abs=1)


@pytest.mark.slow
@virtual
async def test_clients_spread_over_the_servers_and_return_to_a_restarted_one(network):
    first, *others = await network.start(3)
    await add_clients(network, 45)
    await network.until(lambda: sum(one.status.clients for one in (first, *others)) == 45, 2)
    assert min(one.status.clients for one in (first, *others)) >= 5
    await network.stop(first)
    first = await network.restart(first)
    await asyncio.sleep(600)
    assert first.status.clients >= 5


@virtual
async def test_a_client_logs_each_new_cause_of_an_outage_once(network):
    server = await network.add()
    await add_clients(network, 1, seeds=[server.endpoint])
    await network.crash(server)
    await asyncio.sleep(30)
    await network.add(server.endpoint, seeds=[], cluster_name="other")
    await asyncio.sleep(30)
    lines = [line for line in network.timeline().splitlines() if "has no current view" in line]
    assert ["cluster_name" in line for line in lines] == [False, True]


@virtual(seeds=2)
async def test_a_client_that_runs_the_servers_program_gets_no_work_and_calls_the_owners(network):
    service = Service(network)
    servers = await service.start()
    (client,) = await add_clients(network, 1, app=service)
    network.firewall(None, client)

    async def call_all():
        async with rapid.shards(client, 12, name="shards") as shards:
            found = [(await shards.call(n, b"")).decode() for n in range(12)]
            assert found == [str(shards.owner(n).endpoint) for n in range(12)]
            return set(found)

    assert len(await network.spawn(client, call_all())) > 1
    assert not (await anext(client.ring_changes(range(100)))).gained
    assert [one.name for one in await client.schedules()] == ["tick"]
    assert service.workers <= {one.endpoint for one in servers}
    await network.crash(*servers)
    servers = await service.start()
    assert await network.spawn(client, call_all()) <= {str(one.endpoint) for one in servers}


@pytest.mark.first_case
@pytest.mark.parametrize("addressee", ["shard", "member"])
@virtual
async def test_a_stopping_server_finishes_the_running_call_of_a_client(network, addressee):
    service = Service(network)

    async def slow(sender, payload):
        await asyncio.sleep(2)
        return str(stopping.endpoint).encode()

    async def app(cluster):
        async with rapid.messages(cluster, "slow", slow):
            await service(cluster)

    servers = await network.start(3, app=app)
    await asyncio.sleep(20)
    (client,) = await add_clients(network, 1)
    async with rapid.shards(client, 12, name="shards") as shards, rapid.messages(client, "slow") as peers:
        stopping = next(one for one in servers if one.me == shards.owner(0))
        call = asyncio.ensure_future(
            shards.call(0, b"2") if addressee == "shard" else peers.call(stopping.me, b"")
        )
        await asyncio.sleep(0.1)
        await network.stop(stopping)
        assert await call == str(stopping.endpoint).encode()


@virtual
async def test_a_handler_learns_which_client_calls(network):
    senders = []

    async def app(cluster):
        async with rapid.messages(cluster, "who", lambda sender, _: senders.append(sender)):
            await asyncio.Future()

    server = await network.add(app=app)
    await network.add(votes=False)
    (client,) = await add_clients(network, 1, metadata={"name": "größer"})
    async with rapid.messages(client, "who") as peers:
        assert await peers.gather(b"") == {server.me: b""}
        assert senders == [rapid.Member(client.endpoint, client.node_id, senders[0].metadata, votes=False)]
        assert senders[0].metadata["name"] == "größer"
        assert pickle.loads(pickle.dumps(senders[0])).client


@virtual
async def test_a_server_of_another_cluster_runs_no_call_of_a_client(network):
    calls = Counter()

    async def app(cluster):
        async with rapid.messages(cluster, "t", lambda *_: calls.update("x")):
            await asyncio.Future()

    seed, other = await network.start(2)
    (client,) = await add_clients(network, 1, seeds=[seed.endpoint])
    await network.crash(seed, other)
    await network.add(other.endpoint, seeds=[], app=app)
    async with rapid.messages(client, "t") as peers:
        with pytest.raises(rapid.NotExecuted, match="it is in another cluster"):
            await peers.call(other.endpoint, b"")
    assert not calls


@virtual
async def test_what_needs_membership_is_refused_with_its_remedy(network):
    await Service(network).start()
    (client,) = await add_clients(network, 1)
    async with rapid.messages(client, "t") as peers:
        for attempt in (
            lambda: rapid.locks(client),
            lambda: rapid.messages(client, "u", lambda sender, payload: None),
            lambda: peers.publish(b""),
            peers.flush,
            client.lease.__enter__,
            lambda: client.update(set={"a": "b"}),
            client.force_new_cluster,
            lambda: client.release_seat("10.0.0.1:1"),
            lambda: client.reset_schedule("tick"),
        ):
            with pytest.raises(rapid.StateError, match="votes=False"):
                await attempt()
    assert client.status.is_ready
    assert not client.lease.valid


@virtual
async def test_a_member_does_not_become_a_client_by_its_metadata(network):
    server = await network.add()
    await server.update(metadata={"rapid.sender": "client", "b": "2"})
    assert server.me.metadata == {"b": "2"}


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"client": True, "seeds": []}, "a client never starts a cluster"),
        ({"client": True, "state": "file"}, "takes no state"),
        ({"client": True, "self_check": lambda: True}, "takes no self_check"),
        ({"client": True, "metadata": {"a": "x" * 5000}}, "the limit is 4096"),
        ({"client": "no"}, "client"),
        ({"metadata": {"rapid.sender": "client"}}, "pass client=True"),
    ],
)
def test_contradicting_options_are_refused(options, error):
    with pytest.raises(rapid.RapidError, match=error):
        rapid.Cluster("127.0.0.1:0", **{"seeds": ["127.0.0.1:1"], **options})
