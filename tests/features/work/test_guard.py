"""The tasks of exclusive work take no step without a lease, and the rest of the program is left alone."""

import asyncio
from contextlib import suppress

import anyio
import pytest

import rapid
from rapid.testing import virtual

from .counters import Held, forever


async def in_group(child):
    async with asyncio.TaskGroup() as group:
        group.create_task(child())


async def in_nested_groups(child):
    await in_group(lambda: in_group(lambda: in_group(child)))


async def in_a_group_with_slow_clean_up(child):
    async with asyncio.TaskGroup() as group:
        group.create_task(child())
        try:
            await forever()
        finally:
            await asyncio.sleep(0.5)


async def gathered(child):
    await asyncio.gather(child(), child())


async def with_wait_for(child):
    await asyncio.wait_for(child(), 1000)


async def cancelled_by_hand(child):
    task = asyncio.create_task(child())
    try:
        await forever()
    finally:
        task.cancel()


async def in_anyio(child):
    async with anyio.create_task_group() as group:
        group.start_soon(child)


async def sleep():
    await asyncio.sleep(0.01)


async def time_out():
    with suppress(TimeoutError):
        async with asyncio.timeout(0.01):
            await forever()


async def suspend_past_the_lease(network, run, **options):
    (member,) = await network.start(1)
    block = Held(
        network, member, rapid.shards(member, ["a"], lambda *_: run(member), name="", **options)
    ).block
    await network.until(lambda: block.running)
    await asyncio.sleep(0.1)
    network.suspend(member)
    await asyncio.sleep(5)
    network.resume(member)
    await network.until(lambda: not block.running)
    await network.until(lambda: block.running, timeout=10)
    await asyncio.sleep(1)
    return member


STRUCTURES = [in_group, in_nested_groups, gathered, with_wait_for, cancelled_by_hand, in_anyio]


@pytest.mark.parametrize("eager", [False, True])
@pytest.mark.parametrize(
    ("structure", "wait"),
    [(structure, wait) for structure in STRUCTURES for wait in (sleep, time_out)]
    + [(in_a_group_with_slow_clean_up, sleep)],
)
def test_a_structured_child_takes_no_step_without_a_lease(structure, wait, eager):
    steps = []

    async def run(member):
        lease = member.lease

        async def child():
            while True:
                steps.append(lease.valid)
                await wait()

        await structure(child)

    network = rapid.testing.VirtualNetwork(eager=eager)
    member = network.run(lambda network: suspend_past_the_lease(network, run))
    assert len(steps) > 100
    assert all(steps)
    assert not member.stats["exclusive_stray_tasks"]


@pytest.mark.parametrize("wait", [sleep, time_out])
@pytest.mark.parametrize("cancel_tasks", [False, True])
@virtual
async def test_a_task_of_the_process_survives_a_lapse_unless_asked(network, wait, cancel_tasks):
    tasks = []

    async def flush():
        while True:
            await wait()

    async def run(member):
        if not tasks:
            tasks.append(asyncio.create_task(flush()))
        await forever()

    member = await suspend_past_the_lease(network, run, cancel_tasks=cancel_tasks)
    assert tasks[0].done() is cancel_tasks
    assert cancel_tasks or wait is time_out or member.stats["exclusive_stray_tasks"] == 1


@virtual
async def test_a_clean_up_that_needs_a_task_of_the_process_ends(network):
    requests, tasks, cleaned = asyncio.Queue(), [], []

    async def serve():
        while True:
            (await requests.get()).set()

    async def run(member):
        if not tasks:
            tasks.append(asyncio.create_task(serve()))
        try:
            await forever()
        finally:
            requests.put_nowait(answered := asyncio.Event())
            await answered.wait()
            cleaned.append(True)

    await suspend_past_the_lease(network, run, cancel_tasks=False)
    assert cleaned


@virtual
async def test_work_restarts_although_its_clean_up_waits_for_a_task_that_has_ended_with_it(network):
    orders, consumers = asyncio.Queue(), []

    async def consume():
        await orders.get()
        await forever()

    async def run():
        orders.put_nowait("order")
        consumers.append(asyncio.create_task(consume()))
        try:
            await forever()
        finally:
            if len(consumers) == 1:
                await orders.join()

    member = await network.add()
    async with rapid.shards(member, 1, lambda *_: run(), name=""):
        await network.until(lambda: consumers)
        network.suspend(member)
        await asyncio.sleep(5)
        network.resume(member)
        await network.until(lambda: len(consumers) == 2, timeout=40)
        assert [task.cancelled() for task in consumers] == [True, False]


def wrapping_factory(loop, coro, **options):
    """Like an instrumentation's: it starts tasks eagerly, and cannot be recognised as doing so."""
    return asyncio.eager_task_factory(loop, coro, **options)


@pytest.mark.first_case
@pytest.mark.parametrize(
    "factory",
    [
        asyncio.eager_task_factory,
        None,
        lambda loop, coro, **options: asyncio.Task(coro, loop=loop, **options),
        wrapping_factory,
    ],
)
async def test_work_runs_under_any_task_factory_and_leaves_it_in_place(factory):
    loop, restored = asyncio.get_running_loop(), []

    async def restore(shard, state):
        restored.append(shard)

    async def handle(shard, payload, token):
        if factory is not wrapping_factory:  # anyio does not work with that one anywhere
            async with anyio.create_task_group() as group:
                group.start_soon(scoped)
        return b"".join(await asyncio.gather(asyncio.sleep(0, payload), asyncio.sleep(0, b"!")))

    async def scoped():
        with anyio.move_on_after(0.01):
            await forever()

    loop.set_task_factory(factory)
    async with rapid.testing.Network() as network:
        (member,) = await network.start(1)
        async with rapid.shards(member, 2, forever, name="", handle=handle, restore=restore) as block:
            assert await block.call(0, b"hi") == b"hi!"
            await network.until(lambda: len(block.running) == 2)
            assert loop.get_task_factory() is factory
    assert sorted(restored) == [0, 1]
    assert loop.get_task_factory() is factory


@virtual
async def test_a_plain_function_as_a_handler_is_named(network):
    def handle(shard, payload, token):
        return b"ok"

    (member,) = await network.start(1)
    async with rapid.shards(member, 1, name="", handle=handle) as block:
        with pytest.raises(rapid.HandlerError, match=r"bytes.*async def"):
            await block.call(0, b"")


@virtual
async def test_a_lapse_and_a_stray_task_are_reported_by_name(network):
    tasks = []

    async def flush_orders():
        while True:
            await sleep()

    async def run(member):
        if not tasks:
            tasks.append(asyncio.create_task(flush_orders()))
        await forever()

    member = await suspend_past_the_lease(network, run, cancel_tasks=False)
    events = {entry.event: entry.fields for entry in network.events}
    assert "exclusive work is interrupted until its lease is renewed" in events
    assert member.stats["lease_lapses"] == 1
    assert "flush_orders" in next(fields["task"] for event, fields in events.items() if "outlives" in event)
