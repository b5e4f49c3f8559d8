"""``cluster.pool`` keeps one object for each healthy, matching member, and closes what it has opened."""

import asyncio
import json
from collections import Counter
from threading import Event

import pytest

import rapid
from rapid._member.runtime.pool_entry import GRACE
from rapid.protocol.lease.offers import IDLE
from rapid.testing import virtual
from tests.support.waiting import wait_until


class Connection:
    def __init__(self, member, opened=None):
        self.url, self.closed = member.metadata["url"], 0
        if opened is not None:
            opened.append(self)

    async def aclose(self):
        await asyncio.sleep(0.1)
        self.closed += 1


async def start(network, urls="abc", **options):
    servers = [await network.add(metadata={"url": url, "role": "web"}, **options) for url in urls]
    return servers, await network.add(client=True)


def list_urls(pool):
    return "".join(sorted(one.url for one in pool.values()))


@virtual
async def test_it_is_full_on_entry_and_picks_in_turn_or_by_the_ring(network):
    _, client = await start(network)
    async with client.pool(Connection) as pool:
        assert Counter(pool.pick().url for _ in range(9)) == dict.fromkeys("abc", 3)
        assert all(pool.pick(key) is pool[client.view.ring().owner(key)] for key in range(50))
        assert set(pool) == set(client.view.members) - {client.me}
        assert client.me not in pool
        objects = list(pool.values())
    assert [one.closed for one in objects] == [1, 1, 1]
    with pytest.raises(rapid.StateError, match="not open"):
        pool.pick()


@virtual
async def test_only_matching_members_are_in_it(network):
    (first, *_), client = await start(network)
    await network.add(metadata={"role": "worker"})
    async with first.pool(Connection, role="web", where=lambda one: one.metadata["url"] != "b") as pool:
        assert list_urls(pool) == "ac"
    async with client.pool(Connection, role="wbe") as pool:
        with pytest.raises(rapid.PlacementError, match="no member has the role 'wbe'"):
            pool.pick()


@virtual
async def test_a_failed_members_object_closes_at_once_and_its_successor_gets_a_new_one(network):
    (_, server, _), client = await start(network)
    async with client.pool(Connection) as pool:
        old = pool[before := server.me]
        await network.crash(server, silent=True)
        await client.wait_for(predicate=lambda view: before not in view)
        await asyncio.sleep(0.11)
        assert old.closed == 1
        server = await network.restart(server)
        await network.until(lambda: server.me in pool)
        assert before not in pool
        assert pool[server.me] is not old
    assert old.closed == 1


@virtual
async def test_a_durable_voter_that_fails_and_returns_unnoticed_gets_an_open_object(network):
    (first, server, _), client = await start(network, durable=True)
    pools = []

    async def use():
        async with client.pool(Connection) as pool:
            pools.append((pool, pool[server.me]))
            await asyncio.sleep(70)
            return pool[server.me].closed

    using = network.spawn(client, use())
    await network.until(lambda: pools)
    network.block(client, 60)
    before = server.me
    await network.crash(server)
    await network.until(lambda: before not in first.view)
    server = await network.restart(server)
    assert server.node_id == before.node_id
    assert (await using, pools[0][1].closed) == (0, 1)


@virtual
async def test_after_a_leave_requests_may_finish(network):
    (_, server, _), client = await start(network)
    async with client.pool(Connection) as pool:
        old = pool[server.me]
        await network.stop(server)
        await asyncio.sleep(GRACE - 2)
        assert (list_urls(pool), old.closed) == ("ac", 0)
        await asyncio.sleep(5)
        assert old.closed == 1


@pytest.mark.parametrize(
    ("read", "outdating"),
    [
        (repr, []),
        (lambda member: member.metadata["load"], ["load"]),
        (lambda member: member.metadata.get("new", ""), ["new"]),
        (lambda member: "new" in member.metadata, ["new"]),
        (lambda member: json.dumps(member.metadata), ["load", "new"]),
        (lambda member: {**member.metadata}, ["load", "new"]),
        (lambda member: member.metadata.copy(), ["load", "new"]),
        (lambda member: list(member.metadata.values()), ["load", "new"]),
    ],
)
@virtual
async def test_only_metadata_that_the_factory_has_read_outdate_an_object(network, read, outdating):
    def connect(member):
        read(member)
        return Connection(member)

    (server,), client = await start(network, "a")
    await server.update(set={"load": "0"})
    await asyncio.sleep(2)
    async with client.pool(connect) as pool:
        for key in ("load", "new", "url"):
            old = pool.pick()
            await server.update(set={key: "1"})
            await asyncio.sleep(GRACE - 2)
            assert not old.closed
            await asyncio.sleep(5)
            assert (pool.pick() is not old) == old.closed == (key in (*outdating, "url"))


@virtual
async def test_an_object_that_keeps_its_member_never_reads_old_metadata(network):
    (server,), client = await start(network, "a")
    async with client.pool(lambda member: member) as pool:
        for metadata in ({"load": "1"}, {"load": "2"}):
            await server.update(metadata=metadata)
            await asyncio.sleep(2)
            assert pool.pick().metadata["load"] == metadata["load"]
            assert "url" not in pool.pick().metadata


@virtual
async def test_a_member_that_no_longer_matches_keeps_its_requests(network):
    (server, _), client = await start(network, "ab")
    async with client.pool(Connection, role="web") as pool:
        kept = pool[server.me]
        await server.update(set={"role": "draining"})
        await asyncio.sleep(2 * GRACE)
        assert (list_urls(pool), kept.closed) == ("b", 0)


