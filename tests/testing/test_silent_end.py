"""A passing test in virtual time prints nothing, whatever its programs are in the middle of."""

import asyncio
import gc
import sys
from contextlib import AsyncExitStack

import anyio
import pytest

import rapid
from rapid.testing import VirtualNetwork


async def wait(*_):
    await asyncio.Event().wait()


async def wait_in_groups(*_):
    async with AsyncExitStack() as stack:
        for _ in range(3):
            (await stack.enter_async_context(asyncio.TaskGroup())).create_task(wait())
        await wait()


async def wait_in_a_group(*_):
    async with asyncio.TaskGroup() as group:
        group.create_task(wait())
        await wait()


async def wait_in_anyio(*_):
    async with anyio.create_task_group() as group:
        group.start_soon(wait)
        await wait()


@pytest.mark.parametrize("crashes", [False, True])
@pytest.mark.parametrize(
    ("work", "body"),
    [
        (wait, wait_in_a_group),
        (wait_in_a_group, wait),
        (wait_in_groups, wait_in_groups),
        (wait_in_anyio, wait_in_anyio),
    ],
)
def test_task_groups_in_and_around_work_leave_no_ignored_exception(monkeypatch, work, body, crashes):
    ignored = []

    async def serve(cluster):
        async with rapid.shards(cluster, 2, work, name=""), rapid.singleton(cluster, work, name=""):
            await body()

    async def program(address):
        async with rapid.Cluster(address, bootstrap_expect=1) as cluster:
            await serve(cluster)

    async def main(network):
        process = network.launch(program)
        await asyncio.sleep(8)
        if crashes:
            await network.crash(process)

    monkeypatch.setattr(sys, "unraisablehook", lambda problem: ignored.append(problem.exc_value))
    VirtualNetwork(seed=1).run(main)
    gc.collect()
    assert not ignored
