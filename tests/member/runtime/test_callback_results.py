"""``watch`` treats a returned future like a coroutine, and leaves tasks alone."""

import asyncio
import threading

import pytest

import rapid
from rapid.testing import virtual
from tests.features.work.test_leftovers import find_warnings
from tests.support.waiting import wait_until


class Job:
    """Can be awaited without being a future, as the jobs of some libraries can."""

    def __init__(self, coroutine):
        self._coroutine = coroutine

    def __await__(self):
        return self._coroutine.__await__()


class Request(Job):
    """A coroutine that is a context manager too, as a request of aiohttp is."""

    send = throw = close = __aenter__ = __aexit__ = NotImplemented


awaited = pytest.mark.parametrize(
    "wrap",
    [lambda coroutine: coroutine, asyncio.gather, Job, Request],
    ids=["coroutine", "future", "job", "request"],
)


async def fail_in_a_group():
    async def fail():
        raise OSError

    async with asyncio.TaskGroup() as group:
        group.create_task(fail())


@awaited
@pytest.mark.parametrize(("seconds", "warnings"), [(2, 0), (20, 0), (100, 1)])
@virtual
async def test_the_next_call_waits_for_the_result_however_long_it_takes(network, wrap, seconds, warnings):
    member, times = await network.add(), [network.now]
    member.watch(joined=lambda _: wrap(asyncio.sleep(seconds)), batch=lambda _: times.append(network.now))
    await network.until(lambda: len(times) == 2, timeout=200)
    assert times[1] - times[0] == pytest.approx(seconds, abs=0.01)
    assert len(find_warnings(network, "delays all later calls")) == warnings


@pytest.mark.first_case
@awaited
@virtual
async def test_a_slow_watcher_sees_each_view_of_a_rollout(network, wrap):
    (watcher, *running), pool, seen, views = await network.start(4), set(), [], []

    def reload(change):
        seen.append((change.view.version, set(pool)))
        return wrap(asyncio.sleep(4))

    watcher.subscribe(lambda change: views.append((change.view.version, set(change.view.members))))
    watcher.watch(joined=pool.add, removed=pool.remove, batch=reload)
    for old in running:
        await network.add()
        await old.leave()
    await network.until(lambda: seen[-1][0] == watcher.view.version)
    assert seen == views
    assert len(seen) == 7


@virtual
async def test_a_task_may_last_until_the_removal_of_its_member(network):
    (member, other, _), tasks = await network.start(3), {}
    member.watch(
        joined=lambda peer: tasks.setdefault(peer.node_id, asyncio.create_task(asyncio.Event().wait())),
        removed=lambda peer: tasks.pop(peer.node_id).cancel(),
    )
    await network.until(lambda: len(tasks) == 3, timeout=0.1)
    await other.leave()
    await network.until(lambda: len(tasks) == 2, timeout=0.1)


@awaited
@pytest.mark.parametrize("method", ["watch", "subscribe"])
@virtual
async def test_a_task_group_that_fails_in_a_call_ends_no_subscription(network, wrap, method):
    member, versions = await network.add(), []

    def callback(change):
        versions.append(change.view.version)
        return wrap(fail_in_a_group())

    member.watch(batch=callback) if method == "watch" else member.subscribe(callback)
    for value in "ab":
        await member.update(metadata={"key": value})
    await network.until(lambda: member.stats["callbacks_failed"] == 3)
    assert versions == [1, 2, 3]


def test_a_watcher_on_a_thread_sees_each_view_after_a_delay_and_a_failed_task_group():
    versions, release = [], threading.Event()

    def batch(change):
        versions.append(change.view.version)
        release.wait(30)
        asyncio.run(fail_in_a_group())

    with rapid.blocking.Cluster("127.0.0.1:0") as member:
        member.watch(batch=batch)
        wait_until(lambda: versions)
        for step in range(3):
            member.update(metadata={"step": str(step)})
        release.set()
        wait_until(lambda: member.stats["callbacks_failed"] == 4)
    assert versions == [1, 2, 3, 4]
