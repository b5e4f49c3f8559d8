"""Without its lease, work may only clean up, whatever it does with its cancellation."""

import asyncio
import contextvars
import logging
import sys
import threading
import time
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import anyio
import pytest

import rapid
from rapid._features.work import steps
from rapid._features.work.watch import Watch
from rapid._member.runtime.services import services_of
from rapid.testing import VirtualNetwork, virtual
from tests.support.processes import run_python
from tests.support.waiting import until
from tests.virtual.worlds.bodies import wait_for_of_3_11

from .counters import forever

EAGER = [False, True]


# the kinds of work; each runs `body()` under a lease, and again when it has a new one


async def as_shard(member, body, **options):
    async with rapid.shards(member, 1, lambda *_: body(), **{"name": "", **options}):
        await forever()


async def as_singleton(member, body, **options):
    async with rapid.singleton(member, lambda _: body(), **{"name": "", **options}):
        await forever()


async def as_tick(member, body, **options):
    async with rapid.schedule(member, lambda *_: body(), every=1, name="job", **options):
        await forever()


async def as_handler(member, body, **options):
    async with rapid.shards(member, 1, handle=lambda *_: body(), **{"name": "", **options}) as block:
        while True:
            with suppress(rapid.CallError):
                await block.call(0, b"")


async def as_lock(member, body, **options):
    async with rapid.locks(member) as locks:
        while True:
            with suppress(rapid.LeaseLost):
                async with locks.hold("x", **options):
                    await body()
            assert asyncio.current_task().cancelling() == 0


KINDS = [as_shard, as_singleton, as_tick, as_handler, as_lock]
SPARING = [as_shard, as_singleton, as_handler]
"""The kinds whose tasks outlive a lost lease with ``cancel_tasks=False``."""


class Scene:
    """Two members take turns with one piece of work, and a third one votes."""

    def __init__(self, network, kind, body, **options):
        self.network, self.kind, self.body, self.options = network, kind, body, options
        self.first = self.second = None
        self.late = []
        """The times at which the first owner has worked since the second one began."""

    async def lose_the_work(self, fault):
        """Have the first member lose the work to the second one, and go on for a while."""
        network = self.network
        first, second, _ = await network.start(3)
        self.app = network.spawn(first, self.kind(first, self._run_first, **self.options))
        await network.until(lambda: self.first)
        network.spawn(second, self.kind(second, self._run_second, **self.options))
        await asyncio.sleep(0.9)
        if self.second is not None or self.first.cancelling():  # the views prefer the other member
            return None
        (network.suspend if fault == "suspend" else network.partition)(first)
        await network.until(lambda: self.second)
        await asyncio.sleep(1)
        if fault == "suspend":
            network.resume(first)
        await asyncio.sleep(1.9 * network.settings.lease)
        return first

    def work(self):
        if self.second is not None:
            self.late.append(self.network.now)

    async def _run_first(self):
        if self.first is not None:
            await forever()
        self.first = asyncio.current_task()
        await self.body(self.work)

    async def _run_second(self):
        self.second = asyncio.current_task()
        await forever()


def play(kind, body, fault="suspend", *, eager=False, **options):
    """Return the scene, the first owner's counters, and the log, of the first seed that suits."""

    async def main(network):
        scene = Scene(network, kind, body, **options)
        member = await scene.lose_the_work(fault)
        return member and (scene, dict(member.stats), {one.event: one.fields for one in network.events})

    for seed in range(20):
        if result := VirtualNetwork(seed=seed, eager=eager).run(main):
            return result
    pytest.fail("the second member always got the work")


# bodies that lose a cancellation


async def waits_for(work):
    while True:
        await wait_for_of_3_11(asyncio.sleep(0.05), 60)
        work()


async def waits_for_an_instant(work):
    while True:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(0.05)
            continue
        while True:
            work()
            await wait_for_of_3_11(asyncio.sleep(0), 60)


async def swallows_once(work):
    with suppress(asyncio.CancelledError):
        await forever()
    while True:
        work()
        await asyncio.sleep(0.05)


