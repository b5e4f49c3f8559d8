"""The end of exclusive work waits for no task for ever, and still covers the tasks that come after it."""

import asyncio
import socket
from contextlib import suppress
from importlib import import_module

import pytest

import rapid
from rapid._features.work.job import ABANDON_AFTER
from rapid.testing import virtual
from tests.support.waiting import until
from tests.virtual.worlds.bodies import wait_for_of_3_11

from .counters import forever
from .test_cancellation import (
    EAGER,
    KINDS,
    SPARING,
    as_lock,
    as_shard,
    as_singleton,
    as_tick,
    close,
    in_finally,
    play,
)


def find_warnings(network, words):
    return [one.fields for one in network.events if words in one.event]


@pytest.mark.parametrize("kind", [as_shard, as_singleton, as_tick, as_lock])
@virtual
async def test_the_tasks_that_gather_leaves_at_an_error_end_with_the_work(network, kind):
    member, tasks = await network.add(), []

    async def fail():
        raise OSError

    async def body():
        tasks.append(asyncio.create_task(forever()))
        await asyncio.gather(tasks[-1], fail())

    block = asyncio.create_task(kind(member, body))
    await network.until(lambda: tasks)
    await asyncio.sleep(0.2)
    block.cancel()
    await asyncio.gather(block, return_exceptions=True)
    assert all(task.cancelled() for task in tasks)


@virtual
async def test_a_break_out_of_a_generator_releases_its_lock_and_spares_the_consumers_tasks(network):
    async def produce(locks):
        async with locks.hold("x"):
            yield

    async def consume(locks):
        async for _ in produce(locks):
            task = asyncio.create_task(forever())
            break
        return task

    async with rapid.locks(await network.add()) as locks:
        task = await asyncio.create_task(consume(locks))
        async with locks.hold("x", timeout=1):
            assert task.cancel()


# tasks that the work's timers create later


def start_timer(job, period=0.3):
    """Run a job periodically, as APScheduler does: the timer schedules a callback, which creates the task."""
    loop = asyncio.get_running_loop()

    def submit():
        loop.create_task(job())  # noqa: RUF006 - it ends in its first step
        loop.call_at(loop.time() + period, loop.call_soon_threadsafe, submit)

    submit()


async def schedules(work):
    async def job():
        work()

    start_timer(job)
    await forever()


@pytest.mark.each_value
@pytest.mark.parametrize("eager", EAGER)
@pytest.mark.parametrize("cancel_tasks", [False, True])
@pytest.mark.parametrize("fault", ["suspend", "partition"])
@pytest.mark.parametrize("kind", KINDS)
def test_each_job_of_a_former_owners_timer_is_cancelled_or_counted(kind, fault, cancel_tasks, eager):
    scene, stats, events = play(kind, schedules, fault, eager=eager, cancel_tasks=cancel_tasks)
    if cancel_tasks or kind not in SPARING:
        assert not scene.late
        assert not stats.get("exclusive_stray_tasks")
        report = next(fields for event, fields in events.items() if "created after" in event)
        assert report["created_at"].startswith(f"{__file__}:")
    else:
        assert stats["exclusive_stray_tasks"] >= len(scene.late) > 10


@pytest.mark.each_value
@pytest.mark.parametrize("cancel_tasks", [False, True])
@pytest.mark.parametrize("kind", [as_shard, as_singleton, as_tick])
@virtual
async def test_the_same_holds_after_the_block_has_ended(network, kind, cancel_tasks):
    member, runs = await network.add(), []

    async def body():
        try:
            await schedules(lambda: runs.append(True))
        finally:
            await asyncio.sleep(0.05)

    block = asyncio.create_task(kind(member, body, cancel_tasks=cancel_tasks))
    await network.until(lambda: runs)
    block.cancel()
    await asyncio.wait([block])
    runs.clear()
    await asyncio.sleep(5)
    assert bool(runs) is (not cancel_tasks and kind in SPARING)  # the exit has to cancel the job
    assert member.stats["exclusive_stray_tasks"] == pytest.approx(len(runs), abs=1)


def test_a_stray_counts_once_whatever_it_starts():
    async def reconnect(work):
        while True:
            await asyncio.create_task(asyncio.sleep(0.1))
            work()

    async def body(work):
        try:
            await forever()
        finally:
            asyncio.get_running_loop().call_later(0.5, lambda: asyncio.create_task(reconnect(work)))

    scene, stats, _ = play(as_singleton, body, cancel_tasks=False)
    assert len(scene.late) > 10
    assert stats["exclusive_stray_tasks"] == 1


def test_a_task_that_a_callback_always_restarts_neither_works_nor_spins():
    starts = []

    async def body(work):
        async def job():
            work()
            await forever()

        def restart(_=None):
            starts.append(asyncio.create_task(job()))
            if len(starts) < 2000:
                starts[-1].add_done_callback(restart)

        starts.clear()
        restart()
        await forever()

    scene, _, _ = play(as_singleton, body, cancel_tasks=True)
    assert not scene.late
    assert 10 < len(starts) < 2000


