"""Real processes never work on the same item at the same time."""

import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from benchmarks.exclusive.intervals import overlaps
from benchmarks.exclusive.record import JOB
from benchmarks.exclusive.workers import MEMBER, Workers
from rapid._tools.bench.addresses import free_addresses

SHARDS = 8
ITEMS = (JOB, *(f"shard{number}" for number in range(SHARDS)))
WITHIN = 60.0


@pytest.fixture
async def workers(tmp_path: Path) -> AsyncIterator[Workers]:
    """Three processes that share the items, and an address for a fourth."""
    command = (*MEMBER, "--settings", "local", "--shards", str(SHARDS))
    async with Workers(free_addresses(4), tmp_path / "record", command) as workers:
        await workers.start(0, 1, 2)
        await at_work(workers)
        yield workers


async def at_work(workers: Workers, *without: int) -> None:
    """Wait until each item has a worker, other than these."""
    await workers.until(lambda: workers.are_at_work(ITEMS, without), WITHIN, "nobody works on some item")


async def leader(workers: Workers) -> int:
    """The number of the worker that has the job, once all items have one."""
    await at_work(workers)
    number = workers.working_on(JOB)
    assert number is not None, "it is at work"
    return number


async def test_others_continue_the_work_of_a_member_that_was_killed_or_stopped(workers: Workers) -> None:
    await workers.start(3)
    stopped = await leader(workers)
    workers.agents[stopped].send(signal.SIGSTOP)
    await at_work(workers, stopped)
    workers.agents[stopped].send(signal.SIGCONT)
    await workers.until(lambda: workers.is_whole, WITHIN, "the stopped one is not back")
    await workers.end(await leader(workers), signal.SIGKILL)
    await at_work(workers)
    assert overlaps(workers.reader.entries) == {}


@pytest.mark.slow
async def test_work_moves_with_each_member_that_joins_or_leaves(workers: Workers) -> None:
    await workers.start(3)
    for number in range(3):
        await workers.end(number)
        await workers.start(number)
    await at_work(workers)
    assert overlaps(workers.reader.entries) == {}