async def uncancels(work):
    with suppress(asyncio.CancelledError):
        await forever()
    asyncio.current_task().uncancel()
    await swallows_none(work)


async def keeps_the_error(work):
    try:
        await forever()
    except asyncio.CancelledError as error:
        last = error  # noqa: F841 - as a retry loop keeps it
    await swallows_none(work)


async def takes_it_for_a_timeout(work):
    try:
        try:
            await forever()
        except asyncio.CancelledError as error:
            raise TimeoutError from error
    except TimeoutError:
        await swallows_none(work)


async def swallows_in_a_group(work):
    async with asyncio.TaskGroup() as group:
        group.create_task(swallows_once(work))


async def swallows_in_anyio(work):
    async with anyio.create_task_group() as group:
        group.start_soon(swallows_once, work)


async def swallows_in_an_awaited_task(work):
    await asyncio.create_task(swallows_once(work))


async def swallows_in_a_task_that_is_cancelled_by_hand(work):
    task = asyncio.create_task(swallows_once(work))
    try:
        await forever()
    finally:
        task.cancel()


async def swallows_none(work):
    while True:
        await asyncio.sleep(0.05)
        work()


SWALLOWING = [
    waits_for,
    waits_for_an_instant,
    swallows_once,
    uncancels,
    keeps_the_error,
    takes_it_for_a_timeout,
    swallows_in_a_group,
    swallows_in_anyio,
    swallows_in_an_awaited_task,
    swallows_in_a_task_that_is_cancelled_by_hand,
]


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("eager", EAGER)
@pytest.mark.parametrize("fault", ["suspend", "partition"])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("body", SWALLOWING)
def test_a_swallowed_cancellation_is_repeated(body, kind, fault, eager):
    scene, _, _ = play(kind, body, fault, eager=eager)
    # only a process that wakes up can meet its cancellation after the next owner has begun
    assert len(scene.late) <= (fault == "suspend")


@pytest.mark.first_case
@pytest.mark.parametrize("kind", KINDS)
def test_a_step_after_a_swallowed_cancellation_is_one_overrun(kind):
    scene, stats, _ = play(kind, swallows_once)
    assert (len(scene.late), stats["exclusive_overruns"]) == (1, 1)


@pytest.mark.first_case
@pytest.mark.parametrize("fault", ["suspend", "partition"])
@pytest.mark.parametrize("kind", [as_shard, as_tick, as_lock])
def test_a_retry_loop_that_pauses_in_its_handler_ends(kind, fault):
    async def retries(work):
        while True:
            try:
                work()
                await asyncio.sleep(0.05)
            except BaseException:
                await asyncio.sleep(0.05)

    scene, stats, _ = play(kind, retries, fault)
    assert len(scene.late) <= 2 * (fault == "suspend")
    assert stats["exclusive_overruns"] == 1


@pytest.mark.first_case
@pytest.mark.parametrize("kind", KINDS)
def test_a_clean_up_completes_after_one_swallowed_cancellation(kind):
    closed = []

    async def body(work):
        closed.clear()
        async with connection(closed):
            await swallows_once(work)

    play(kind, body)
    assert closed == [True]


@pytest.mark.first_case
@pytest.mark.parametrize("kind", KINDS)
def test_without_the_repetition_the_work_would_go_on(kind, monkeypatch):
    monkeypatch.setattr(Watch, "is_cleaning_up", property(lambda watch: watch.has_heard))
    scene, _, _ = play(kind, swallows_once)
    assert len(scene.late) > 10


@pytest.mark.first_case
@pytest.mark.parametrize("kind", KINDS[:-1])
def test_work_that_stops_at_its_cancellation_is_no_overrun(kind):
    scene, stats, _ = play(kind, swallows_none)
    assert not scene.late
    assert not stats.get("exclusive_overruns")


@pytest.mark.parametrize("kind", [as_shard, as_lock])
def test_work_that_swallows_every_cancellation_is_reported_and_does_not_spin(kind):
    swallowed = []

    async def body(work):
        swallowed.clear()
        while len(swallowed) < 100:
            with suppress(asyncio.CancelledError):
                await forever()
            swallowed.append(asyncio.get_running_loop().time())

    _, stats, _ = play(kind, body, "partition")
    assert stats["exclusive_overruns"] == 1
    assert swallowed[3] - swallowed[1] < 0.001, "the first repetitions come without a pause"
    assert swallowed[12] - swallowed[1] > 2


