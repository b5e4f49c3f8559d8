"""A replica hands off its work and its vote while its server waits for requests, and cuts none of those."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from functools import partial

import httpx2
import pytest
from fastapi import FastAPI, Request

import rapid.testing
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import KEY, CurrentCluster, CurrentShard, lifespan
from rapid.overlay.member import METADATA_LIMIT

KEYS = range(16)
FOR_EVER = 3600


def use_lifespan(member):
    return lifespan(member, locks=rapid.locks)


def write_lifespan(member):
    @asynccontextmanager
    async def live(app):
        async with member() as cluster:
            yield {KEY: cluster}

    return live


def create_app(member, create_lifespan=use_lifespan, saved=None):
    counts = Counter()

    async def save(shard):
        if saved is not None:
            saved[shard] = counts[shard]
        return b"%d" % counts.pop(shard)

    async def restore(shard, state):
        counts[shard] = int(state or 0)

    app = FastAPI(lifespan=create_lifespan(member))
    app.add_middleware(
        ShardMiddleware, name="counts", key="/count/{key}", shards=12, even=True, save=save, restore=restore
    )

    @app.get("/count/{key}")
    async def count(shard: CurrentShard[int], seconds: float = 0):
        await asyncio.sleep(seconds)
        counts[shard] += 1
        return shard, counts[shard]

    @app.get("/wait")
    async def wait(seconds: float):
        await asyncio.sleep(seconds)

    @app.get("/lock")
    async def lock(seconds: float, request: Request):
        await asyncio.sleep(seconds)
        async with request.state.locks.hold("invoice", timeout=5):
            pass

    @app.get("/owner")
    async def owner(seconds: float, cluster: CurrentCluster):
        await asyncio.sleep(seconds)
        return str(cluster.view.ring().owner("key").endpoint)

    @app.get("/view")
    async def view(cluster: CurrentCluster):
        voters = sorted(str(member.endpoint) for member in cluster.view.members if member.votes)
        return {"cluster": cluster.view.cluster_id, "version": cluster.view.version, "voters": voters}

    return app


async def get(server, path, content=None, **parameters):
    async with httpx2.AsyncClient(transport=httpx2.ASGITransport(server), base_url="http://web") as client:
        return await client.request("GET", path, params=parameters, content=content)


async def begin(server, path, **parameters):
    request = asyncio.create_task(get(server, path, **parameters))
    await asyncio.sleep(0.01)
    return request


class Counts:
    """Checks that each shard's count rises by one with each request."""

    def __init__(self):
        self.last = Counter()

    def check(self, response):
        shard, count = response.raise_for_status().json()
        self.last[shard] += 1
        assert count == self.last[shard]

    async def add(self, server):
        for key in KEYS:
            self.check(await get(server, f"/count/{key}"))


async def start(network, count=3, create=create_app, **options):
    servers, counts = await network.serve(count, create, **options), Counts()
    await asyncio.sleep(15)
    await counts.add(servers[0])
    return servers, counts


async def stop_with_streams(network, *servers, grace=10):
    streams = [await begin(server, "/wait", seconds=FOR_EVER) for server in servers]
    await network.stop(*servers, grace=grace)
    assert [(await stream).status_code for stream in streams] == [502] * len(servers)


async def read_view(server):
    return (await get(server, "/view")).json()


@pytest.mark.first_case
@pytest.mark.parametrize("create_lifespan", [use_lifespan, write_lifespan])
@pytest.mark.parametrize(("count", "stopping"), [(3, 2), (2, 1), (3, 1), (5, 4)])
@rapid.testing.virtual
async def test_the_kill_costs_neither_state_nor_the_quorum(network, count, stopping, create_lifespan):
    servers, counts = await start(network, count, partial(create_app, create_lifespan=create_lifespan))
    before = await read_view(servers[-1])
    await stop_with_streams(network, *servers[:stopping])
    await counts.add(servers[-1])
    await asyncio.sleep(30)
    await counts.add(servers[-1])
    after = await read_view(servers[-1])
    assert after["cluster"] == before["cluster"]
    assert after["voters"] == sorted(str(server.endpoint) for server in servers[stopping:])


