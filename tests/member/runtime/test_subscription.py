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
from rapid._base.concurrency.tasks import create_held_task
from rapid.testing import virtual
from tests.features.work.test_leftovers import find_warnings
from tests.support.markers import SLOW
from tests.support.waiting import until, wait_until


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


def warm_up(steps, seconds):
    async def run(member):
        steps.append(("begun", member.endpoint))
        steps.append((await asyncio.sleep(seconds, "warm"), member.endpoint))

    return lambda member: asyncio.gather(run(member))


@pytest.mark.parametrize("pause", [0, 2.5, pytest.param(4, marks=SLOW)])
@pytest.mark.parametrize("seconds", [0.5, 2.9])
@virtual
async def test_waits_for_futures_do_not_add_up_and_a_removal_follows_its_join(network, seconds, pause):
    members, steps = await network.start(8), []
    watcher = next(one for one in members if one.endpoint == one.view.members[0].endpoint)
    leaver = next(one for one in members if one.endpoint == one.view.members[-1].endpoint)
    watcher.watch(joined=warm_up(steps, seconds), removed=lambda one: steps.append(("removed", one.endpoint)))
    await asyncio.sleep(pause)
    await leaver.leave()
    await network.until(lambda: ("removed", leaver.endpoint) in steps, timeout=3)
    assert [step for step, at in steps if at == leaver.endpoint] == ["begun", "warm", "removed"]
    await asyncio.sleep(5)
    assert not find_warnings(network, "delays all later calls")


@virtual
async def test_short_futures_of_different_members_run_one_at_a_time(network):
    (watcher, *_), steps = await network.start(4), []
    watcher.watch(joined=warm_up(steps, 0.5), updated=warm_up(steps, 0.5))
    for value in "abcde":
        await asyncio.sleep(3)
        await asyncio.gather(*(one.update(metadata={"key": value}) for one in network.members))
    await asyncio.sleep(3)
    assert [step for step, _ in steps] == ["begun", "warm"] * 24


@pytest.mark.parametrize("hanging", [None, "joined", "updated"])
@pytest.mark.parametrize("kind", ["updated", "batch"])
@virtual
async def test_futures_of_one_member_or_of_batch_never_overlap_so_the_newest_view_stays(
    network, kind, hanging
):
    (watcher, other), steps = await network.start(2), []

    async def write(value):
        steps.append(("begun", value))
        await asyncio.sleep(2.9 - value / 4)  # a later write would overtake an earlier one
        steps.append(("written", value))

    def on_update(member):
        if member.endpoint == other.endpoint:
            return asyncio.Future() if hanging == "updated" else None
        return asyncio.gather(write(int(member.metadata["key"]))) if kind == "updated" else None

    def on_batch(change):
        if any(one.endpoint == watcher.endpoint for one in change.updated):
            return asyncio.gather(write(int(change.view.member(watcher.endpoint).metadata["key"])))
        return None

    watcher.watch(
        joined=lambda _: asyncio.Future() if hanging == "joined" else None,
        updated=on_update,
        batch=on_batch if kind == "batch" else None,
    )
    await other.update(metadata={"a": "b"})
    for value in range(8):
        await watcher.update(metadata={"key": str(value)})
    await network.until(lambda: ("written", 7) in steps, timeout=10)
    values = sorted({value for _, value in steps})
    assert steps == [(step, value) for value in values for step in ("begun", "written")]


@pytest.mark.parametrize("replaces", [False, True])
@pytest.mark.parametrize("kind", ["updated", "batch"])
@virtual
async def test_the_waits_for_long_lived_futures_do_not_add_up(network, kind, replaces):
    (watcher, other), times, running = await network.start(2), [], []

    def start_polling(_):
        if replaces and running:
            running.pop().cancel()
        running.append(asyncio.Future())
        times.append(network.now)
        return running[-1]

    removed = []
    watcher.watch(removed=removed.append, **{kind: start_polling})
    for value in range(30):
        await other.update(metadata={"key": str(value)})
        await asyncio.sleep(0.5)
    await other.leave()
    await network.until(lambda: removed, timeout=6)
    assert times[1] - times[0] == pytest.approx(3, abs=0.01)
    assert len(find_warnings(network, "delays all later calls")) == 1


@virtual
async def test_the_waits_for_long_lived_futures_do_not_add_up_in_a_rollout(network):
    (watcher, *others), running = await network.start(8), {}

    def start_polling(member):
        if member.endpoint in running:
            running[member.endpoint].cancel()
        running[member.endpoint] = asyncio.Future()
        return running[member.endpoint]

    watcher.watch(
        joined=start_polling, updated=start_polling, removed=lambda one: running.pop(one.endpoint).cancel()
    )
    await asyncio.sleep(10)
    for other in others:
        await other.update(metadata={"draining": "yes"})
        await other.leave()
    await network.until(lambda: len(running) == 1, timeout=9)