def test_a_handler_that_finishes_without_its_lease_gives_no_response():
    async def handle(shard, payload, token):
        network.suspend(member)
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(0.01)
        return b"done"

    async def main(network):
        nonlocal member
        member = await network.add()
        async with rapid.shards(member, 1, name="", handle=handle) as block:
            asyncio.get_running_loop().call_later(15, network.resume, member)
            with pytest.raises(rapid.OutcomeUnknown):
                await block.call(0, b"", timeout=60)
        return member.stats["exclusive_overruns"]

    network, member = VirtualNetwork(), None
    assert network.run(main) == 1


@virtual
async def test_a_pause_just_after_a_handler_has_finished_is_no_overrun(network):
    runs = []

    async def run(shard, token):
        runs.append(token)
        await forever()

    async def handle(shard, payload, token):
        network.suspend(member)  # from the end of this step on
        return b"done"

    member = await network.add()
    async with rapid.shards(member, 1, run, name="", handle=handle) as block:
        asyncio.get_running_loop().call_later(30, network.resume, member)
        assert await block.call(0, b"", timeout=60) == b"done"
        await network.until(lambda: len(runs) == 2, timeout=60)
    assert not member.stats["exclusive_overruns"]


@virtual
async def test_work_that_swallows_a_lapse_makes_way_for_its_restart(network):
    """The lease is renewed before it ends, so only the restart says that the first run must end."""
    runs = []

    async def run(shard, token):
        runs.append(member.lease)
        with suppress(asyncio.CancelledError):
            await forever()
        if len(runs) == 1:
            network.heal()
            await forever()

    member, *_ = await network.start(3, settings=rapid.Settings.lan(lease=20.0))
    async with rapid.shards(member, 1, run, name=""):
        await network.until(lambda: runs)
        (term,) = services_of(member).lease.contexts[0].running()
        term.lapse()  # as at the margin of a lease whose renewal is on its way
        await network.until(lambda: len(runs) == 2, timeout=30)
    assert not member.stats["exclusive_overruns"]


@virtual
async def test_a_swallowed_cancellation_delays_a_hand_off_by_one_lease_at_most(network):
    async def save(shard):
        return b""

    member, _ = await network.start(2)
    async with rapid.shards(member, 1, lambda *_: swallows_once(list), name="", save=save) as block:
        await network.until(lambda: block.running)
        began = network.now
    assert network.now - began < 2 * network.settings.lease
    assert not member.stats["exclusive_overruns"]


# clean-up


async def close(closed):
    for _ in range(5):
        await asyncio.sleep(0.1)
    closed.append(True)


@asynccontextmanager
async def connection(closed):
    try:
        yield
    finally:
        await close(closed)


async def in_finally(closed):
    try:
        await forever()
    finally:
        await close(closed)


async def in_except(closed):
    try:
        await forever()
    except asyncio.CancelledError:
        await close(closed)
        raise


async def in_a_context_manager(closed):
    async with connection(closed):
        await forever()


async def behind_a_shield(closed):
    try:
        await forever()
    finally:
        await asyncio.shield(close(closed))


async def behind_a_shield_of_anyio(closed):
    async def child():
        try:
            await forever()
        finally:
            with anyio.CancelScope(shield=True):
                await close(closed)

    async with anyio.create_task_group() as group:
        group.start_soon(child)


async def with_a_timeout(closed):
    try:
        await forever()
    finally:
        try:
            await asyncio.wait_for(forever(), 0.1)
        except TimeoutError:
            await asyncio.shield(asyncio.wait_for(close(closed), 1))


async def in_a_group(closed):
    async with asyncio.TaskGroup() as group:
        group.create_task(in_finally(closed))


async def in_a_generator(closed):
    async def produce():
        await in_finally(closed)
        yield

    async for _ in produce():
        pass


async def gathered(closed):
    await asyncio.gather(in_finally(closed))


