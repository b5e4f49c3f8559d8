"""What ``watch`` and ``subscribe`` await, and how their calls end."""

import asyncio
import gc
import threading
import weakref
from contextlib import suppress
from contextvars import ContextVar

import pytest
from structlog.testing import capture_logs

import rapid
from rapid.concurrency.tasks import create_held_task
from rapid.testing import virtual
from tests.support.waiting import wait_until
from tests.work.test_leftovers import find_warnings


@pytest.mark.parametrize("end", ["leave", "close"])
@pytest.mark.parametrize(("seconds", "is_late"), [(0.8, False), (9, True)])
@virtual
async def test_no_call_of_watch_begins_after_the_close(network, end, seconds, is_late):
    (member, *_), steps = await network.start(3), []

    async def joined(_):
        steps.append("begun")
        steps.append(await asyncio.sleep(seconds, "done"))

    member.watch(joined=joined)
    await network.until(lambda: steps)
    await getattr(member, end)()
    assert ("done" not in steps) == bool(find_warnings(network, "outlasts its member")) == is_late
    await asyncio.sleep(20)
    assert (steps, member.stats["callbacks_failed"]) == (["begun", "done"], 0)


def test_no_call_of_watch_begins_on_a_thread_after_the_close():
    threads, batches = [], []

    def joined(_):
        threads.append(threading.current_thread())
        wait_until(lambda: member.status.state is rapid.MemberState.CLOSED)

    with rapid.blocking.Cluster("127.0.0.1:0") as member:
        member.watch(joined=joined, batch=batches.append)
        wait_until(lambda: threads)
    wait_until(lambda: not threads[0].is_alive())
    assert not batches


@virtual
async def test_a_callback_may_close_its_member(network):
    member, done = await network.add(), []

    async def joined(_):
        await asyncio.wait_for(member.leave(), 10)
        done.append(await asyncio.sleep(5))

    member.watch(joined=joined)
    await network.until(lambda: done)


@virtual
async def test_a_slow_subscriber_gets_a_warning_and_the_last_changes(network):
    member, seen = await network.add(), []

    async def callback(change):
        await asyncio.sleep(1 if seen else 40)
        seen.append(change.view.version)

    member.subscribe(callback)
    await member.update(metadata={"a": "b"})
    await member.close()
    await asyncio.sleep(100)
    assert seen == [1, 2]
    assert len(find_warnings(network, "delays all later calls")) == 1


@virtual
async def test_a_future_is_awaited_before_the_next_call(network):
    member, times = await network.add(), [network.now]
    member.watch(joined=lambda _: asyncio.gather(asyncio.sleep(2)), batch=lambda _: times.append(network.now))
    await asyncio.sleep(5)
    assert times[1] - times[0] == pytest.approx(2, abs=0.01)


@virtual
async def test_futures_are_awaited_again_once_a_lasting_one_has_ended(network):
    member, lasting, failing = await network.add(), asyncio.Future(), asyncio.Future()
    member.watch(joined=lambda _: lasting, updated=lambda _: failing)
    await network.until(lambda: find_warnings(network, "delays all later calls"))
    lasting.cancel()
    await member.update(metadata={"a": "b"})
    await asyncio.sleep(1)
    failing.set_exception(OSError())
    await network.until(lambda: member.stats["callbacks_failed"] == 1)


@pytest.mark.parametrize(("delay", "failures"), [(1, 1), (3, 0)])
@virtual
async def test_a_late_cancellation_fails_only_the_running_call(network, delay, failures):
    member, variable, seen = await network.add(), ContextVar("variable"), []

    async def joined(_):
        variable.set("kept")
        asyncio.get_running_loop().call_later(delay, asyncio.current_task().cancel)

    async def batch(_):
        seen.append(await asyncio.sleep(2, variable.get()))

    member.watch(joined=joined, batch=batch)
    await asyncio.sleep(5)
    await member.update(metadata={"a": "b"})
    await asyncio.sleep(5)
    assert (seen, member.stats["callbacks_failed"]) == (["kept"] * (2 - failures), failures)


@pytest.mark.parametrize("swallowed", [(), asyncio.CancelledError])
def test_the_end_of_the_loop_ends_the_calls_without_a_failure(swallowed):
    member, entered, later = rapid.Cluster("127.0.0.1:0"), asyncio.Event(), []

    async def joined(_):
        entered.set()
        with suppress(swallowed):
            await asyncio.Future()

    async def main():
        member.watch(joined=joined, batch=later.append)
        await member.start()
        await entered.wait()
        return asyncio.get_running_loop()

    with capture_logs() as logs:
        loop = asyncio.run(main())
        asyncio.run(member.close())
    assert (asyncio.all_tasks(loop), later, member.stats["callbacks_failed"]) == (set(), [], 0)
    assert "a subscription was cancelled while its member runs" in [entry["event"] for entry in logs]


def test_the_tasks_of_a_closed_loop_are_not_held():
    async def start():
        return weakref.ref(create_held_task(asyncio.Event().wait()))

    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)
    task = loop.run_until_complete(start())
    loop.close()
    asyncio.run(start())
    gc.collect()
    assert task() is None


@virtual
async def test_a_callback_that_cancels_all_other_tasks_is_called_again(network):
    member, versions = await network.add(), []
    earlier = asyncio.all_tasks()

    def restart_jobs(change):
        versions.append(change.view.version)
        for task in asyncio.all_tasks() - earlier - {asyncio.current_task()}:
            task.cancel()

    member.subscribe(restart_jobs)
    for value in "ab":
        await asyncio.sleep(1)
        await member.update(metadata={"key": value})
    await asyncio.sleep(1)
    assert versions == [1, 2, 3]