@pytest.mark.first_case
@pytest.mark.parametrize("stopping", [1, 3])
@rapid.testing.virtual
async def test_requests_without_a_shard_finish_and_can_lock(network, stopping):
    servers, _ = await start(network)
    requests = [await begin(server, "/lock", seconds=20) for server in servers]
    began = network.now
    await network.stop(*servers[:stopping])
    assert [(await request).status_code for request in requests] == [200] * 3
    assert network.now - began < 28


@pytest.mark.first_case
@pytest.mark.parametrize("durable", [False, True])
@pytest.mark.parametrize("stopping", [1, 2])
@pytest.mark.parametrize("create_lifespan", [use_lifespan, write_lifespan])
@rapid.testing.virtual
async def test_pools_skip_a_replica_that_a_stream_keeps_alive(network, create_lifespan, stopping, durable):
    servers, counts = await start(
        network, 3, partial(create_app, create_lifespan=create_lifespan), durable=durable
    )
    client = await network.add(client=True, seeds=[server.endpoint for server in servers])
    async with client.pool(lambda member: member.endpoint) as pool:
        requests = [await begin(server, "/wait", seconds=8) for server in servers[:stopping]]
        stop = asyncio.create_task(network.stop(*servers[:stopping]))
        await asyncio.sleep(3)
        assert client.view.size == 3
        assert {member.endpoint for member in pool} == {server.endpoint for server in servers[stopping:]}
        await stop
        assert [(await request).status_code for request in requests] == [200] * stopping
        for server in servers[:stopping]:
            await network.restart(server)
        await network.until(lambda: len(pool) == 3)
    await counts.add(servers[-1])


@pytest.mark.parametrize("all_stop", [False, True])
@rapid.testing.virtual
async def test_pools_skip_a_stopping_voter_while_a_replica_without_a_vote_can_grant(network, all_stop):
    (voter,) = await network.serve(1, create_app, durable=True)
    (other,) = await network.serve(1, create_app, votes=False, seeds=[voter.endpoint])
    client = await network.add(client=True, seeds=[voter.endpoint])
    await asyncio.sleep(5)
    requests = [await begin(server, "/lock", seconds=8) for server in (voter, other)]
    stop = asyncio.create_task(network.stop(*([voter, other] if all_stop else [voter])))
    await asyncio.sleep(3)
    assert all_stop or [member.endpoint for member in client.view.select()] == [other.endpoint]
    await stop
    assert [(await request).status_code for request in requests] == [200, 200]


@pytest.mark.parametrize("stopping", [2, 3])
@rapid.testing.virtual
async def test_rings_skip_stopping_replicas_only_while_another_is_eligible(network, stopping):
    servers, _ = await start(network)
    requests = [await begin(server, "/owner", seconds=5) for server in servers[:stopping]]
    await stop_with_streams(network, *servers[:stopping])
    owners = {(await request).raise_for_status().json() for request in requests}
    assert len(owners) == 1
    assert owners <= {str(server.endpoint) for server in servers[stopping:] or servers}