CLEAN_UPS = [
    in_finally,
    in_except,
    in_a_context_manager,
    behind_a_shield,
    behind_a_shield_of_anyio,
    with_a_timeout,
    in_a_group,
    in_a_generator,
    gathered,
]


@pytest.mark.each_value
@pytest.mark.parametrize("eager", EAGER)
@pytest.mark.parametrize("cancel_tasks", [False, True])
@pytest.mark.parametrize("fault", ["suspend", "partition"])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("clean_up", CLEAN_UPS)
def test_a_clean_up_completes_after_the_lease(clean_up, kind, fault, cancel_tasks, eager):
    seen = []

    async def body(work):
        try:
            await clean_up(closed := [])
        finally:
            seen[:] = closed

    _, stats, _ = play(kind, body, fault, eager=eager, cancel_tasks=cancel_tasks)
    assert seen == [True]
    assert stats["exclusive_overruns"] == 1, "it has taken longer than its grace"
    assert not stats.get("exclusive_stray_tasks")


async def waits_in_a_group(work):
    async with asyncio.TaskGroup() as group:
        group.create_task(forever())


async def waits_in_nested_groups(work):
    async with asyncio.TaskGroup() as group:
        group.create_task(waits_in_a_group(work))


async def waits_in_a_group_on_a_stack(work):
    async with AsyncExitStack() as stack:
        (await stack.enter_async_context(asyncio.TaskGroup())).create_task(forever())


async def waits_in_a_group_of_anyio(work):
    async with anyio.create_task_group() as group:
        group.start_soon(forever)


@pytest.mark.first_case
@pytest.mark.parametrize("kind", [as_shard, as_tick])
@pytest.mark.parametrize(
    "body", [waits_in_a_group, waits_in_nested_groups, waits_in_a_group_on_a_stack, waits_in_a_group_of_anyio]
)
def test_a_group_that_ends_its_tasks_at_once_is_no_overrun(body, kind):
    _, stats, _ = play(kind, body)
    assert not stats.get("exclusive_overruns")


@pytest.mark.first_case
@pytest.mark.parametrize("kind", SPARING)
def test_a_clean_up_may_wait_for_a_shielded_task_as_the_manual_does_for_a_thread(kind):
    closed = []

    async def body(work):
        sending = asyncio.create_task((done := asyncio.Event()).wait())
        try:
            await asyncio.shield(sending)
        finally:
            done.set()
            await asyncio.wait([sending])
            closed[:] = [sending.result()]

    play(kind, body, cancel_tasks=False)
    assert closed == [True]


def test_a_lock_that_is_taken_during_a_clean_up_is_guarded_all_the_same():
    async def in_a_clean_up(member, body):
        try:
            raise asyncio.CancelledError
        except asyncio.CancelledError:
            await as_lock(member, body)

    scene, _, _ = play(in_a_clean_up, swallows_once)
    assert len(scene.late) == 1


def test_a_lock_within_a_shard_ends_with_both_leases():
    async def as_both(member, body):
        async with rapid.locks(member) as locks:

            async def run():
                async with locks.hold("x"):
                    await body()

            await as_shard(member, run)

    scene, _, _ = play(as_both, swallows_in_a_group)
    assert len(scene.late) <= 1


# the steps of a lock's body


@virtual
async def test_no_other_callback_comes_between_the_check_and_the_step(network):
    member, went_on, shared = await network.add(), [], asyncio.get_running_loop().create_future()

    async def hold(locks):
        async with locks.hold("x"):
            shared.add_done_callback(lambda _: network.suspend(member))
            asyncio.get_running_loop().call_later(0.1, shared.set_result, None)
            await shared
            went_on.append(True)

    async with rapid.locks(member) as locks:
        holder = network.spawn(member, hold(locks))
        await shared
        await asyncio.sleep(10)
        network.resume(member)
        with pytest.raises(rapid.LeaseLost):
            await holder
    assert not went_on