@virtual
async def test_a_hanging_close_delays_neither_the_others_nor_the_exit(network):
    class Stuck(Connection):
        async def aclose(self):
            await (asyncio.Future() if self.url in "ab" else super().aclose())

    servers, client = await start(network, "abcde")
    async with asyncio.timeout(None) as limit, client.pool(Stuck) as pool:
        _, _, second, *others = (pool[server.me] for server in servers)
        for server in (servers[0], servers[2]):
            await network.crash(server)
            await asyncio.sleep(10)
        assert second.closed == 1
        limit.reschedule(asyncio.get_running_loop().time() + 1)
    assert [one.closed for one in others] == [1, 1]


@virtual
async def test_it_follows_the_views_without_a_look_up_and_closes_retired_objects_at_its_exit(network):
    (_, server, _), client = await start(network)
    opened = []
    async with client.pool(lambda member: Connection(member, opened)):
        await server.update(metadata={"url": "B"})
        await network.until(lambda: len(opened) == 4)
    assert [one.closed for one in opened] == [1] * 4


@virtual
async def test_a_recovered_member_gets_a_new_object_and_loses_no_request(network):
    healthy, opened = [True], []
    (_, _), client = await start(network, "ab")
    server = await network.add(metadata={"url": "c"}, self_check=lambda: healthy[0])
    await client.wait_for(predicate=lambda view: server.me in view)
    async with client.pool(lambda member: Connection(member, opened)) as pool:
        for _ in range(3):
            old, healthy[0] = pool[server.me], False
            await network.until(lambda: list_urls(pool) == "ab")
            assert {pool.pick(key).url for key in (None, None, None, *range(50))} == {"a", "b"}
            healthy[0] = True
            await network.until(lambda: list_urls(pool) == "abc", 600)
            await asyncio.sleep(2 * GRACE)
            assert [one for one in opened if one.url == "c" and not one.closed] == [old, pool[server.me]]


@virtual
async def test_it_is_never_behind_the_view(network):
    _, client = await start(network)
    async with client.pool(Connection) as pool:
        await network.add(metadata={"url": "d"})
        view = await client.wait_for(4)
        assert all(one in pool for one in view.ring().members)


@virtual
async def test_a_failing_factory_fails_the_entry_and_later_skips_only_its_member(network):
    _, client = await start(network)
    async with client.pool(Connection) as pool:
        await network.add()
        await network.add(metadata={"url": "d"})
        await network.until(lambda: list_urls(pool) == "abcd")
        assert client.stats["callbacks_failed"]
    opened = []

    def fail_late(member):
        return Connection(member, opened) if len(opened) < 2 else 1 / 0

    with pytest.raises(ZeroDivisionError):
        await client.pool(fail_late, role="web").__aenter__()
    assert [one.closed for one in opened] == [1, 1]


@virtual
async def test_a_failing_close_does_not_keep_the_others_open(network):
    class Broken(Connection):
        async def aclose(self):
            self.closed += 1
            raise OSError

    _, client = await start(network)
    async with client.pool(Broken) as pool:
        objects = list(pool.values())
    assert [one.closed for one in objects] == [1, 1, 1]
    assert client.stats["callbacks_failed"] == 3


@virtual
async def test_an_async_factory_is_refused(network):
    async def connect(member): ...

    _, client = await start(network, "a")
    with pytest.raises(rapid.SettingsError, match="factory"):
        client.pool(connect)
    with pytest.raises(rapid.SettingsError, match="factory"):
        await client.pool(lambda member: connect(member)).__aenter__()


def test_the_pool_for_threads(monkeypatch):
    monkeypatch.setattr("rapid._member.runtime.pool_entry.GRACE", 0)

    class Session:
        def __init__(self, member):
            self.url, self.closed = member.metadata["url"], Event()
            self.close = self.closed.set

    def create(**options):
        return rapid.blocking.Cluster("127.0.0.1:0", **options)

    with create(metadata={"url": "a"}) as first, create(seeds=[first.endpoint], client=True) as client:
        with client.pool(Session) as pool:
            kept = pool.pick()
            with create(seeds=[first.endpoint], metadata={"url": "b"}) as second:
                client.wait_for(predicate=lambda view: second.me in view, timeout=30)
                gone = pool[second.me]
            assert gone.closed.wait(30)
            assert list_urls(pool) == "a"
            assert not kept.closed.is_set()
        assert kept.closed.is_set()


def test_a_hanging_close_on_a_thread_delays_neither_the_others_nor_the_exit():
    released, closed = Event(), []

    class Session:
        def __init__(self, member):
            self.is_stuck = next(stuck)

        def close(self):
            if self.is_stuck:
                assert released.wait(60)
            closed.append(self.is_stuck)

    stuck = iter([True, False])
    with (
        rapid.blocking.Cluster("127.0.0.1:0") as first,
        rapid.blocking.Cluster("127.0.0.1:0", seeds=[first.endpoint]) as second,
    ):
        with second.pool(Session):
            pass
        wait_until(lambda: closed)
        assert closed == [False]
        released.set()


@virtual
async def test_it_passes_over_agents_while_an_application_could_serve(network):
    servers, client = await start(network, "a")
    await network.add(metadata={"url": "agent", **IDLE})
    await client.wait_for(2)
    async with client.pool(Connection) as pool, client.pool(Connection, where=bool) as all_members:
        assert (list_urls(pool), len(all_members)) == ("a", 2)
        await network.stop(*servers)
        await network.until(lambda: list_urls(pool) == "agent")