@pytest.mark.first_case
@pytest.mark.parametrize("silent", [False, True])
@pytest.mark.parametrize("moment", [10, 0.5, 2, 2.02, 21, 24.5])
@pytest.mark.parametrize("count", [3, 4, 5])
@rapid.testing.virtual
async def test_a_crash_during_a_slow_stop_costs_only_the_crashed_replicas_state(
    network, count, moment, silent
):
    owners, emptied = {}, set()

    def create(member):
        def counters(cluster):
            async def run(shard, token):
                owners[shard] = cluster.endpoint

            async def save(shard):
                return b"state"

            async def restore(shard, state):
                if state is None:
                    emptied.add(shard)

            return rapid.shards(cluster, 20, run, name="counts", save=save, restore=restore)

        app = FastAPI(lifespan=lifespan(member, counters))
        app.get("/wait")(partial(asyncio.sleep, 25, None))
        return app

    stopping, crashing, *staying = await network.serve(count, create)
    await asyncio.sleep(15)
    emptied.clear()
    cluster_id = network.status(stopping).view.cluster_id
    view = network.status(stopping).view
    # a shard that is on its way to the crashing replica ends with it
    heirs = rapid.HashRing(member for member in view.members if member.endpoint != stopping.endpoint)
    doomed = {shard for shard in range(20) if heirs.owner(shard).endpoint == crashing.endpoint}
    request = await begin(stopping, "/wait")
    stop = asyncio.create_task(network.stop(stopping, grace=60))
    await asyncio.sleep(moment)
    await network.crash(crashing, silent=silent)
    assert not (await stop).killed
    await asyncio.sleep(30)
    assert (await request).status_code == 200
    for server in staying:
        status = network.status(server)
        assert (status.state.is_ready, status.view.cluster_id, status.view.size) == (
            True,
            cluster_id,
            count - 2,
        )
    assert set(owners.values()) <= {server.endpoint for server in staying}
    assert emptied <= doomed


@rapid.testing.virtual
async def test_a_stopping_replica_votes_while_that_breaks_a_tie(network):
    (stopping, *others), _ = await start(network, 4)
    stop = asyncio.create_task(stop_with_streams(network, stopping, grace=40))
    await asyncio.sleep(3)
    for crashing, votes in zip(others, [False, True, False], strict=True):
        assert (str(stopping.endpoint) in (await read_view(others[-1]))["voters"]) is votes
        if crashing is not others[-1]:
            await network.crash(crashing)
            await asyncio.sleep(10)
    await stop
    await asyncio.sleep(20)
    assert (await get(others[-1], "/count/a")).status_code == 200


@rapid.testing.virtual
async def test_the_kill_of_a_stopping_replica_stalls_no_lock(network):
    servers, _ = await start(network)
    await stop_with_streams(network, *servers[:2])
    began = network.now
    assert (await get(servers[2], "/lock", seconds=0)).status_code == 200
    assert network.now - began < 1


@pytest.mark.first_case
@pytest.mark.parametrize("last", [0, 1, 2])
@rapid.testing.virtual
async def test_the_last_replica_to_stop_keeps_granting_the_locks(network, last):
    servers, _ = await start(network)
    servers = sorted(servers, key=lambda server, final=servers[last]: server is final)
    streams = [await begin(server, "/wait", seconds=FOR_EVER) for server in servers]
    request = await begin(servers[0], "/lock", seconds=9)
    began, stops = network.now, []
    for server in servers:
        stops.append(asyncio.create_task(network.stop(server, grace=20)))
        await asyncio.sleep(3)
    assert (await request).status_code == 200
    assert network.now - began < 10
    await asyncio.gather(*stops, *streams)


@rapid.testing.virtual
async def test_metadata_without_room_for_the_mark_cost_no_state(network):
    servers, counts = await start(network, metadata={"note": "x" * (METADATA_LIMIT - 4)})
    await stop_with_streams(network, *servers[:2])
    await counts.add(servers[-1])
    assert "rings cannot skip this stopping member" in [logged.event for logged in network.events]


@rapid.testing.virtual
async def test_a_slow_upload_is_forwarded_after_the_hand_off(network):
    async def upload():
        yield await asyncio.sleep(12, b"late")

    servers, counts = await start(network)
    requests = [await begin(servers[0], f"/count/{key}", content=upload()) for key in KEYS]
    await network.stop(servers[0])
    for response in sorted([await request for request in requests], key=httpx2.Response.json):
        counts.check(response)


@pytest.mark.first_case
@pytest.mark.parametrize("stopping", [1, 3])
@rapid.testing.virtual
async def test_keyed_requests_of_three_seconds_finish(network, stopping):
    servers, _ = await start(network)
    requests = [await begin(servers[0], f"/count/{key}", seconds=3) for key in KEYS]
    await network.stop(*servers[:stopping])
    assert {(await request).status_code for request in requests} == {200}