@virtual
async def test_holders_leave_the_callbacks_of_a_shared_future_alone(network):
    """Each removal scans all callbacks, so the cost would grow with the holders."""

    class Shared(asyncio.Future):
        added = 0

        def add_done_callback(self, *arguments, **options):
            self.added += 1
            super().add_done_callback(*arguments, **options)

    async def hold(name):
        async with locks.hold(name):
            await shared

    shared = Shared()
    async with rapid.locks(await network.add()) as locks:
        holders = asyncio.gather(*map(hold, map(str, range(50))))
        await asyncio.sleep(10)
        shared.set_result(None)
        await holders
    assert shared.added == 50


@virtual
async def test_a_lock_that_another_task_has_taken_is_reported(network):
    member = await network.add()
    async with rapid.locks(member) as locks, AsyncExitStack() as stack:
        await stack.enter_async_context(locks.hold("x"))
        await asyncio.gather(stack.enter_async_context(locks.hold("y")))
        await asyncio.sleep(1)
    assert [one.fields["item"] for one in network.events if "outlives the task" in one.event] == ["y"]
    assert member.stats["locks_unguarded"] == 1


# tasks that the work starts


async def starts_a_task(work):
    asyncio.create_task(swallows_none(work))  # noqa: RUF006 - the guard keeps it
    await forever()


async def starts_a_task_in_a_callback(work):
    asyncio.get_running_loop().call_later(0.1, asyncio.create_task, swallows_none(work))
    await forever()


async def starts_a_task_in_a_task(work):
    await asyncio.create_task(asyncio.wait([asyncio.create_task(starts_a_task(work))], timeout=0.1))
    await forever()


async def starts_a_task_after_the_lease(work):
    async def at_once():
        work()
        await swallows_none(work)

    try:
        await forever()
    finally:
        asyncio.get_running_loop().call_later(0.1, lambda: asyncio.create_task(at_once()))


STARTERS = [
    starts_a_task,
    starts_a_task_in_a_callback,
    starts_a_task_in_a_task,
    starts_a_task_after_the_lease,
]


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("eager", EAGER)
@pytest.mark.parametrize("fault", ["suspend", "partition"])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("body", STARTERS)
def test_cancel_tasks_ends_every_task(body, kind, fault, eager):
    scene, stats, _ = play(kind, body, fault, eager=eager, cancel_tasks=True)
    assert not scene.late
    assert not stats.get("exclusive_stray_tasks")


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("eager", EAGER)
@pytest.mark.parametrize("fault", ["suspend", "partition"])
@pytest.mark.parametrize("kind", SPARING)
@pytest.mark.parametrize("body", STARTERS)
def test_otherwise_a_stray_is_reported_with_its_origin_and_the_option(body, kind, fault, eager):
    scene, stats, events = play(kind, body, fault, eager=eager, cancel_tasks=False)
    assert scene.late
    assert stats["exclusive_stray_tasks"] >= 1
    report = next(fields for event, fields in events.items() if "outlives" in event)
    assert "cancel_tasks=True" in report["remedy"]
    if body is not starts_a_task_in_a_callback:
        assert report["created_at"].startswith(f"{__file__}:")


@pytest.mark.parametrize("has_state", [False, True])
@virtual
async def test_cancel_tasks_ends_a_sleeping_task_before_a_planned_move(network, has_state):
    events = []

    async def run(shard, token):
        events.append("run")
        if len(events) == 1:
            asyncio.create_task(in_finally(events))  # noqa: RUF006 - the guard keeps it
        await forever()

    async def save(shard):
        return b""

    options = {"cancel_tasks": True, "save": save if has_state else None}
    first, second = await network.start(2)
    async with rapid.shards(first, 1, run, **{"name": "", **options}):
        await network.until(lambda: events)
        async with rapid.shards(second, 1, run, **{"name": "", **options}):
            await network.until(lambda: len(first.view.offers) == 2)
            await first.leave()
            await network.until(lambda: len(events) == 3)
    assert events[:3] == ["run", True, "run"]
    assert not first.stats["exclusive_overruns"]


