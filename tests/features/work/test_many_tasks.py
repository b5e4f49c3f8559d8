"""Ending the tasks of exclusive work executes a bounded number of lines for each task."""

import asyncio
import sys
from contextlib import contextmanager, suppress

import pytest

import rapid
from rapid._features.work import guard, steps
from rapid.testing import virtual

from .counters import forever

TASKS = 400


@contextmanager
def counting_lines(lines):
    """Count the executed lines of the guard, and of the costly modules `inspect` and `dis`."""

    def trace(frame, event, argument):
        if frame.f_globals.get("__name__") in (guard.__name__, steps.__name__, "inspect", "dis"):
            lines[0] += 1
            return trace
        return None

    earlier = sys.gettrace()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(earlier)


async def fail():
    await asyncio.sleep(1)
    raise OSError


async def failed_gather(work):
    await asyncio.gather(*work, fail())


async def loose_tasks(work):
    tasks = [asyncio.create_task(coroutine) for coroutine in work]
    await asyncio.wait(tasks, timeout=1)


async def expired_lease(work):
    asyncio.get_running_loop().call_later(1, steps.guards.get()[-1]._lapse)
    await asyncio.gather(*work)


@pytest.mark.parametrize(
    ("body", "limit"), [(failed_gather, 1000), (loose_tasks, 1000), (expired_lease, 2000)]
)
@virtual
async def test_the_cost_of_ending_a_locks_tasks_is_linear(network, body, limit):
    async def flush():
        async with connection:
            await asyncio.sleep(0)
        flushed.append(True)

    async def work():
        try:
            await forever()
        finally:
            await asyncio.shield(flush())

    connection, flushed, lines = asyncio.Lock(), [], [0]
    async with rapid.locks(await network.add()) as locks:
        with counting_lines(lines), suppress(OSError, rapid.LeaseLost):
            async with locks.hold("x", cancel_tasks=body is loose_tasks):
                await body([work() for _ in range(TASKS)])
    assert len(flushed) == TASKS
    assert lines[0] / TASKS < limit  # a scan of all tasks for each one exceeds it