@rapid.testing.virtual
async def test_endless_keyed_requests_do_not_delay_the_hand_off_beyond_eight_seconds(network):
    servers, counts = await start(network)
    requests = [await begin(servers[0], f"/count/{key}", seconds=FOR_EVER) for key in KEYS]
    await stop_with_streams(network, servers[0], grace=8)
    await counts.add(servers[1])
    await asyncio.gather(*requests)


@rapid.testing.virtual
async def test_endless_keyed_requests_do_not_keep_a_server_without_save_alive(network):
    def create(member):
        app = FastAPI(lifespan=lifespan(member))
        app.add_middleware(ShardMiddleware, name="rooms", key="/rooms/{room}", timeout=FOR_EVER)

        @app.get("/rooms/{room}")
        async def listen():
            await asyncio.Future()

        return app

    (server,) = await network.serve(1, create)
    await asyncio.sleep(15)
    request = await begin(server, "/rooms/lobby")
    assert not (await network.stop(server, grace=10)).killed
    assert (await request).status_code == 504


@rapid.testing.virtual
async def test_the_last_replica_saves_before_it_is_killed(network):
    saved = {}
    (server,), counts = await start(network, 1, partial(create_app, saved=saved))
    await stop_with_streams(network, server)
    assert +Counter(saved) == counts.last


@rapid.testing.virtual
async def test_a_successor_that_joins_after_the_signal_gets_the_only_vote(network):
    (old,), _ = await start(network, 1, seeds=[])
    stopping = asyncio.create_task(stop_with_streams(network, old, grace=30))
    await asyncio.sleep(3)
    (new,) = await network.serve(1, create_app, seeds=[old.endpoint])
    await stopping
    await asyncio.sleep(30)
    assert (await read_view(new))["voters"] == [str(new.endpoint)]


@rapid.testing.virtual
async def test_replicas_that_all_stop_do_not_pass_the_vote_around(network):
    servers, _ = await start(network)
    streams = [await begin(server, "/wait", seconds=FOR_EVER) for server in servers]
    stopping = asyncio.create_task(network.stop(*servers, grace=80))
    await asyncio.sleep(40)  # the wait for a successor ends with one more view
    versions = [network.status(server).view.version for server in servers]
    await asyncio.sleep(30)
    assert versions == [network.status(server).view.version for server in servers]
    await asyncio.gather(stopping, *streams)


@rapid.testing.virtual
async def test_the_vote_stays_until_a_crashed_voter_is_removed(network):
    stopping, crashing, staying = (await start(network))[0]
    before = await read_view(staying)
    await network.crash(crashing, silent=True)
    await stop_with_streams(network, stopping)
    await asyncio.sleep(30)
    after = await read_view(staying)
    assert (after["cluster"], after["voters"]) == (before["cluster"], [str(staying.endpoint)])
    assert (await get(staying, "/count/a")).status_code == 200


@rapid.testing.virtual
async def test_the_hand_off_outlasts_a_short_loss_of_the_quorum(network):
    servers, counts = await start(network)
    frozen = network.suspend(*servers[1:])
    stopping = asyncio.create_task(stop_with_streams(network, servers[0], grace=30))
    await asyncio.sleep(6)
    frozen.end()
    await stopping
    await counts.add(servers[1])


@rapid.testing.virtual
async def test_a_request_finishes_without_a_quorum(network):
    servers, _ = await start(network)
    await network.crash(*servers[1:], silent=True)
    request = await begin(servers[0], "/wait", seconds=25)
    await network.stop(servers[0], grace=60)
    assert (await request).status_code == 200


@rapid.testing.virtual
async def test_a_replica_with_a_state_file_still_votes_after_its_restart(network):
    servers, counts = await start(network, durable=True)
    await stop_with_streams(network, servers[0])
    await network.restart(servers[0])
    await asyncio.sleep(30)
    await counts.add(servers[0])
    assert len((await read_view(servers[1]))["voters"]) == 3
