"""The work is what its cancellation reaches. Other tasks that it has started outlive it unharmed."""

import asyncio
import gc
import weakref
from contextlib import suppress

import anyio
import pytest

import rapid
from rapid._features.locking.grantor import Grantor
from rapid.testing import virtual
from tests.virtual.worlds.bystanders import Bystander

from .counters import forever
from .test_cancellation import (
    EAGER,
    KINDS,
    SPARING,
    as_lock,
    as_shard,
    in_finally,
    play,
    swallows_none,
    swallows_once,
    waits_in_nested_groups,
)
from .test_guard import cancelled_by_hand, in_anyio, in_group


async def gathered(child):
    await asyncio.gather(forever(), child())


async def gathered_twice(child):
    await gathered(lambda: gathered(child))


async def gathered_in_a_group(child):
    await in_group(lambda: gathered(child))


async def cancelled_in_anyio(child):
    await in_anyio(lambda: cancelled_by_hand(child))


async def raced_in_a_group(child):
    async with asyncio.TaskGroup() as group:
        await asyncio.wait([group.create_task(child())])


STRUCTURES = [
    gathered,
    gathered_twice,
    gathered_in_a_group,
    cancelled_in_anyio,
    cancelled_by_hand,
    raced_in_a_group,
]


@pytest.mark.each_value
@pytest.mark.parametrize("cancel_tasks", [False, True])
@pytest.mark.parametrize("has_state", [False, True])
@pytest.mark.parametrize("structure", STRUCTURES)
@virtual
async def test_a_planned_move_waits_for_the_whole_work(network, structure, has_state, cancel_tasks):
    events, owners = [], []

    async def save(shard):
        events.append("save")

    async def app(member):
        async def run():
            owners.append(member)
            events.append("run")
            await structure(lambda: in_finally(events))

        await as_shard(member, run, save=save if has_state else None, cancel_tasks=cancel_tasks)

    await network.start(2, app=app)
    await network.until(lambda: owners)
    events.clear()
    await asyncio.sleep(0.1)
    await owners[0].leave()
    await network.until(lambda: "run" in events)
    assert events == [True, *["save"] * has_state, "run"]
    assert not owners[0].stats["exclusive_overruns"] + owners[0].stats["exclusive_stray_tasks"]


@pytest.mark.each_value
@pytest.mark.parametrize("cancel_tasks", [False, True])
@pytest.mark.parametrize("is_inside", [False, True])
@pytest.mark.parametrize("structure", STRUCTURES)
@virtual
async def test_a_release_after_a_timeout_waits_for_the_whole_work(
    network, structure, is_inside, cancel_tasks
):
    closed = []
    async with rapid.locks(await network.add()) as locks:
        with suppress(TimeoutError):
            async with (
                asyncio.timeout(None) as outer,
                locks.hold("x", cancel_tasks=cancel_tasks),
                asyncio.timeout(None) as inner,
            ):
                (inner if is_inside else outer).reschedule(asyncio.get_running_loop().time() + 1)
                await structure(lambda: in_finally(closed))
        assert closed == [True]


@virtual
async def test_a_release_waits_after_a_cancel_that_was_bound_early_as_for_a_signal(network):
    closed = []
    asyncio.get_running_loop().call_later(10, asyncio.current_task().cancel)
    async with rapid.locks(await network.add()) as locks:
        with pytest.raises(asyncio.CancelledError):
            async with locks.hold("x"):
                await gathered_twice(lambda: in_finally(closed))
        assert closed == [True]


@virtual
async def test_a_second_cancellation_does_not_free_a_lock_before_its_tasks_have_ended(network):
    closed = []

    async def child():
        try:
            await forever()
        finally:
            await in_finally(closed)

    async with rapid.locks(await network.add()) as locks:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(10), locks.hold("x"), asyncio.timeout(1):
                await gathered(child)
        assert closed == [True]


async def shielded_in_anyio(work):
    async def child():
        while True:
            await anyio.lowlevel.checkpoint()
            with anyio.CancelScope(shield=True):
                await anyio.sleep(0.1)
            work()

    await in_anyio(child)


async def left_in_a_failed_group(work):
    """The group has cancelled its task long before the lease ends, and will not do so again."""

    async def fail():
        await asyncio.sleep(0.1)
        raise ConnectionError

    async def host():
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(swallows_once(work))
                group.create_task(fail())
        except ExceptionGroup:
            raise asyncio.CancelledError from None

    await asyncio.create_task(host())


