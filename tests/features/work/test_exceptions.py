"""An exception in a lock's body or a tick ends the rest of a failed ``gather()``, and no other task."""

import asyncio
from contextlib import suppress

import pytest

import rapid
from rapid.testing import virtual

from .counters import forever


async def fail():
    await asyncio.sleep(0.1)
    raise OSError


async def fail_at_once():
    raise OSError


async def in_a_lock(network, body, then):
    async with rapid.locks(await network.add()) as locks:
        with suppress(OSError, TimeoutError):
            async with asyncio.timeout(None) as limit, locks.hold("x"):
                limit.reschedule(asyncio.get_running_loop().time() + 5)
                await body()
        async with locks.hold("x"):
            result = then()
    return result


async def in_a_tick(network, body, then):
    ticks, result = [], asyncio.Future()

    async def job(tick, token):
        ticks.append(tick)
        if len(ticks) == 1:
            await body()
        elif not result.done():
            result.set_result(then())

    async with rapid.schedule(await network.add(), job, every=1, name="job", timeout=5):
        return await result


each_kind = pytest.mark.parametrize("run", [in_a_lock, in_a_tick])


async def flat(work):
    await asyncio.gather(work(), fail(), work())


async def nested(work):
    await asyncio.gather(asyncio.gather(work(), work()), fail())


async def in_a_child(work):
    await asyncio.create_task(flat(work))


async def in_children_that_fail_together(work):
    await asyncio.gather(asyncio.gather(work(), fail()), delayed(work))


async def delayed(work):
    try:
        await asyncio.gather(work(), fail())
    finally:
        await asyncio.sleep(1)


async def eager(work):
    asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
    await asyncio.gather(work(), work(), fail_at_once())


async def timed_out(work):
    await asyncio.gather(work(), work())


async def timed_out_beside_a_quick_end(work):
    await asyncio.gather(work(), asyncio.gather(work()), forever())


async def cancelled_by_the_failure(work):
    await asyncio.gather(timed_out_beside_a_quick_end(work), fail())


async def during_a_timeout_of_its_own(work):
    async def retry():
        with suppress(TimeoutError):
            async with asyncio.timeout(0.05):
                try:
                    await forever()
                finally:
                    await asyncio.sleep(0.1)
        await forever()

    await asyncio.gather(work(), work(), retry(), fail())


async def gather(work):
    """An application's own function, whose callbacks are named like those of asyncio."""
    tasks = [asyncio.create_task(work()) for _ in range(2)]
    for task in tasks:
        task.add_done_callback(lambda _: tasks.pop())
    await asyncio.gather(*tasks, fail())


BODIES = (
    flat,
    nested,
    in_a_child,
    in_children_that_fail_together,
    eager,
    timed_out,
    timed_out_beside_a_quick_end,
    cancelled_by_the_failure,
    during_a_timeout_of_its_own,
    gather,
)


@each_kind
@pytest.mark.parametrize("body", BODIES)
@virtual
async def test_the_rest_of_a_gather_has_ended_before_the_next_turn(network, run, body):
    steps = []

    async def work():
        try:
            await forever()
        finally:
            steps.append(await asyncio.sleep(2, "cleaned up"))

    assert await run(network, lambda: body(work), steps.copy) == ["cleaned up"] * 2


def start_reader(tasks):
    tasks.append(asyncio.create_task(forever()))


def start_gathered_workers(tasks):
    tasks += [asyncio.create_task(forever()) for _ in range(2)]
    asyncio.gather(*tasks, return_exceptions=True)


def start_supervisor(tasks):
    async def supervise():
        tasks.append(asyncio.create_task(forever()))
        with suppress(OSError):
            await asyncio.gather(tasks[-1], fail_at_once())
        await asyncio.gather(tasks[-1], forever())

    tasks.append(asyncio.create_task(supervise()))


@each_kind
@pytest.mark.parametrize("start", [start_reader, start_gathered_workers, start_supervisor])
@pytest.mark.parametrize("end", [fail, lambda: flat(forever), forever], ids=["error", "gather", "timeout"])
@virtual
async def test_the_tasks_that_a_shared_client_has_started_go_on(network, run, start, end):
    tasks = []

    async def body():
        start(tasks)
        await end()

    await run(network, body, list)
    await asyncio.sleep(10)  # the context has exited too
    assert tasks
    assert not any(task.done() or task.cancelling() for task in tasks)
