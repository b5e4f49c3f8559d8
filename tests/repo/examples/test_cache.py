"""The cache example keeps its keys through starts, stops and kills, and goes on after an eviction."""

import asyncio
import signal
import sys
from contextlib import closing

import pytest
from aiohttp import ClientSession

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
    assert (await second.status(), second.log) == (0, "")


async def until_each_has_two_copies(session, urls, value):
    async def holds(url, key):
        async with session.get(f"{url}/{key}", allow_redirects=False) as response:
            return response.status == 200 and await response.text() == f"{key}={value}"

    async def are_there():
        return all([sum([await holds(url, key) for url in urls]) == 2 for key in KEYS])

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
            await until_each_has_two_copies(session, urls.values(), "kept")
            await end(1, signal.SIGKILL)
        await until_each_has_two_copies(session, urls.values(), "kept")


async def test_a_version_that_is_no_number_is_a_bad_request(start, session):
    *_, url = await start()
    async with session.get(f"{url}/key?version=x") as response:
        assert response.status == 400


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