@virtual
async def test_the_futures_of_a_member_are_in_order_again_once_its_lasting_one_has_ended(network):
    member, lasting, steps = await network.add(), asyncio.Future(), []
    member.watch(updated=lambda one: warm_up(steps, 2)(one) if lasting.done() else lasting)
    await member.update(metadata={"a": "b"})
    await network.until(lambda: find_warnings(network, "delays all later calls"))
    lasting.set_result(None)
    for value in "abcd":
        await member.update(metadata={"key": value})
    await network.until(lambda: len(steps) == 8)
    assert [step for step, _ in steps] == ["begun", "warm"] * 4


@pytest.mark.parametrize("batch", [None, lambda _: None])
@virtual
async def test_the_futures_of_many_members_updates_do_not_add_up_and_their_errors_count(network, batch):
    members, seen = await network.start(5), []

    async def fail():
        await asyncio.sleep(2.5)
        raise OSError

    members[0].watch(updated=lambda one: seen.append(network.now) or asyncio.gather(fail()), batch=batch)
    for member in members:
        await member.update(metadata={"a": "b"})
    await network.until(lambda: members[0].stats["callbacks_failed"] == 5)
    assert seen[-1] - seen[0] == pytest.approx(3, abs=0.01)


@virtual
async def test_futures_that_last_as_long_as_their_members_delay_their_updates_only_once(network):
    watcher, seen = await network.add(), []
    watcher.watch(joined=lambda _: asyncio.Future(), updated=seen.append)
    await network.until(lambda: find_warnings(network, "delays all later calls"))
    for _ in range(3):
        await (await network.add()).update(metadata={"a": "b"})
    await network.until(lambda: len(seen) == 1, timeout=3)
    await asyncio.sleep(10)
    seen.clear()
    for member in network.members:
        await member.update(metadata={"a": "c"})
    await network.until(lambda: len(seen) == 4, timeout=0.5)


@pytest.mark.parametrize(("pause", "warnings"), [(0.1, 1), (5.1, 0)])
@virtual
async def test_a_subscriber_that_falls_far_behind_gets_one_warning(network, pause, warnings):
    member, seen = await network.add(), []

    async def callback(change):
        seen.append(await asyncio.sleep(5))

    member.subscribe(callback)
    for value in range(30):
        await member.update(metadata={"key": str(value)})
        await asyncio.sleep(pause)
    await network.until(lambda: len(seen) == 31, timeout=200)
    assert len(find_warnings(network, "has fallen behind")) == warnings


def test_a_subscriber_on_a_thread_that_falls_far_behind_gets_one_warning(monkeypatch):
    seen, updated = [], threading.Event()
    monkeypatch.setattr("rapid._member.runtime.slow_subscribers.clock", lambda: 20.0 * len(seen))
    with capture_logs() as logs, rapid.blocking.Cluster("127.0.0.1:0") as member:
        member.subscribe(lambda _: seen.append(updated.wait(30)))
        for value in range(6):
            member.update(metadata={"key": str(value)})
        updated.set()
        wait_until(lambda: len(seen) == 7)
    assert [entry["event"] for entry in logs].count("a subscriber has fallen behind") == 1


@pytest.mark.parametrize("how", ["together", "in turn", "in reverse"])
@pytest.mark.parametrize("state", ["idle", "in a call", "after a wait for all tasks"])
@pytest.mark.parametrize("is_marked", [False, True])
async def test_a_cancelled_subscription_ends_with_one_warning(how, state, is_marked):
    own, called = asyncio.all_tasks(), asyncio.Event()

    async def callback(_):
        if state == "after a wait for all tasks":
            await asyncio.gather(*asyncio.all_tasks() - own - {asyncio.current_task()})
        called.set()
        if state != "idle":
            await asyncio.Future()

    def count_warnings():
        return [entry["event"] for entry in logs].count("a subscription was cancelled while its member runs")

    with capture_logs() as logs:
        async with rapid.Cluster("127.0.0.1:0") as member:
            if is_marked:  # as by a failed TaskGroup before Python 3.13
                asyncio.current_task().cancel()
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(0)
            member.subscribe(callback)
            await called.wait()
            tasks = sorted(asyncio.all_tasks() - own, key=lambda task: type(task) is asyncio.Task)
            for task in tasks[::-1] if how == "in reverse" else tasks:
                task.cancel()
                if how != "together":
                    await asyncio.wait([task])
            await until(lambda: asyncio.all_tasks() == own)
            await until(lambda: is_marked or count_warnings())
            for value in "ab":
                await member.update(metadata={"key": value})
    assert count_warnings() == 1