@virtual
async def test_a_task_that_aborts_the_query_of_a_cancelled_task_finishes(network):
    """asyncpg starts one from the callback of a cancelled future."""
    member, closed, tasks = await network.add(), [], []

    async def query():
        answer = asyncio.Future()
        answer.add_done_callback(lambda _: tasks.append(asyncio.create_task(close(closed))))
        await answer

    async def run(token):
        tasks.append(asyncio.create_task(query()))
        await forever()

    async with rapid.singleton(member, run, name=""):
        await network.until(lambda: tasks)
    await asyncio.sleep(1)
    assert closed == [True]


@pytest.mark.first_case
@pytest.mark.parametrize(
    "run", [asyncio.run, lambda main: import_module("uvloop").run(main)], ids=["asyncio", "uvloop"]
)
def test_a_lost_lock_ends_the_tasks_of_its_timers_but_not_the_next_request(run):
    requests, jobs, timers = [], [], []

    async def respond():
        """Like a server, it leaves a part of its work to a timer."""
        loop, done = asyncio.get_running_loop(), asyncio.Event()
        loop.call_later(0.01, lambda: requests.append(loop.create_task(done.wait())))
        await until(lambda: len(requests) == 2)
        done.set()
        return await requests[1]

    async def main(client, server):
        loop = asyncio.get_running_loop()

        def read():
            server.recv(1)
            requests.append(loop.create_task(respond()))

        def submit():
            jobs.append(loop.create_task(forever()))
            timers.append(loop.call_later(0.01, submit))

        async with rapid.testing.Network() as network:
            member, *_ = await network.start(3)
            async with rapid.locks(member) as locks:
                with suppress(rapid.LeaseLost):
                    async with locks.hold("x", cancel_tasks=True):
                        loop.add_reader(server, read)  # as when a server resumes reading for a large body
                        loop.call_at(loop.time() + 0.01, submit)
                        network.partition(member)
                        await forever()
                network.heal()
                count = len(jobs)
                client.send(b"?")
                await until(lambda: requests and len(jobs) > count and jobs[count].done())
                timers[-1].cancel()
                assert await requests[0]
                assert jobs[count].cancelled()

    client, server = socket.socketpair()
    with client, server:
        run(main(client, server))


# tasks that survive their cancellation


class Stubborn:
    """Coroutines that outlast a cancellation. Each ends at the latest when its test does."""

    def __init__(self):
        self.is_over, self.steps = False, 0

    async def swallows_once(self):
        with suppress(asyncio.CancelledError):
            await forever()
        await forever()

    async def swallows_all(self):
        while not self.is_over:
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(0.5)
                self.steps += 1

    async def hangs_in_its_clean_up(self):
        try:
            await forever()
        finally:
            await forever()

    async def waits_for_a_survivor(self):
        await wait_for_of_3_11(self.swallows_once(), 1000)

    async def restarts_in_its_clean_up(self):
        try:
            await forever()
        finally:
            if not self.is_over:
                asyncio.create_task(self.restarts_in_its_clean_up())  # noqa: RUF006 - the guard keeps it
                await asyncio.sleep(0.5)


@pytest.mark.parametrize(
    ("helper", "cancel_tasks", "seconds"),
    [
        (Stubborn.swallows_once, False, 0.4),
        (Stubborn.swallows_all, False, 0.4),
        (Stubborn.swallows_all, True, 10),
        (Stubborn.hangs_in_its_clean_up, False, 300),
        (Stubborn.hangs_in_its_clean_up, True, 300),
        (Stubborn.waits_for_a_survivor, False, 300),
        (Stubborn.restarts_in_its_clean_up, True, 10),
    ],
)
@virtual
async def test_a_lock_is_released_although_a_cancelled_task_goes_on(network, helper, cancel_tasks, seconds):
    member, stubborn = await network.add(), Stubborn()
    async with rapid.locks(member) as locks:
        try:
            async with locks.hold("x", cancel_tasks=cancel_tasks):
                task = asyncio.create_task(helper(stubborn))
                await asyncio.sleep(0.1)
                task.cancel()
                done_at = network.now
            assert network.now - done_at == pytest.approx(seconds, abs=0.1)
            async with locks.try_hold("x") as held:
                assert held
        finally:
            stubborn.is_over = True
    assert any(helper.__name__ in one["task"] for one in find_warnings(network, "has not ended"))
    assert member.stats["exclusive_stray_tasks"]


