"""The cache example keeps its keys through starts, stops and kills, and goes on after an eviction."""

import asyncio
import signal
import sys
from contextlib import closing
from urllib.parse import unquote

import pytest
from aiohttp import ClientSession
from aiohttp.test_utils import TestServer

import rapid
from examples import cache
from tests.support.processes import Programs
from tests.support.waiting import until

pytestmark = pytest.mark.linux

KEYS = [f"key%20{number}%2Fpart" for number in range(40)]


@pytest.fixture
async def session():
    async with ClientSession() as session:
        yield session


async def write(session, url, value):
    for key in KEYS:
        async with session.put(f"{url}/{key}", data=f"{key}={value}") as response:
            assert response.status == 200


async def read(session, url):
    """Return the value of each key, or None for a miss."""
    values = []
    for key in KEYS:
        async with session.get(f"{url}/{key}") as response:
            assert response.status in (200, 404)
            values.append((await response.text()).removeprefix(f"{key}=") if response.ok else None)
    return values


async def until_all_are(session, url, value):
    async def are_there():
        return set(await read(session, url)) == {value}

    await until(are_there)


@pytest.fixture
def start(tmp_path):
    """Start a replica as a process, and return it with its member's address and its URL."""

    async def start(*seeds):
        program = programs.start(sys.executable, cache.__file__, "127.0.0.1:0", *seeds)
        await until(lambda: program.output.endswith("\n"), programs.describe)
        return program, *program.output.split()[::2]

    with closing(Programs(tmp_path)) as programs:
        yield start


@pytest.mark.slow
async def test_the_keys_outlive_the_process_that_got_them(start, session):
    first, seed, url = await start()
    await write(session, url, "old")
    second, _, url = await start(seed)
    await until_all_are(session, url, "old")
    first.terminate()
    assert (await first.status(), first.log) == (0, "")
    assert set(await read(session, url)) == {"old"}
    second.terminate()
    assert await second.status() == 1
    assert f"still holds {len(KEYS)}" in second.log


async def until_each_has_two_copies(member, value):
    async def count_holders(key):
        replicas = member.view.select(role="cache")
        held = await peers.gather(cache.encode("read", unquote(key)), members=replicas)
        return sum(isinstance(body, bytes) and f"{key}={value}".encode() in body for body in held.values())

    async def are_there():
        return all([await count_holders(key) == 2 for key in KEYS])

    async with rapid.messages(member, "cache") as peers:
        await until(are_there, every=0.1)


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_no_key_is_lost_in_a_rollout_a_scale_in_and_two_kills(start, session):
    async with (
        rapid.Cluster("127.0.0.1:0") as seed,
        rapid.Cluster("127.0.0.1:0", seeds=[seed.endpoint]),  # for a majority
    ):
        urls = {}

        async def add(count):
            started = await asyncio.gather(*(start(seed.endpoint) for _ in range(count)))
            urls.update((program, url) for program, _, url in started)

        async def end(count, number):
            for program in (programs := list(urls)[:count]):
                program.send_signal(number)
                del urls[program]
            return [await program.status() for program in programs]

        await add(4)
        await write(session, next(iter(urls.values())), "kept")
        for _ in range(4):
            await add(1)
            assert await end(1, signal.SIGTERM) == [0]
        await add(2)
        assert await end(2, signal.SIGTERM) == [0, 0]
        for _ in range(2):
            await until_each_has_two_copies(seed, "kept")
            await end(1, signal.SIGKILL)
        await until_each_has_two_copies(seed, "kept")


async def test_a_value_may_be_any_bytes_or_empty(session):
    async with rapid.Cluster("127.0.0.1:0") as member:
        replica = cache.Cache(member)
        async with replica.peers, TestServer(cache.create_app(replica)) as server:
            replica.view = await member.update(set={"role": "cache"})
            url = server.make_url("/key")
            assert (await session.get(url)).status == 404
            for value in (bytes(range(256)), b""):
                assert (await session.put(url, data=value)).status == 200
                response = await session.get(url)
                assert (response.status, await response.read()) == (200, value)


@pytest.mark.slow
async def test_a_second_ctrl_c_interrupts_a_drain_that_cannot_finish(start, session):
    async with rapid.Cluster("127.0.0.1:0") as seed:
        last, _, url = await start(seed.endpoint)
        await write(session, url, "old")
        last.send_signal(signal.SIGINT)
        await until(lambda: not seed.view.select(role="cache"))
        last.send_signal(signal.SIGINT)
        assert await last.status() == -signal.SIGINT


@pytest.mark.slow
async def test_an_evicted_replica_serves_nothing_stale_and_still_hands_off_later(start, session):
    async with (
        rapid.Cluster("127.0.0.1:0") as member,
        rapid.Cluster("127.0.0.1:0", seeds=[member.endpoint]),  # for a majority
        cache.serve(member, "127.0.0.1") as url,
    ):
        victim, _, own_url = await start(member.endpoint)
        await write(session, own_url, "old")
        victim.send_signal(signal.SIGSTOP)
        await until(lambda: member.view.size == 2)
        assert set(await read(session, url)) == {"old"}
        await write(session, url, "new")
        victim.send_signal(signal.SIGCONT)
        await until(lambda: len(cache.ring_of(member.view).members) == 2)
        await until_all_are(session, url, "new")
        victim.terminate()
        assert await victim.status() == 0
        assert set(await read(session, url)) == {"new"}
        await start(member.endpoint)  # a successor for this process's keys