@pytest.mark.parametrize("cancel_tasks", [False, True])
@virtual
async def test_a_task_outlives_a_released_lock_unless_asked(network, cancel_tasks):
    member = await network.add()
    async with rapid.locks(member) as locks:
        async with locks.hold("x", cancel_tasks=cancel_tasks):
            task = asyncio.create_task(swallows_none(lambda: None))
            await asyncio.sleep(0.2)
        assert task.cancelled() is cancel_tasks
        await asyncio.sleep(1)
        assert task.done() is cancel_tasks
    assert not member.stats["exclusive_stray_tasks"]
    assert not member.stats["exclusive_overruns"]


@virtual
async def test_a_task_of_the_process_survives_although_it_has_ignored_a_cancellation_earlier(network):
    tasks = []

    async def run(shard, token):
        if not tasks:
            tasks.append(asyncio.create_task(swallows_once(lambda: None)))
            await asyncio.sleep(0)
            tasks[0].cancel()  # as an old timeout does, without uncancel()
        await forever()

    member = await network.add()
    async with rapid.shards(member, 1, run, name="", cancel_tasks=False):
        await network.until(lambda: tasks)
        await asyncio.sleep(1)
        network.suspend(member)
        await asyncio.sleep(5)
        network.resume(member)
        await asyncio.sleep(5)
        assert not tasks[0].done()


async def from_a_server(start):
    server = await asyncio.start_server(lambda *streams: start(streams[1].close), "127.0.0.1", 0)
    _, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
    try:
        await forever()
    finally:
        writer.close()
        server.close()


async def from_a_thread(start):
    await asyncio.to_thread(asyncio.run_coroutine_threadsafe, start(list), asyncio.get_running_loop())
    await forever()


async def from_a_plain_thread(start):
    arguments = asyncio.run_coroutine_threadsafe, start(list), asyncio.get_running_loop()
    threading.Thread(target=contextvars.copy_context().run, args=arguments).start()
    await forever()


async def by_the_constructor(start):
    asyncio.Task(start(list))
    await forever()


@pytest.mark.first_case
@pytest.mark.parametrize("starter", [from_a_server, from_a_thread, from_a_plain_thread, by_the_constructor])
async def test_cancel_tasks_ends_the_tasks_of_sockets_and_threads(starter):
    events = []

    async def serve(close):
        try:
            events.append("began")
            await forever()
        except asyncio.CancelledError:
            events.append("cancelled")  # not raised: the streams of Python 3.11 would log it
        finally:
            close()

    async with rapid.testing.Network() as network:
        (member,) = await network.start(1)
        async with rapid.singleton(member, lambda _: starter(serve), name=""):
            await until(lambda: events)
        assert events == ["began", "cancelled"]


def test_the_guard_works_on_uvloop():
    import uvloop  # Windows has none, and needs the helpers of this file

    async def main():
        await test_cancel_tasks_ends_the_tasks_of_sockets_and_threads(from_a_server)
        async with rapid.testing.Network() as network:
            member, *_ = await network.start(3)
            async with rapid.locks(member) as locks:
                with suppress(rapid.LeaseLost):
                    async with locks.hold("x"):
                        network.partition(member)
                        await swallows_once(list)
                network.heal()
        return member.stats["exclusive_overruns"]

    assert uvloop.run(main()) == 1


# overruns in real time

HOLDS_FOR_EVER = """
import asyncio, sys, threading, time, rapid

async def main():
    async with rapid.testing.Network() as network:
        a, b, c = await network.start(3)
        async with rapid.locks(a) as locks:
            holds, ends = threading.Event(), threading.Event()

            def hold():
                try:
                    with locks.hold_blocking("account"):
                        holds.set()
                        ends.wait()
                except rapid.LeaseLost:
                    pass

            threading.Thread(target=hold, daemon=True).start()
            await asyncio.to_thread(holds.wait)
            network.partition(a)
            await network.until(lambda: a.stats["exclusive_overruns"], timeout=60)
            ends.set()
            network.heal()
            await a.close()
    print(a.stats["exclusive_overruns"])

import rapid.testing
asyncio.run(main())
"""


@pytest.mark.slow
def test_a_holder_that_never_ends_is_counted_and_printed_without_logging():
    ran = run_python("-c", HOLDS_FOR_EVER)
    assert ran.stdout.split() == ["1"]
    assert "a lock was held after its lease had ended item=account" in ran.stderr


