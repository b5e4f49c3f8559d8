"""The store keeps what was agreed on whoever leads, and a real cluster's views determine the leader."""

import asyncio
import itertools
import socket
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager

import pytest

from examples.datastore.client import Client
from examples.datastore.membership import follow
from examples.datastore.serialiser import Conflict, Deposed, Serialiser
from examples.datastore.server import Server
from examples.datastore.storage import Entry, Storage, Value
from examples.datastore.wire import Channel, serving
from rapid import Cluster, Settings
from rapid._tools.bench.addresses import free_addresses


def entry(term: int, number: int = 1, **writes: int) -> Entry:
    return Entry(term, "client", number, writes)


class TestStorage:
    def test_only_agreed_entries_are_applied(self) -> None:
        storage = Storage()
        assert storage.append(1, 0, 0, [entry(1, x=1), entry(1, x=2, y=3)], agreed=1)
        assert storage.values == {"x": Value(1, 1)}
        assert storage.append(1, 2, 1, [], agreed=2)
        assert storage.values == {"x": Value(2, 2), "y": Value(2, 3)}

    def test_an_append_of_an_old_term_is_rejected(self) -> None:
        storage = Storage()
        assert storage.promise(5)
        assert not storage.promise(4)
        assert not storage.append(4, 0, 0, [entry(4)], agreed=0)
        assert storage.log == []

    def test_an_append_after_a_gap_or_another_history_is_rejected(self) -> None:
        storage = Storage()
        storage.append(1, 0, 0, [entry(1)], agreed=0)
        assert not storage.append(2, 2, 1, [entry(2)], agreed=0)
        assert not storage.append(2, 1, 2, [entry(2)], agreed=0)
        assert len(storage.log) == 1

    def test_entries_of_an_older_serialiser_are_replaced(self) -> None:
        storage = Storage()
        storage.append(1, 0, 0, [entry(1, x=1), entry(1, x=2), entry(1, x=3)], agreed=1)
        assert storage.append(2, 1, 1, [entry(2, x=9)], agreed=2)
        assert storage.log == [entry(1, x=1), entry(2, x=9)]
        assert storage.values["x"].value == 9

    def test_a_late_append_removes_no_entry(self) -> None:
        storage = Storage()
        storage.append(1, 0, 0, [entry(1, x=1), entry(1, x=2)], agreed=0)
        assert storage.append(1, 0, 0, [entry(1, x=1)], agreed=0)
        assert len(storage.log) == 2


@asynccontextmanager
async def stores(count: int) -> AsyncIterator[list[Server]]:
    addresses = free_addresses(count)
    async with AsyncExitStack() as life:
        yield [await life.enter_async_context(Server(address, addresses)) for address in addresses]


@asynccontextmanager
async def leading(servers: Sequence[Server], leader: Server, term: int) -> AsyncIterator[None]:
    """All are told so."""
    for server in servers:
        server.leader = leader.address
    task = asyncio.create_task(leader.serialise(term))
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


@contextmanager
def client_of(servers: Sequence[Server]) -> Iterator[Client]:
    client = Client([server.address for server in servers])
    try:
        yield client
    finally:
        client.close()


class TestServers:
    async def test_a_transaction_on_an_outdated_version_is_rejected(self) -> None:
        async with stores(3) as servers, leading(servers, servers[1], 1):
            with client_of(servers) as client:
                await client.transact({"x": 1})
                # the serialiser has agreed on it before it says so
                assert servers[1].storage.values["x"].value == 1
                version = servers[1].storage.values["x"].version
                await client.transact({"x": 2}, reads={"x": version})
                with pytest.raises(Conflict, match="x"):
                    await client.transact({"x": 3}, reads={"x": version})
                assert servers[1].storage.values["x"].value == 2

    async def test_a_transaction_does_not_wait_for_an_unreachable_server(self) -> None:
        addresses = free_addresses(3)
        async with (
            Server(addresses[0], addresses) as one,
            Server(addresses[1], addresses) as other,
            leading([one, other], one, 1),
        ):
            with client_of([one]) as client:
                assert await client.transact({"x": 1}) == 2
        assert [server.storage.log[1].writes for server in (one, other)] == [{"x": 1}, {"x": 1}]

    async def test_a_minority_agrees_on_no_transaction(self) -> None:
        addresses = free_addresses(3)
        async with Server(addresses[0], addresses) as alone, leading([alone], alone, 1):
            with client_of([alone]) as client, pytest.raises(TimeoutError):
                async with asyncio.timeout(0.3):
                    await client.transact({"x": 1})
        assert alone.storage.values == {}

    async def test_a_new_serialiser_has_all_agreed_entries(self) -> None:
        addresses = free_addresses(3)
        first, second, late = (Server(address, addresses) for address in addresses)
        async with first, second:
            with client_of([first, second]) as client:
                async with leading([first, second], first, 1):
                    for number in range(20):
                        await client.transact({f"key {number}": number})
                async with late, leading([first, second, late], late, 2):
                    await client.transact({"last": True})
        values = late.storage.values
        assert [values[f"key {number}"].value for number in range(20)] == list(range(20))
        assert values["last"].value is True

    async def test_a_deposed_serialiser_agrees_on_no_transaction(self) -> None:
        async with stores(3) as servers:
            async with leading(servers, servers[0], 1), leading(servers, servers[1], 2):
                with client_of(servers) as client:
                    await client.transact({"x": 1})
                late = {"do": "transact", "client": "c", "number": 0, "reads": {}, "writes": {"x": 2}}
                assert await servers[0].answer(late) == {"leader": servers[1].address}
            assert await servers[0].answer(
                {"do": "append", "term": 1, "start": 0, "before": 0, "entries": [], "agreed": 0}
            ) == {"done": False, "term": 2, "agreed": servers[0].storage.agreed}

    async def test_a_repeated_request_is_applied_once(self) -> None:
        async with stores(3) as servers:
            request = {"do": "transact", "client": "c", "number": 0, "reads": {}, "writes": {"x": 1}}
            for term, leader in enumerate((servers[0], servers[1]), 1):
                async with leading(servers, leader, term):
                    with client_of([leader]) as client:
                        await client.transact({"y": term})  # it is ready then
                    first, again = await leader.answer(request), await leader.answer(request)
                    assert first == again
            assert sum(logged.client == "c" for logged in servers[1].storage.log) == 1

    async def test_a_serialiser_without_a_majority_raises_deposed(self) -> None:
        serialiser = Serialiser(1, Storage(), {})
        with pytest.raises(Deposed):
            await serialiser.transact("c", 0, {}, {})


