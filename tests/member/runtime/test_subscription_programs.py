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


class Handle:
    """Can be awaited without being a future, as the jobs of some libraries can."""

    def __init__(self):
        self._future = asyncio.Future()
        self.cancel, self.done = self._future.cancel, self._future.done

    def __await__(self):
        return self._future.__await__()


@pytest.mark.parametrize("kind", [asyncio.Future, Handle])
@virtual
async def test_a_future_may_last_until_the_removal_of_its_member(network, kind):
    (member, other, *_), futures = await network.start(4), {}
    member.watch(
        joined=lambda peer: futures.setdefault(peer.endpoint, kind()),
        removed=lambda peer: futures.pop(peer.endpoint).cancel(),
    )
    await network.until(lambda: len(futures) == 4, timeout=4)
    await other.leave()
    await network.until(lambda: len(futures) == 3, timeout=3)
    await member.close()
    assert not any(future.done() for future in futures.values())
    assert not member.stats["callbacks_failed"]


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


@pytest.mark.parametrize("leaves", [False, True])
@virtual
async def test_a_call_finishes_its_work_after_the_close(network, leaves):
    member, steps = await network.add(), []

    async def save(_):
        if leaves:
            await member.leave()
        steps.append("begun")
        steps.append(await asyncio.sleep(5, "saved"))

    member.watch(batch=save)
    await network.until(lambda: steps)
    await member.close()
    await asyncio.sleep(10)
    assert steps == ["begun", "saved"]


@pytest.mark.parametrize("leaves", [False, True])
@pytest.mark.parametrize("how", ["gather", "await", "cancel", "helper"])
async def test_a_call_may_wait_for_all_other_tasks(leaves, how):
    own, drained = asyncio.all_tasks(), asyncio.Event()

    async def drain(_):
        if leaves:
            await member.leave()
        while others := asyncio.all_tasks() - own - {asyncio.current_task()}:
            for task in others if how == "cancel" else ():
                task.cancel()
            if how == "helper":  # as wait_for() does in Python 3.11
                await asyncio.create_task(asyncio.wait(others))
            await (others.pop() if how == "await" else asyncio.gather(*others, return_exceptions=True))
        drained.set()

    async with rapid.Cluster("127.0.0.1:0") as member, asyncio.timeout(20):
        member.subscribe(drain)
        assert await drained.wait()
        if not leaves:
            drained.clear()
            await member.update(metadata={"a": "b"})
            assert await drained.wait()


@pytest.mark.parametrize("drains", [False, True])
async def test_a_shutdown_that_waits_before_it_cancels_ends_the_calls(drains):
    own, called = asyncio.all_tasks(), asyncio.Event()

    async def hang(_):
        if drains:
            await asyncio.gather(*asyncio.all_tasks() - own - {asyncio.current_task()})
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
