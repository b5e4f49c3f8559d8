"""A client follows the views and makes calls, but never votes, leads, owns anything or founds a cluster."""

import asyncio
import pickle

import pytest

import rapid
from rapid import discovery
from rapid.testing import virtual


async def add_clients(network, count, **options):
    """Start clients. Each has a list of all views in which a client has voted or led."""
    clients = [await network.add(client=True, **options) for _ in range(count)]
    wrong = []

    async def follow(client):
        async for view in client.views():
            if any(one.client for one in (*view.voters, view.leader(), *view.ring().members) if one):
                wrong.append(view)

    for client in clients:
        network.spawn(client, follow(client))
    return clients, wrong


def agree(servers, clients):
    everyone = [*servers, *clients]
    return all(one.status.is_ready and one.view == servers[0].view for one in everyone) and (
        servers[0].view.size == len(everyone)
    )


@pytest.mark.parametrize("count", [1, 5])
@pytest.mark.parametrize("end", ["stop", "stop in turn", "crash", "power loss"])
@pytest.mark.parametrize("addresses", ["same", "new"])
@virtual(seeds=2)
async def test_clients_outlive_a_full_restart(network, count, end, addresses):
    servers = await network.start(3)
    clients, wrong = await add_clients(network, count)
    before = servers[0].view.cluster_id
    await asyncio.sleep(60)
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
    await network.until(lambda: agree(servers, clients), 20)
    assert servers[0].view.cluster_id != before
    assert not wrong


@pytest.mark.parametrize("end", ["stop", "crash"])
@pytest.mark.parametrize("durable", [False, True])
@virtual(seeds=2)
async def test_clients_follow_many_immediate_restarts_of_fixed_seeds(network, end, durable):
    seeds = [network.address() for _ in range(3)]
    options = {"seeds": seeds, "bootstrap_expect": None}
    servers = await asyncio.gather(*(network.add(seed, durable=durable, **options) for seed in seeds))
    clients, wrong = await add_clients(network, 4, **options)
    for _ in range(6):
        await getattr(network, end)(*servers)
        servers = await asyncio.gather(*map(network.restart, servers))
        await network.until(lambda: agree(servers, clients), 20)  # noqa: B023 - awaited here
    assert not wrong
    assert not any(one.stats["rejoins_damped"] for one in clients)


@pytest.mark.parametrize("end", ["stop", "crash"])
@virtual
async def test_a_client_shares_the_witness_of_its_servers_which_does_not_list_it(network, end):
    listed = []
    options = {"seeds": discovery.witness(listed.copy, wait=20), "bootstrap_expect": None}

    async def deploy():
        listed.extend(network.address() for _ in range(3))
        return await asyncio.gather(*(network.add(address, **options) for address in listed))

    servers = await deploy()
    clients, wrong = await add_clients(network, 2, **options)
    await asyncio.sleep(60)
    assert agree(servers, clients)
    await getattr(network, end)(*servers)
    listed.clear()
    await asyncio.sleep(60)
    servers = await deploy()
    await network.until(lambda: agree(servers, clients))
    assert not wrong


@pytest.mark.parametrize("count", [1, 40])
@virtual
async def test_the_last_server_leaves_at_once_and_tells_its_clients(network, count):
    server = await network.add()
    clients, _ = await add_clients(network, count)
    began = network.now
    await network.spawn(server, server.leave())
    await network.until(lambda: all(one.status.state is rapid.MemberState.EVICTED for one in clients))
    assert network.now - began < 2.5


@virtual(seeds=3)
async def test_a_worker_inherits_the_vote_and_no_client(network):
    server = await network.add()
    clients, wrong = await add_clients(network, 6)
    worker = await network.add(votes=False)
    await network.stop(server)
    await network.until(lambda: agree([worker], clients))
    assert worker.me.votes
    assert not wrong


@virtual(seeds=3)
async def test_one_server_keeps_its_vote_among_clients(network):
    servers = await network.start(2)
    clients, wrong = await add_clients(network, 3)
    await asyncio.gather(*(one.update(votes=False, timeout=20) for one in servers))
    voter, other = sorted(servers, key=lambda one: not one.me.votes)
    version = voter.view.version
    await asyncio.sleep(10)
    assert voter.view.version == version
    await network.stop(other)
    with pytest.raises(rapid.StateError, match="has to vote"):
        await voter.update(votes=False)
    await network.until(lambda: agree([voter], clients))
    assert not wrong


@virtual
async def test_a_client_that_is_the_first_seed_founds_nothing_even_by_force(network):
    seeds = [network.address(), network.address()]
    with pytest.raises(rapid.JoinError):
        await network.add(seeds[0], seeds=seeds, client=True)
    server = await network.add(seeds[1], seeds=[])
    client = await network.add(seeds[0], seeds=seeds, client=True)
    await network.crash(server)
    await network.until(lambda: not client.status.is_ready)
    with pytest.raises(rapid.QuorumError, match="a client founds no cluster"):
        await client.force_new_cluster()


