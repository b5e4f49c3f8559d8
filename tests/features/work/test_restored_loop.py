"""The application's loop gets its methods back, but never while a guard needs the replacements."""

import asyncio
import gc
from contextvars import copy_context
from functools import partial

import rapid
from tests.support.waiting import until


def create_member():
    return rapid.Cluster("127.0.0.1:0", settings=rapid.Settings.local())


def is_patched():
    return bool({"call_soon", "call_at", "call_later", "create_task"} & set(vars(asyncio.get_running_loop())))


async def work_once(cluster, *, cancel_tasks=False):
    """Return the context of exclusive work that has ended."""
    contexts = []

    async def run(token):
        contexts.append(copy_context())
        await asyncio.Future()

    async with rapid.singleton(cluster, run, name="", cancel_tasks=cancel_tasks):
        await until(lambda: contexts)
    return contexts.pop()


async def test_the_last_member_restores_the_loop():
    async with create_member() as first:
        async with create_member() as second:
            await asyncio.gather(work_once(first), work_once(second))
        assert is_patched()
    assert not is_patched()


async def test_a_late_task_is_cancelled_after_the_member_has_closed():
    async with create_member() as cluster:
        context = await work_once(cluster, cancel_tasks=True)
    late = asyncio.create_task(asyncio.sleep(3600), context=context)
    await until(late.cancelled)
    del context, late, cluster
    await until(lambda: (gc.collect(), not is_patched())[1], every=0.2)


async def test_the_wrapper_of_another_library_stays():
    loop = asyncio.get_running_loop()
    async with create_member() as cluster:
        await work_once(cluster)
        loop.call_soon = wrapper = partial(loop.call_soon)
    assert loop.call_soon is wrapper
