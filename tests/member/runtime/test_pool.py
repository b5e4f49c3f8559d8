"""``cluster.pool`` lends one object for each member of a ring, and closes it after its last user."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack, ExitStack, suppress
from threading import Event

import pytest

import rapid
from rapid._member.runtime import pool as pool_module
from rapid._member.runtime import pool_addresses
from rapid.protocol.lease.offers import IDLE
from rapid.testing import virtual
from tests.support.waiting import until, wait_until


class Connection:
    def __init__(self, member, opened=None):
        self.url, self.closed = member.metadata["url"], 0
        if opened is not None:
            opened.append(self)

    async def aclose(self):
        await asyncio.sleep(0.1)
        self.closed += 1


class Request:
    """A user that keeps its object until ``finish``."""

    def __init__(self, pool, *key):
        self._may_end = asyncio.Event()
        self.task = asyncio.create_task(self._run(pool, key), eager_start=True)

    async def _run(self, pool, key):
        async with pool.use(*key) as self.connection:
            await self._may_end.wait()
            assert not self.connection.closed

    async def finish(self):
        self._may_end.set()
        await self.task
        await asyncio.sleep(0.11)


async def start(network, urls="abc", **options):
    servers = [await network.add(metadata={"url": url, "role": "web"}, **options) for url in urls]
    return servers, await network.add(client=True)


def list_urls(pool):
    return "".join(sorted(member.metadata["url"] for member in pool))


async def borrow(pool, *key):
    async with pool.use(*key) as connection:
        return connection


@virtual
async def test_it_is_full_on_entry_and_lends_in_turn_or_by_the_ring(network):
    _, client = await start(network)
    async with client.pool(Connection) as pool:
        assert Counter([(await borrow(pool)).url for _ in range(9)]) == dict.fromkeys("abc", 3)
        for key in range(50):
            assert await borrow(pool, key) is await borrow(pool, client.view.ring().owner(key))
        assert set(pool) == set(client.view.members)
        assert client.me not in pool
        objects = [await borrow(pool, member) for member in pool]
    assert [connection.closed for connection in objects] == [1, 1, 1]
    with pytest.raises(rapid.StateError, match="not open"):
        await borrow(pool)


@virtual
async def test_only_matching_members_are_in_it(network):
    (first, second, _), client = await start(network)
    await network.add(metadata={"role": "worker"})
    async with first.pool(Connection, role="web", where=lambda m: m.metadata["url"] != "b") as pool:
        assert list_urls(pool) == "ac"
        with pytest.raises(rapid.PlacementError, match="ring excludes it"):
            await borrow(pool, second.me)
    async with client.pool(Connection, role="wbe") as pool:
        for key in ((), ("key",)):
            with pytest.raises(rapid.PlacementError, match="no member has the role 'wbe'"):
                await borrow(pool, *key)


@pytest.mark.parametrize(
    "name",
    [lambda m: m.endpoint, lambda m: str(m.endpoint), lambda m: tuple(m.endpoint), lambda m: m.node_id],
    ids=["endpoint", "text", "pair", "node id"],
)
@virtual
async def test_each_name_of_a_member_selects_it_or_nobody(network, name):
    servers, client = await start(network, "abc")
    worker = await network.add(metadata={"role": "worker"})
    async with client.pool(Connection, role="web") as pool:
        servers += [await network.add(metadata={"url": url, "role": "web"}) for url in "de"]
        await client.wait_for(6)
        assert [(await borrow(pool, name(server.me))).url for server in servers] == list("abcde")
        with pytest.raises(rapid.PlacementError, match="ring excludes it"):
            await borrow(pool, name(worker.me))
        gone = servers[0].me
        await network.stop(servers[0])
        await client.wait_for(predicate=lambda view: gone not in view)
        with pytest.raises(rapid.PlacementError, match="left or failed"):
            await borrow(pool, name(gone))


@virtual
async def test_a_key_may_look_like_an_address_but_an_endpoint_is_no_key(network):
    _, client = await start(network)
    async with client.pool(Connection) as pool:
        for key in ("user:42", "203.0.113.9:7400", ("tenant", 7), bytes(16)):
            assert await borrow(pool, key) is await borrow(pool, client.view.ring().owner(key))
        with pytest.raises(rapid.PlacementError, match="203.0.113.9:7400 is not in the pool"):
            await borrow(pool, rapid.Endpoint("203.0.113.9", 7400))


@virtual
async def test_only_the_oldest_former_addresses_are_forgotten(network, monkeypatch):
    monkeypatch.setattr(pool_addresses, "REMEMBERED", 1)
    (server,), client = await start(network, "a")
    async with client.pool(Connection) as pool:
        former = []
        for _ in range(4):
            passing = await network.add(metadata={"url": "b"}, votes=False)
            former.append(str(passing.endpoint))
            await client.wait_for(2)
            await network.stop(passing)
            await network.until(lambda: len(pool) == 1)
        assert pool._addresses.find(str(server.endpoint)) == server.endpoint
        assert [pool._addresses.find(text) is None for text in former] == [True, True, False, False]


@virtual
async def test_a_missing_leader_is_not_replaced_by_any_member(network):
    _, client = await start(network)
    async with client.pool(Connection) as pool:
        with pytest.raises(TypeError, match="None"):
            await borrow(pool, client.view.leader(role="primary"))


@virtual
async def test_keys_follow_the_given_ring(network):
    def ring(view):
        return view.ring(role="web", identity="url")

    _, client = await start(network)
    async with client.pool(Connection, ring=ring) as pool:
        urls = [(await borrow(pool, key)).url for key in range(50)]
    assert urls == [ring(client.view).owner(key).metadata["url"] for key in range(50)]
    assert urls != [client.view.ring().owner(key).metadata["url"] for key in range(50)]
    with pytest.raises(rapid.SettingsError, match="not allowed with role"):
        client.pool(Connection, ring=ring, role="web")


@virtual
async def test_a_ring_that_raises_fails_each_use_until_it_works_again(network):
    def ring(view):
        return view.ring(where=lambda member: bool(member.metadata["url"]))

    _, client = await start(network)
    async with client.pool(Connection, ring=ring) as pool:
        request, stranger = Request(pool), await network.add()
        await client.wait_for(4)
        with pytest.raises(rapid.PlacementError, match="KeyError"):
            await borrow(pool)
        with pytest.raises(KeyError):
            await client.pool(Connection, ring=ring).__aenter__()
        await network.stop(stranger)
        await network.until(lambda: list_urls(pool) == "abc")
        await request.finish()


@virtual
async def test_a_condition_that_raises_later_skips_only_its_member(network):
    _, client = await start(network)
    async with client.pool(Connection, where=lambda member: bool(member.metadata["url"])) as pool:
        await network.add()
        await client.wait_for(4)
        assert (list_urls(pool), client.stats["callbacks_failed"]) == ("abc", 1)


@virtual
async def test_a_failure_interrupts_the_users_of_all_its_objects_and_no_others(network):
    (other, server, _), client = await start(network)
    async with client.pool(Connection) as pool:
        bystander, requests = Request(pool, other.me), [Request(pool, before := server.me)]
        updated = await server.update(set={"load": "1"})
        await client.wait_for(predicate=lambda view: view.version >= updated.version)
        requests.append(Request(pool, server.me))
        await network.crash(server, silent=True)
        await client.wait_for(predicate=lambda view: before not in view)
        await asyncio.sleep(0.001)
        for request in requests:
            assert isinstance(request.task.exception(), ConnectionError)
            assert str(before.endpoint) in str(request.task.exception())
            assert not request.task.cancelling()
        with pytest.raises(rapid.PlacementError, match="left or failed"):
            await borrow(pool, before)
        await bystander.finish()
        assert [request.connection.closed for request in (*requests, bystander)] == [1, 1, 0]
        server = await network.restart(server)
        await network.until(lambda: server.me in pool)
        assert before not in pool
        assert not (await borrow(pool, server.me)).closed
    assert [request.connection.closed for request in requests] == [1, 1]


@virtual
async def test_a_users_own_timeout_and_cancellation_stay_what_they_are(network):
    _, client = await start(network)
    async with client.pool(Connection) as pool:
        with pytest.raises(TimeoutError):
            async with pool.use(), asyncio.timeout(1):
                await asyncio.Future()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1), pool.use():
                await asyncio.Future()
        request = Request(pool)
        request.task.cancel()  # in the same instant as the exit's interruption
    assert request.task.cancelled()
    assert request.connection.closed == 1


@virtual
async def test_the_exit_interrupts_the_users_before_it_closes_their_objects(network):
    _, client = await start(network)
    async with client.pool(Connection) as pool:
        request = Request(pool)
    with pytest.raises(ConnectionError, match="pool has exited"):
        request.task.result()
    assert request.connection.closed == 1


@virtual
async def test_a_durable_voter_that_fails_and_returns_unnoticed_gets_an_open_object(network):
    (first, server, _), client = await start(network, durable=True)
    requests = []

    async def use():
        async with client.pool(Connection) as pool:
            requests.append(Request(pool, server.me))
            await asyncio.sleep(70)
            await Request(pool, server.me).finish()

    using = network.spawn(client, use())
    await network.until(lambda: requests)
    network.block(client, 60)
    before = server.me
    await network.crash(server)
    await network.until(lambda: before not in first.view)
    server = await network.restart(server)
    assert server.node_id == before.node_id
    await using
    assert "has failed" in str(requests[0].task.exception())
    assert requests[0].connection.closed == 1


@virtual
async def test_a_failure_in_a_gap_interrupts_the_users(network):
    servers, _ = await start(network, "abcd")
    member = await network.add(votes=False)
    async with member.pool(Connection, role="web") as pool:
        lost, kept = Request(pool, servers[0].me), Request(pool, servers[1].me)
        with network.isolate(member):
            await network.until(lambda: servers[1].view.size == 4)
            await network.crash(servers[0])
            await network.until(lambda: servers[1].view.size == 3)
        await network.until(lost.task.done)
        assert isinstance(lost.task.exception(), ConnectionError)
        await kept.finish()


@virtual
async def test_a_rolling_restart_interrupts_no_user_of_a_client(network):
    servers, client = await start(network, "abcde")
    async with client.pool(Connection) as pool:
        requests = [Request(pool, server.me) for server in servers]
        for server in servers:
            await network.stop(server)
            await network.restart(server)
        await asyncio.sleep(5)
        for request in requests:
            await request.finish()
            assert request.connection.closed == 1


@pytest.mark.parametrize("update", [{"url": "b"}, {"load": "1"}, {"role": "draining"}])
@virtual
async def test_any_update_renews_the_object_and_cuts_no_user(network, update):
    def connect(member):
        connection = Connection(member)
        connection.metadata = client.view.member(member.endpoint).metadata  # not from the argument
        return connection

    (server,), client = await start(network, "a")
    async with client.pool(connect) as pool:
        first, second = Request(pool), Request(pool)
        updated = await server.update(set=update)
        await client.wait_for(predicate=lambda view: view.version >= updated.version)
        assert (await borrow(pool)).metadata.items() >= update.items()
        await asyncio.sleep(5)
        await first.finish()
        assert not second.connection.closed
        await second.finish()
        assert (second.connection.closed, (await borrow(pool)).closed) == (1, 0)


@virtual
async def test_other_members_changes_and_offers_renew_nothing(network):
    (server, other), client = await start(network, "ab")
    async with client.pool(Connection) as pool:
        before = await borrow(pool, server.me)
        await other.update(set={"load": "1"})
        async with rapid.singleton(server, lambda token: asyncio.Future(), name="job"):
            await client.wait_for(predicate=lambda view: bool(view.offers))
            assert await borrow(pool, server.me) is before


@virtual
async def test_a_hanging_close_delays_neither_the_others_nor_the_exit(network):
    class Stuck(Connection):
        async def aclose(self):
            await (asyncio.Future() if self.url in "ab" else super().aclose())

    servers, client = await start(network, "abcde")
    async with asyncio.timeout(None) as limit, client.pool(Stuck) as pool:
        _, _, second, *others = [await borrow(pool, server.me) for server in servers]
        for server in (servers[0], servers[2]):
            await network.crash(server)
            await asyncio.sleep(10)
        assert second.closed == 1
        limit.reschedule(asyncio.get_running_loop().time() + 1)
    assert [connection.closed for connection in others] == [1, 1]


@virtual
async def test_it_follows_the_views_without_a_user(network):
    (_, server, _), client = await start(network)
    opened = []
    async with client.pool(lambda member: Connection(member, opened)):
        await server.update(metadata={"url": "B"})
        await network.until(lambda: [connection.url for connection in opened if connection.closed] == ["b"])
    assert [connection.closed for connection in opened] == [1] * 4


@virtual
async def test_a_recovered_member_gets_a_new_object_and_loses_no_request(network):
    healthy, opened = [True], []
    _, client = await start(network, "ab")
    server = await network.add(metadata={"url": "c"}, self_check=lambda: healthy[0])
    await client.wait_for(predicate=lambda view: server.me in view)
    async with client.pool(lambda member: Connection(member, opened)) as pool:
        for _ in range(3):
            request, healthy[0] = Request(pool, server.me), False
            await network.until(lambda: list_urls(pool) == "ab")
            assert {(await borrow(pool)).url for _ in range(3)} == {"a", "b"}
            assert {(await borrow(pool, key)).url for key in range(50)} == {"a", "b"}
            with pytest.raises(rapid.PlacementError, match="is sick"):
                await borrow(pool, server.me)
            healthy[0] = True
            await network.until(lambda: list_urls(pool) == "abc", 600)
            await request.finish()
            unclosed = [
                connection for connection in opened if connection.url == "c" and not connection.closed
            ]
            assert unclosed == [await borrow(pool, server.me)]


@virtual
async def test_it_is_never_behind_the_view(network):
    _, client = await start(network)
    async with client.pool(Connection) as pool:
        await network.add(metadata={"url": "d"})
        view = await client.wait_for(4)
        assert all(member in pool for member in view.ring().members)


@virtual
async def test_a_failing_factory_fails_the_entry_and_later_only_the_keys_of_its_member(network):
    _, client = await start(network)
    async with client.pool(Connection) as pool:
        stranger = await network.add()
        await network.add(metadata={"url": "d"})
        await network.until(lambda: list_urls(pool) == "abcd")
        assert client.stats["callbacks_failed"]
        assert {(await borrow(pool)).url for _ in range(5)} == set("abcd")
        key = next(key for key in range(1000) if client.view.ring().owner(key) == stranger.me)
        with pytest.raises(rapid.PlacementError, match=r"KeyError\('url'\)"):
            await borrow(pool, key)
    opened = []

    def fail_late(member):
        return Connection(member, opened) if len(opened) < 2 else 1 / 0

    with pytest.raises(ZeroDivisionError):
        await client.pool(fail_late, role="web").__aenter__()
    assert [connection.closed for connection in opened] == [1, 1]


@virtual
async def test_a_failed_factory_is_tried_again_once_a_second_and_logged_once(network):
    attempts, is_broken = [], False

    def connect(member):
        attempts.append(member)
        if is_broken:
            raise OSError("too many open files")
        return Connection(member)

    (server,), client = await start(network, "a")
    async with client.pool(connect) as pool:
        is_broken = True
        await server.update(set={"url": "b"})
        await network.until(lambda: len(attempts) == 2)
        await asyncio.sleep(60)
        assert len(attempts) == 2  # nobody needed it
        for key in 15 * [(), ("key",), (server.me,)]:
            with pytest.raises(rapid.PlacementError, match="OSError.*too many open files"):
                await borrow(pool, *key)
            await asyncio.sleep(0.1)
        assert (len(attempts), client.stats["callbacks_failed"]) == (2 + 5, 1)
        is_broken = False
        await asyncio.sleep(1)
        assert (await borrow(pool)).url == "b"


@virtual
async def test_a_factory_that_fails_slowly_is_tried_rarely(network, monkeypatch):
    attempts, clock = [], pool_module.clock
    monkeypatch.setattr(pool_module, "clock", lambda: clock() + 2 * len(attempts))  # each blocks for 2 s

    def connect(member):
        if member.metadata["url"] == "b":
            attempts.append(member)
            raise TimeoutError
        return Connection(member)

    _, client = await start(network, "a")
    async with client.pool(connect) as pool:
        await network.add(metadata={"url": "b"})
        for _ in range(100):
            await borrow(pool)
            await asyncio.sleep(1)
    assert 2 <= len(attempts) <= 4


@virtual
async def test_a_failing_close_does_not_keep_the_others_open(network):
    class Broken(Connection):
        async def aclose(self):
            self.closed += 1
            raise OSError

    _, client = await start(network)
    opened = []
    async with client.pool(lambda member: Broken(member, opened)):
        pass
    assert [connection.closed for connection in opened] == [1, 1, 1]
    assert client.stats["callbacks_failed"] == 3


@virtual
async def test_slips_are_refused(network):
    async def connect(member): ...

    _, client = await start(network, "a")
    with pytest.raises(rapid.SettingsError, match="factory"):
        client.pool(connect)
    with pytest.raises(rapid.SettingsError, match="factory"):
        await client.pool(lambda member: connect(member)).__aenter__()
    with pytest.raises(rapid.SettingsError, match="ring"):
        client.pool(Connection, ring=client.view.ring())
    async with client.pool(Connection) as pool, AsyncExitStack() as stack:
        with pytest.raises(rapid.StateError, match="async with"):
            stack.enter_context(pool.use())
        await stack.enter_async_context(use := pool.use())
        with pytest.raises(rapid.StateError, match="only once"):
            await stack.enter_async_context(use)


@virtual
async def test_it_passes_over_agents_while_an_application_could_serve(network):
    servers, client = await start(network, "a")
    await network.add(metadata={"url": "agent", **IDLE})
    await client.wait_for(2)
    async with client.pool(Connection) as pool, client.pool(Connection, where=bool) as all_members:
        assert (list_urls(pool), len(all_members)) == ("a", 2)
        await network.stop(*servers)
        await network.until(lambda: list_urls(pool) == "agent")


class Session:
    def __init__(self, member):
        self.closed = Event()
        self.close = self.closed.set


def create(**options):
    return rapid.blocking.Cluster("127.0.0.1:0", settings=rapid.Settings.local(), **options)


def test_a_threads_object_stays_open_through_a_leave_a_failure_and_the_exit():
    with create() as first, ExitStack() as late_user:
        with first.pool(Session) as pool:
            for end in ("leave", "close"):
                with create(seeds=[first.endpoint], votes=False) as second:
                    first.wait_for(2, timeout=30)
                    with pool.use(second.me) as session:
                        getattr(second, end)()
                        wait_until(lambda: len(pool) == 1)
                        assert not session.closed.wait(0.1)
                    assert session.closed.wait(30)
            kept = late_user.enter_context(pool.use())
        assert not kept.closed.is_set()
    assert kept.closed.wait(30)


async def test_threads_can_use_the_pool_of_an_event_loop():
    """FastAPI runs its ``def`` routes so."""

    def route():
        with pool.use() as session:
            asyncio.run_coroutine_threadsafe(cluster.update(set={"load": "1"}), loop).result(30)
            assert not session.closed.wait(0.1)
        return session.closed.wait(30)

    loop = asyncio.get_running_loop()
    async with rapid.Cluster("127.0.0.1:0") as cluster, cluster.pool(Session) as pool:
        assert await asyncio.to_thread(route)


async def test_a_threads_use_has_the_loop_try_a_failed_factory_again(monkeypatch):
    def connect(member):
        asyncio.get_running_loop()
        if next(failures, False):
            raise OSError
        return Session(member)

    def route():
        with suppress(rapid.PlacementError), pool.use():
            return True

    monkeypatch.setattr(pool_module, "RETRY_PAUSE", 0.05)
    failures = iter([False, True, True])
    async with rapid.Cluster("127.0.0.1:0") as cluster, cluster.pool(connect) as pool:
        await cluster.update(set={"load": "1"})
        await until(lambda: cluster.stats["callbacks_failed"])
        await asyncio.to_thread(wait_until, route)


def test_a_hanging_close_on_a_thread_delays_neither_the_others_nor_the_exit():
    released, closed = Event(), []

    class Stuck:
        def __init__(self, member):
            self.is_stuck = next(stuck)

        def close(self):
            if self.is_stuck:
                assert released.wait(60)
            closed.append(self.is_stuck)

    stuck = iter([True, False])
    with create() as first, create(seeds=[first.endpoint]) as second:
        with second.pool(Stuck):
            pass
        wait_until(lambda: closed)
        assert closed == [False]
        released.set()