@virtual(seeds=2)
async def test_clients_can_start_before_their_servers(network):
    seeds = [network.address() for _ in range(3)]
    options = {"seeds": seeds, "bootstrap_expect": None}
    early = asyncio.gather(*(network.add(client=True, **options) for _ in range(12)))
    await asyncio.sleep(3)
    servers = await asyncio.gather(*(network.add(seed, **options) for seed in seeds))
    clients = await early
    await network.until(lambda: agree(servers, clients))


@virtual
async def test_a_client_follows_a_forced_cluster(network):
    first, *others = await network.start(3)
    clients, wrong = await add_clients(network, 2)
    await network.crash(*others, silent=True)
    await network.until(lambda: not first.status.is_ready)
    await first.force_new_cluster()
    await network.until(lambda: agree([first], clients))
    assert not wrong


@virtual
async def test_updates_neither_make_nor_unmake_a_client(network):
    server = await network.add()
    client = await network.add(client=True, metadata={"a": "1"})
    await client.update(metadata={"b": "2"})
    await server.update(metadata=client.me.metadata)
    assert client.me.client
    assert pickle.loads(pickle.dumps(client.me)).client
    assert server.me.metadata == {"b": "2"}
    with pytest.raises(rapid.StateError, match="a client never votes"):
        await client.update(votes=True)


@virtual(seeds=2)
async def test_a_client_that_runs_the_servers_program_gets_no_work_and_can_hold_a_lock(network):
    workers, locked = set(), []

    async def app(cluster):
        async def work(*_):
            workers.add(cluster.endpoint)
            await asyncio.Future()

        async def tick(*_):
            workers.add(cluster.endpoint)

        async with (
            rapid.shards(cluster, range(16), work, name="shards"),
            rapid.singleton(cluster, work, name="singleton"),
            rapid.schedule(cluster, tick, every=1, name="tick"),
            rapid.locks(cluster) as locks,
        ):
            async with locks.hold("a"):
                locked.append(cluster.endpoint)
            await asyncio.Future()

    server = await network.add(app=app)
    clients, _ = await add_clients(network, 3, app=app)
    await network.until(lambda: len(locked) == 4)
    change = await anext(clients[0].ring_changes(range(100)))
    assert not change.gained
    await network.stop(server)
    await asyncio.sleep(30)
    assert workers == {server.endpoint}


@virtual
async def test_a_client_is_no_successor_for_which_saved_state_waits(network):
    async def work(*_):
        await asyncio.Future()

    async def save(_):
        return b"state"

    async def app(cluster):
        async with rapid.shards(cluster, ["a"], work, name="s", save=save):
            await asyncio.Future()

    server = await network.add(app=app)
    client = await network.add(client=True)
    await asyncio.sleep(30)
    stop = asyncio.create_task(network.stop(server))
    await network.until(lambda: client.status.state is rapid.MemberState.EVICTED, 0.5)
    assert "the last server has left" in client.status.reason
    await stop


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"client": True, "seeds": []}, "a client never starts a cluster"),
        ({"client": True, "state": "file"}, "takes no state"),
        ({"client": True, "self_check": lambda: True}, "takes no self_check"),
        ({"client": "no"}, "client"),
        ({"metadata": {"rapid.sender": "client"}}, "pass client=True"),
    ],
)
def test_contradicting_options_are_refused(options, error):
    with pytest.raises(rapid.RapidError, match=error):
        rapid.Cluster("127.0.0.1:0", **{"seeds": ["127.0.0.1:1"], **options})


@pytest.mark.parametrize("witness", [False, True])
@pytest.mark.parametrize("pause", [0, 40])
@virtual
async def test_clients_do_not_hold_up_working_servers_that_return_at_new_addresses(network, witness, pause):
    listed, owners = [], set()
    options = {"seeds": listed.copy, "bootstrap_expect": 2}
    if witness:
        options = {"seeds": discovery.witness(listed.copy, wait=20), "bootstrap_expect": None}

    async def app(cluster):
        async def work(*_):
            owners.add(cluster.view.cluster_id)
            await asyncio.Future()

        async with rapid.singleton(cluster, work, name="a"):
            await asyncio.Future()

    async def deploy():
        listed[:] = [network.address() for _ in range(3)]
        return await asyncio.gather(*(network.add(address, app=app, **options) for address in listed))

    servers = await deploy()
    clients, _ = await add_clients(network, 4, **options)
    await network.until(lambda: owners)
    await network.crash(*servers)
    await asyncio.sleep(pause)
    servers = await deploy()
    await network.until(lambda: agree(servers, clients) and len(owners) == 2, 120)