@virtual
async def test_a_task_that_finishes_soon_after_it_has_caught_its_cancellation_does_so_under_the_lock(network):
    async def flush():
        with suppress(asyncio.CancelledError):
            await forever()
        await asyncio.sleep(0.1)
        return held.valid

    async with rapid.locks(await network.add()) as locks, locks.hold("x") as held:
        task = asyncio.create_task(flush())
        await asyncio.sleep(0.1)
        task.cancel()
    assert task.result()
    assert not find_warnings(network, "has not ended")


@virtual
async def test_a_clean_up_that_needs_the_same_lock_gets_it(network):
    async def child():
        try:
            await forever()
        finally:
            async with locks.hold("x"):
                await close(closed)

    closed = []
    async with rapid.locks(await network.add()) as locks:
        async with locks.hold("x"):
            task = asyncio.create_task(child())
            await asyncio.sleep(0.1)
            task.cancel()
        await asyncio.wait([task])
    assert closed == [True]


@pytest.mark.parametrize("body", [Stubborn.swallows_all, Stubborn.hangs_in_its_clean_up])
@virtual
async def test_a_context_of_locks_exits_although_a_body_goes_on(network, body):
    (first, second), stubborn, held = await network.start(2), Stubborn(), []

    async def hold():
        with suppress(rapid.LeaseLost):
            async with locks.hold("x") as lock:
                held.append(lock)
                await body(stubborn)

    async with rapid.locks(second) as others:
        try:
            async with asyncio.timeout(60), rapid.locks(first) as locks:
                network.spawn(first, hold())
                await network.until(lambda: held)
                began = network.now
            assert network.now - began > ABANDON_AFTER
            assert not held[0].valid
            steps = stubborn.steps
            async with others.hold("x", timeout=10):
                await asyncio.sleep(2)
            assert stubborn.steps == steps
        finally:
            stubborn.is_over = True
    assert body.__name__ in find_warnings(network, "has not ended")[0]["waits_at"]
    assert first.stats["exclusive_overruns"] == 1


async def as_stateful_shard(member, body, **options):
    await as_shard(member, body, save=lambda _: asyncio.sleep(0, b""), **options)


@pytest.mark.each_value
@pytest.mark.parametrize("place", ["function", "cancelled task", "other task"])
@pytest.mark.parametrize("helper", [Stubborn.swallows_all, Stubborn.hangs_in_its_clean_up])
@pytest.mark.parametrize("kind", [as_singleton, as_stateful_shard, as_tick])
@virtual
async def test_a_block_exits_although_its_work_goes_on(network, kind, helper, place):
    member, stubborn, began = await network.add(), Stubborn(), []

    async def body():
        began.append(True)
        if place == "function":
            return await helper(stubborn)
        task = asyncio.create_task(helper(stubborn))
        try:
            await forever()
        finally:
            if place == "cancelled task":
                task.cancel()

    block = asyncio.create_task(kind(member, body, cancel_tasks=place == "other task"))
    try:
        await network.until(lambda: began)
        block.cancel()
        assert (await asyncio.wait([block], timeout=ABANDON_AFTER))[1], "a slow clean-up gets its time"
        assert (await asyncio.wait([block], timeout=60))[0]
        assert any(helper.__name__ in one["waits_at"] for one in find_warnings(network, "has not ended"))
        assert member.stats["exclusive_overruns"]
        steps = stubborn.steps
        async with rapid.singleton(member, lambda _: forever(), name="next"):
            await network.until(lambda: any(one.running for one in member.work))
            await asyncio.sleep(3)
        assert stubborn.steps == steps, "it may still only clean up"
    finally:
        stubborn.is_over = True


@virtual
async def test_work_resumes_after_a_lapse_although_a_task_hangs_in_its_clean_up(network):
    member, tasks = await network.add(), []

    async def run(token):
        tasks.append(asyncio.create_task(in_finally([]) if tasks else Stubborn().hangs_in_its_clean_up()))
        await forever()

    async with rapid.singleton(member, run, name=""):
        await network.until(lambda: tasks)
        network.suspend(member)
        await asyncio.sleep(5)
        network.resume(member)
        await network.until(lambda: len(tasks) == 2, timeout=60)
    [warning] = find_warnings(network, "has not ended")
    assert "hangs_in_its_clean_up" in warning["task"]
    assert warning["created_at"].startswith(f"{__file__}:")


def test_the_holder_of_a_lost_lock_goes_on_although_a_task_hangs_in_its_clean_up():
    async def body(work):
        await asyncio.gather(forever(), Stubborn().hangs_in_its_clean_up())

    async def main(network):
        member, runs = await network.add(), []
        network.spawn(member, as_lock(member, lambda: body(runs.append(True))))
        await network.until(lambda: runs)
        network.suspend(member)
        await asyncio.sleep(5)
        network.resume(member)
        await network.until(lambda: len(runs) == 2, timeout=15)
        assert find_warnings(network, "has not ended")
        await network.crash(member)

    rapid.testing.VirtualNetwork().run(main)