async def count(client: Client, times: int) -> None:
    """Add one to the value of ``x`` so many times, each time in a transaction of its own."""
    done = 0
    while done < times:
        found = (await client.read("x"))["x"]
        try:
            await client.transact({"x": (found.value or 0) + 1}, reads={"x": found.version})
        except Conflict:
            await asyncio.sleep(0)
        else:
            done += 1


def cut(servers: list[Server], one: Server, other: Server, nobody: str) -> None:
    """Let nothing pass between these two, and everything between the others. Nobody listens at ``nobody``."""
    for server in servers:
        for name, channel in server._others.items():
            address = nobody if {server.address, name} == {one.address, other.address} else name
            if channel.address != address:
                channel.close()
                server._others[name] = Channel(address)


async def test_nothing_is_lost_or_done_twice_while_terms_overlap() -> None:
    """Between each serialiser and the one before it nothing passes; clients count on at whichever it is."""
    (nobody,) = free_addresses(1)
    async with stores(3) as servers:
        terms: list[asyncio.Task[None]] = []
        clients = [Client([server.address for server in servers]) for _ in range(4)]

        async def change() -> None:
            for term in itertools.count(1):
                leader = servers[term % 3]
                cut(servers, leader, servers[(term - 1) % 3], nobody)
                for server in servers:
                    server.leader = leader.address
                terms.append(asyncio.create_task(leader.serialise(term)))
                with client_of(servers) as client:
                    await client.transact({"term": term})

        changing = asyncio.create_task(change())
        await asyncio.gather(*(count(client, 25) for client in clients))
        for task in (changing, *terms):
            task.cancel()
        await asyncio.wait([changing, *terms])
        assert not [task for task in terms if not task.cancelled() and task.exception()]
        assert len(terms) > 2
        for client in clients:
            client.close()
        assert max(server.storage.values["x"].value for server in servers) == 100
        logs = [server.storage.log[: server.storage.agreed] for server in servers]
        longest = max(logs, key=len)
        assert all(log == longest[: len(log)] for log in logs), "all agree on one order"


async def test_the_views_of_a_cluster_determine_the_serialiser() -> None:
    """The serialiser's process is killed; the others' next view names another one."""
    addresses = free_addresses(6)
    listen, data = addresses[:3], addresses[3:]
    async with AsyncExitStack() as life:
        servers, lives = [], []
        for number in range(3):
            server = await life.enter_async_context(Server(data[number], data))
            cluster = Cluster(
                listen[number],
                seeds=listen[:1],
                settings=Settings.local(),
                metadata={"role": "store", "data": data[number]},
            )
            await cluster.start()
            life.push_async_callback(cluster.close)
            following = asyncio.create_task(follow(cluster, server))
            life.push_async_callback(asyncio.wait, [following])
            life.callback(following.cancel)
            servers.append(server)
            lives.append(cluster)
        await lives[0].wait_for(3)
        client = Client(data)
        life.callback(client.close)
        await client.transact({"x": 1})
        leader = next(server for server in servers if server.leader == server.address)
        at = servers.index(leader)
        await lives[at].close()
        survivor = lives[(at + 1) % 3]
        await survivor.wait_for(predicate=lambda view: view.size == 2)
        await client.transact({"x": 2})
        values = [server.storage.values["x"].value for server in servers if server is not leader]
        assert 2 in values
        assert leader.storage.values["x"].value in (1, 2)


@pytest.mark.parametrize("turns", range(3, 7))  # before the third, asyncio has not made the connection
async def test_a_connection_that_arrives_during_a_stop_is_closed(turns: int) -> None:
    [address] = free_addresses(1)
    host, _, port = address.rpartition(":")
    with socket.socket() as client:
        async with serving(address, Server(address, []).answer):
            client.connect((host, int(port)))
            for _ in range(turns):
                await asyncio.sleep(0)
        client.setblocking(False)
        assert await asyncio.wait_for(asyncio.get_running_loop().sock_recv(client, 1), 30) == b""