async def test_a_step_that_outlasts_the_lease_is_an_overrun(caplog):
    async def run(shard, token):
        if not member.stats["exclusive_overruns"]:
            network.partition(member)
            while member.lease.valid:
                time.sleep(0.01)  # noqa: ASYNC251 - the blocked loop is the fault
        await forever()

    async with rapid.testing.Network() as network:
        member, *_ = await network.start(3)
        with caplog.at_level(logging.ERROR):
            async with rapid.shards(member, 1, run, name=""):
                await until(lambda: member.stats["exclusive_overruns"])
                network.heal()
    assert member.stats["exclusive_overruns"] == 1


# what the guard assumes


@pytest.mark.parametrize("broken", ["steps", "exceptions"])
@virtual
async def test_an_interpreter_that_cannot_be_guarded_is_refused(network, broken, monkeypatch):
    member = await network.add()
    async with rapid.locks(member) as locks:
        await network.until(lambda: any(block.running for block in member.work))
        if broken == "steps":
            monkeypatch.setattr(steps, "Step", lambda task, callback, *_: callback)
        else:
            monkeypatch.setattr(steps, "is_cleaning_up", lambda *_: False)
        with pytest.raises(rapid.StateError, match="cannot be guarded"):
            await locks.hold("x").__aenter__()
    with pytest.raises(rapid.StateError, match="cannot be guarded"):
        await rapid.shards(member, 1, forever, name="").__aenter__()


async def test_an_anyio_with_other_internals_is_reported(monkeypatch, caplog):
    async with anyio.create_task_group():
        pass
    with monkeypatch.context() as patch:
        patch.delattr(sys.modules["anyio._backends._asyncio"], "_task_states")
        assert not list(steps.find_cancelling_hosts(asyncio.current_task(), None))
    await until(lambda: "this anyio cannot be guarded" in caplog.text)


@pytest.fixture
def first_warnings():
    """Forget which warnings this process has given."""
    steps._report_unknown_anyio.cache_clear()
    steps._report_unknown_asyncio.cache_clear()


@virtual
async def test_an_anyio_with_another_backend_is_reported(network, monkeypatch, first_warnings):
    monkeypatch.setattr(steps, "_ANYIO_BACKEND", "anyio._renamed")
    async with rapid.locks(await network.add()) as locks, locks.hold("x"), anyio.create_task_group() as group:
        group.start_soon(asyncio.sleep, 0)
        group.start_soon(asyncio.sleep, 0)
    assert sum("this anyio cannot be guarded" in one.event for one in network.events) == 1


class SealedTask(asyncio.Task):
    def __setattr__(self, name, value):
        if name == "cancel":
            raise AttributeError(name)
        super().__setattr__(name, value)


class RenamedGroup(asyncio.TaskGroup):
    def __getattribute__(self, name):
        if name == "_aborting" and sys._getframe(1).f_globals["__name__"] != "asyncio.taskgroups":
            raise AttributeError(name)
        return super().__getattribute__(name)


@pytest.mark.parametrize("changed", ["cancel", "_aborting"])
async def test_an_asyncio_with_other_internals_is_reported_once_and_work_goes_on(
    changed, monkeypatch, caplog, first_warnings
):
    if changed == "cancel":
        asyncio.get_running_loop().set_task_factory(lambda loop, coro, **more: SealedTask(coro, **more))
    else:
        monkeypatch.setattr(asyncio, "TaskGroup", RenamedGroup)
    began = asyncio.Event()

    async def run(token):
        began.set()
        await waits_in_a_group(None)

    async with rapid.testing.Network() as network, rapid.singleton(await network.add(), run, name=""):
        await began.wait()
    [warning] = [one for one in caplog.text.splitlines() if "cannot be fully guarded" in one]
    assert changed in warning


def test_a_loop_whose_methods_cannot_be_replaced_is_refused():
    with pytest.raises(rapid.StateError, match="cannot be guarded"):
        steps.intercept_steps(type("SealedLoop", (), {"__slots__": ()})())
