"""A connection pool that exclusive work uses first keeps serving other tasks, however the work ends."""

import asyncio
import time
from contextlib import AsyncExitStack, suppress
from contextvars import Context

import pytest
import uvloop

import rapid
import rapid.testing
from tests.declarative.conftest import postgres_server  # noqa: F401 - a fixture
from tests.support.waiting import until

from .test_cancellation import as_lock, as_singleton

pytestmark = pytest.mark.postgres
SIZE = 3
"""Connections of each pool. The work takes two."""
LONG = 1000


async def serve_http(stack):
    from aiohttp import test_utils, web

    async def answer(request):
        await asyncio.sleep(float(request.match_info["seconds"]))
        return web.Response(text="ok")

    app = web.Application()
    app.router.add_get("/{seconds}", answer)
    entering = stack.enter_async_context(test_utils.TestServer(app))
    return str((await asyncio.create_task(entering, context=Context())).make_url("/"))


# Each opens a pool, and returns a function for a request that takes so many seconds.


async def open_httpx(stack, database):
    import httpx

    url, limits = await serve_http(stack), httpx.Limits(max_connections=SIZE)
    client = httpx.AsyncClient(limits=limits, timeout=None, trust_env=False, verify=False)
    await stack.enter_async_context(client)

    async def request(seconds):
        return (await client.get(f"{url}{seconds}")).text

    return request


async def open_aiohttp(stack, database):
    import aiohttp

    url = await serve_http(stack)
    session = await stack.enter_async_context(
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=SIZE))
    )

    async def request(seconds):
        async with session.get(f"{url}{seconds}") as response:
            return await response.text()

    return request


async def open_asyncpg(stack, database):
    import asyncpg

    pool = await asyncpg.create_pool(
        host=database, user="rapid", database="postgres", min_size=0, max_size=SIZE
    )
    stack.callback(pool.terminate)
    return lambda seconds: pool.fetchval("SELECT 'ok' FROM pg_sleep($1)", seconds)


async def disturb(network, request, kind, fault, cancel_tasks):
    leases, answers, ended = [], [], asyncio.Event()

    async def poll():
        while True:
            answers.append(await request(0.01))

    async def body():
        if leases:
            await asyncio.Future()
        leases.append(member.lease)
        ends_tasks = cancel_tasks or kind is as_lock  # a lost lock always does
        pollers.append(asyncio.create_task(poll(), context=Context() if ends_tasks else None))
        try:
            await asyncio.gather(request(LONG), request(LONG))
        finally:
            ended.set()

    async def expect_answers():
        count = len(answers)
        await until(lambda: len(answers) > count + 5 or (pollers and pollers[0].done()))
        assert not pollers[0].done(), pollers[0]

    (member, *_), pollers = await network.start(3), []
    work = asyncio.create_task(kind(member, body, cancel_tasks=cancel_tasks))
    await expect_answers()
    if fault != "move":
        network.partition(member)
        while fault == "pause" and leases[0].valid:
            time.sleep(0.01)  # noqa: ASYNC251 - to its tasks, a blocked loop is a suspension
        await ended.wait()
        await expect_answers()
        network.heal()
    work.cancel()
    await asyncio.wait([work])
    # the poller gets a connection beside these only if the work has returned both of its own
    others = asyncio.gather(request(LONG), request(LONG))
    await expect_answers()
    assert set(answers) == {"ok"}
    for one in (others, *pollers):
        assert one.cancel()
        with suppress(asyncio.CancelledError):
            await one


@pytest.mark.parametrize(
    ("run", "cancel_tasks"),
    [(asyncio.run, False), (uvloop.run, False), (uvloop.run, True)],
    ids=["asyncio", "uvloop", "cancel_tasks"],
)
@pytest.mark.parametrize(
    ("kind", "fault"), [(as_singleton, "move"), (as_singleton, "pause"), (as_lock, "partition")]
)
@pytest.mark.parametrize("open_pool", [open_httpx, open_aiohttp, open_asyncpg])
def test_a_pool_serves_other_tasks(open_pool, kind, fault, run, cancel_tasks, request):
    database = request.getfixturevalue("postgres_server")

    async def main():
        async with asyncio.timeout(60), AsyncExitStack() as stack, rapid.testing.Network() as network:
            await disturb(network, await open_pool(stack, database), kind, fault, cancel_tasks)

    run(main())
