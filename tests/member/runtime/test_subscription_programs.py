"""Programs that rely on how callbacks run. They use only public names, so they also run against a release."""

import asyncio
from contextlib import AsyncExitStack
from contextvars import ContextVar

import anyio
import pytest

import rapid
from rapid.testing import virtual


@virtual
async def test_a_call_may_exit_a_context_that_an_earlier_one_has_entered(network):
    member, stack, variable, versions = await network.add(), AsyncExitStack(), ContextVar("variable"), []

    async def reconnect(change):
        await stack.aclose()
        versions.append(change.view.version)
        if len(versions) == 1:
            stack.callback(variable.reset, variable.set("connected"))
            await stack.enter_async_context(anyio.create_task_group())

    member.subscribe(reconnect)
    await member.update(metadata={"a": "b"})
    await asyncio.sleep(1)
    assert versions == [1, 2]


@virtual
async def test_calls_that_never_wait_apply_a_view_at_once(network):
    (member, *_), pool, sizes = await network.start(3), [], []

    async def joined(peer):
        pool.append(peer)
        asyncio.get_running_loop().call_soon(lambda: sizes.append(len(pool)))

    member.watch(joined=joined)
    await asyncio.sleep(1)
    assert sizes == [3, 3, 3]


@virtual
async def test_a_call_may_return_the_connection_that_it_stores_or_drops(network):
    aiosqlite = pytest.importorskip("aiosqlite")  # awaiting one of its connections starts a thread
    (member, other, _), pool = await network.start(3), {}
    member.watch(
        joined=lambda peer: pool.setdefault(peer.endpoint, aiosqlite.connect(":memory:")),
        removed=lambda peer: pool.pop(peer.endpoint),
    )
    await other.leave()
    await asyncio.sleep(1)
    assert set(pool) == set(member.view.endpoints)
    assert not member.stats["callbacks_failed"]


async def test_a_shutdown_that_waits_before_it_cancels_ends_the_calls():
    own, called = asyncio.all_tasks(), asyncio.Event()

    async def hang(_):
        called.set()
        await asyncio.Future()

    async with rapid.Cluster("127.0.0.1:0") as member, asyncio.timeout(20):
        member.subscribe(hang)
        await called.wait()
        _, pending = await asyncio.wait(asyncio.all_tasks() - own, timeout=0.3)
        for task in pending:
            task.cancel()
        await asyncio.wait(pending)
        assert asyncio.all_tasks() == own