async def raced(work):
    await raced_in_a_group(lambda: swallows_none(work))


@pytest.mark.each_value
@pytest.mark.parametrize("eager", EAGER)
@pytest.mark.parametrize("fault", ["suspend", "partition"])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("body", [shielded_in_anyio, left_in_a_failed_group, raced])
def test_a_task_of_a_group_takes_no_step_without_a_lease(body, kind, fault, eager):
    scene, stats, _ = play(kind, body, fault, eager=eager)
    assert not scene.late
    assert not stats.get("exclusive_stray_tasks")


@pytest.mark.slow
def test_a_task_that_is_only_awaited_with_wait_goes_on_only_on_request():
    def body(work):
        return asyncio.wait([asyncio.create_task(swallows_none(work))])

    assert not play(as_shard, body)[0].late
    scene, stats, _ = play(as_shard, body, cancel_tasks=False)
    assert scene.late
    assert stats["exclusive_stray_tasks"] == 1


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("fault", ["suspend", "partition"])
@pytest.mark.parametrize("kind", SPARING)
def test_a_task_with_cancellations_of_its_own_survives_a_slow_clean_up(kind, fault):
    async def body(work):
        Bystander(lambda *_: None, work).start()
        await in_finally([])

    scene, _, _ = play(kind, body, fault, cancel_tasks=False)
    assert scene.late[-1] - scene.late[0] > 2


@pytest.mark.parametrize("structure", [None, cancelled_by_hand])
@virtual
async def test_cancel_tasks_spares_the_next_request_even_while_its_victims_clean_up(network, structure):
    requests, loop = [], asyncio.get_running_loop()
    async with rapid.locks(await network.add()) as locks:
        async with locks.hold("x", cancel_tasks=True):
            victim = asyncio.create_task(structure(lambda: in_finally([])) if structure else forever())
            loop.call_later(0.2, lambda: requests.append(asyncio.create_task(asyncio.sleep(1, "ok"))))
            await asyncio.sleep(0.1)
        assert victim.cancelled()
        await network.until(lambda: requests)
        assert await requests[0] == "ok"


@virtual
async def test_cancel_tasks_ends_a_task_that_restarts_itself(network):
    tasks = []

    async def restart():
        try:
            await forever()
        finally:
            if len(tasks) < 10:
                tasks.append(asyncio.create_task(restart()))

    async with rapid.locks(await network.add()) as locks, locks.hold("x", cancel_tasks=True):
        tasks.append(asyncio.create_task(restart()))
        await asyncio.sleep(0.1)
    assert [task.cancelled() for task in tasks] == [True, True]


@virtual
async def test_a_chain_of_tasks_keeps_no_earlier_locks_in_memory(network):
    tasks, held = [], weakref.WeakSet()

    async def handle():
        async with locks.hold("queue") as lock:
            held.add(lock)
            tasks[:] = [asyncio.create_task(handle() if next(left) else forever())]

    left = iter(range(30, -1, -1))
    async with rapid.locks(await network.add()) as locks:
        await handle()
        await asyncio.sleep(10)
        gc.collect()
        assert next(left, None) is None
        assert len(held) <= 3


@virtual
async def test_a_pause_right_after_the_cancellation_is_no_overrun(network):
    member, began = await network.add(), []

    async def run(token):
        began.append(True)
        async with asyncio.TaskGroup() as group:
            group.create_task(waits_in_nested_groups(None))
            try:
                await forever()
            finally:
                asyncio.get_running_loop().call_soon(network.suspend, member)

    async with rapid.singleton(member, run, name=""):
        await network.until(lambda: began)
        asyncio.get_running_loop().call_later(10, network.resume, member)
    assert not member.stats["exclusive_overruns"]


@virtual
async def test_a_late_grantor_is_no_overrun(network, monkeypatch):
    closed = []
    monkeypatch.setattr(Grantor, "run", lambda *_: in_finally(closed))
    member = await network.add(app=lambda member: as_lock(member, forever))
    await network.until(lambda: any(block.running for block in member.work))
    network.suspend(member)
    await asyncio.sleep(5)
    network.resume(member)
    await network.until(lambda: closed)
    assert not member.stats["exclusive_overruns"]
