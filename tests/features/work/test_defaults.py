"""With default arguments a singleton runs once, and the tasks of a shard or singleton end with it."""

import asyncio
import inspect
from contextvars import Context

import anyio
import pytest

import rapid
from rapid._member.runtime.services import services_of
from rapid.protocol.lease.offers import is_idle
from rapid.testing import virtual

from .service import forever
from .test_cancellation import as_lock, as_shard, as_singleton, as_tick, play

CANCELLED = "a task is cancelled with the exclusive work that started it"


async def as_advisory_singleton(member, body):
    await as_singleton(member, body, exclusive=False)


async def run_and_end(network, kind, body):
    """Run work for a moment, end it, and return the warnings about its tasks."""
    work = asyncio.create_task(kind(await network.add(), body))
    await asyncio.sleep(30)
    work.cancel()
    await asyncio.wait([work])
    return [one.fields for one in network.events if "task" in one.event]


@virtual(seeds=3)
async def test_a_singleton_never_runs_twice_in_a_partition(network):
    running, starts = [], []

    async def app(cluster):
        async def job(token):
            starts.append(len(running))
            running.append(cluster)
            try:
                await forever()
            finally:
                running.remove(cluster)

        async with rapid.singleton(cluster, job, name=""):
            await forever()

    await network.start(3, app=app)
    await asyncio.sleep(20)
    [owner] = running
    with network.isolate(owner):
        await network.until(lambda: running and owner not in running)
    assert set(starts) == {0}


@pytest.mark.first_case
@pytest.mark.parametrize("exclusive", [True, False])
@virtual(seeds=3)
async def test_a_singleton_runs_on_a_member_that_has_entered_it(network, exclusive):
    members = await network.start(5)
    for member in members:
        async with rapid.singleton(member, lambda token: forever(), name="", exclusive=exclusive) as block:
            await network.until(lambda: block.token)
            assert block.owner() == member.me


async def test_work_without_a_quorum_is_refused_with_a_lease(stage):
    with pytest.raises(rapid.SettingsError, match="exclusive=False"):
        rapid.singleton(stage, lambda token: forever(), name="", stop_on_quorum_lost=False)


@pytest.mark.parametrize("kind", [as_shard, as_singleton, as_advisory_singleton])
@virtual
async def test_tasks_end_with_their_work_and_each_line_is_named_once(network, kind):
    tasks, lines, shared = [], [], []

    async def body():
        for _ in range(3):
            tasks.append(asyncio.create_task(forever()))
        lines.append(inspect.currentframe().f_lineno - 1)
        shared.append(asyncio.create_task(forever(), context=Context()))
        await forever()

    [warning] = await run_and_end(network, kind, body)
    assert [task.cancelled() for task in tasks] == [True] * 3
    assert warning["created_at"] == f"{__file__}:{lines[0]}"
    assert "context=contextvars.Context()" in warning["remedy"]
    assert shared[0].cancel()


@virtual
async def test_the_warning_names_the_applications_line_behind_a_librarys(network):
    library = {"asyncio": asyncio}
    source = "async def connect(reader): return asyncio.create_task(reader)"
    exec(compile(source, "/site-packages/client.py", "exec"), library)

    async def body():
        await library["connect"](forever())
        await forever()

    [warning] = await run_and_end(network, as_shard, body)
    assert warning["created_at"].startswith(f"/site-packages/client.py:1, called from {__file__}:")


async def in_nested_groups(depth=3):
    async with asyncio.TaskGroup() as group:
        group.create_task(in_nested_groups(depth - 1) if depth else forever())


async def in_an_anyio_group():
    async with anyio.create_task_group() as group:
        group.start_soon(forever)


async def in_gather():
    await asyncio.gather(forever(), forever())


@pytest.mark.first_case
@pytest.mark.parametrize("fault", ["suspend", "partition"])
@pytest.mark.parametrize("structure", [in_nested_groups, in_an_anyio_group, in_gather])
def test_tasks_that_the_work_ends_itself_cause_no_warning(structure, fault):
    assert CANCELLED not in play(as_shard, lambda work: structure(), fault)[2]


@virtual
async def test_the_librarys_own_features_leave_no_task_in_a_shard(network):
    member, other = await network.start(2)

    async def run(shard, token):
        async with (
            rapid.locks(member) as locks,
            rapid.messages(member, "news") as news,
            rapid.singleton(member, lambda token: forever(), name=""),
            locks.hold("x"),
        ):
            await member.update(metadata={"busy": "yes"})
            news.publish(b"hello")
            await forever()

    async with rapid.messages(other, "news", lambda *_: None), rapid.shards(member, 1, run, name=""):
        await asyncio.sleep(30)
    assert [one.fields for one in network.events if "task" in one.event] == []


@virtual
async def test_a_wait_that_a_shard_began_goes_on_for_other_tasks(network):
    member, *others = await network.start(3)
    services, began = services_of(member), asyncio.Event()

    async def run(shard, token):
        network.suspend(*others)
        began.set()
        await services.compare_and_set("of the shard", None, b"a")

    async with rapid.shards(member, 1, run, name=""):
        await began.wait()
        await asyncio.sleep(0.1)
        write = asyncio.create_task(services.compare_and_set("of the process", None, b"b"))
    network.resume(*others)
    assert await write


@pytest.mark.parametrize("kind", [as_shard, as_singleton, as_advisory_singleton])
@pytest.mark.parametrize("seconds", [0.3, 1000])
@virtual
async def test_a_planned_end_waits_briefly_for_a_shielded_task(network, kind, seconds):
    """aiohttp shares a DNS look-up in this way, and passes its cancellation on to all requests."""
    shared, events, ends = [], [], asyncio.Event()

    async def look_up():
        try:
            await ends.wait()
            await asyncio.gather(asyncio.sleep(seconds))
        finally:
            events.append("looked up")

    async def body():
        shared.append(asyncio.create_task(look_up()))
        try:
            await asyncio.shield(shared[0])
        finally:
            events.append("cancelled")
            ends.set()

    warnings = await run_and_end(network, kind, body)
    assert events == ["cancelled", "looked up"]
    assert shared[0].cancelled() == bool(warnings) == (seconds > 1)


@pytest.mark.parametrize("leaves", [False, True])
@virtual
async def test_an_advisory_singleton_that_stops_cleans_up_before_the_next_one_begins(network, leaves):
    running, starts = [], []

    async def app(cluster):
        async def job(token):
            starts.append(len(running))
            running.append(cluster)
            try:
                await forever()
            finally:
                await asyncio.sleep(0.5)
                running.remove(cluster)

        async with rapid.singleton(cluster, job, name="", exclusive=False):
            await forever()

    apps = {member: network.spawn(member, app(member)) for member in await network.start(3)}
    await asyncio.sleep(20)
    [owner], starts[:] = running, []
    await owner.leave() if leaves else apps[owner].cancel()
    await network.until(lambda: starts, timeout=0.9)
    assert starts == [0]


@virtual
async def test_placement_skips_a_member_that_has_ended_its_shards_and_still_offers_to_solve(network):
    member = await network.add()
    async with rapid.singleton(member, lambda token: forever(), name=""):
        async with rapid.shards(member, 1, lambda *_: forever(), name="") as block:
            await network.until(lambda: block.running)
            assert not is_idle(member.me)
        await network.until(lambda: is_idle(member.me), timeout=1)


@virtual
async def test_a_pause_directly_after_the_first_step_of_a_handler_is_no_overrun(network):
    calls, pauses = [], []

    async def handle(payload, token):
        calls.append(payload)
        return await asyncio.sleep(1, payload)

    async def app(cluster):
        async with rapid.singleton(cluster, name="", handle=handle) as block:
            await block.call(b"first", timeout=30)
            call = asyncio.create_task(block.call(b"second", timeout=30))
            while b"second" not in calls:  # noqa: ASYNC110 - it must run in the handler's turn of the loop
                await asyncio.sleep(0)
            pauses.append(network.suspend(cluster))
            with pytest.raises(rapid.CallError):
                await call
            await forever()

    member = await network.add(app=app)
    await network.until(lambda: pauses)
    with pauses[0]:
        await asyncio.sleep(2 * network.settings.lease)
    await asyncio.sleep(10)
    assert (member.stats["lease_lapses"], member.stats["exclusive_overruns"]) == (1, 0)


async def write_in_tasks(writers):
    """Work in a task that a cancellation of the caller does not reach, and in those that a timer starts."""

    async def write():
        writers.append(task := asyncio.current_task())
        try:
            await forever()
        finally:
            writers.remove(task)

    asyncio.get_running_loop().call_later(15, lambda: asyncio.ensure_future(write()))
    await asyncio.wait([asyncio.create_task(write())])


@pytest.mark.parametrize("fault", ["isolate", "suspend"])
@pytest.mark.parametrize("kind", [as_lock, as_tick])
@virtual(seeds=2)
async def test_the_tasks_of_a_lock_or_a_tick_end_before_the_next_owner_begins(network, kind, fault):
    writers, owners = [], []

    async def app(cluster):
        def body():
            owners.append((cluster, len(writers)))
            return write_in_tasks(writers)

        await kind(cluster, body)

    await network.start(3, app=app)
    [first] = await network.until(lambda: list(writers))
    with getattr(network, fault)(owners[0][0]):
        await network.until(lambda: len(owners) == 2)
    assert fault == "suspend" or owners[1][1] == 0
    await asyncio.sleep(10)
    assert first.cancelled()
    assert len(writers) == 1, "the first owner's timer has started no task"
    assert CANCELLED in [one.event for one in network.events]


@virtual
async def test_a_body_and_a_job_that_end_normally_may_leave_tasks_behind(network):
    [member], tasks = await network.start(1), []

    async def leave_task(*_):
        tasks.append(asyncio.create_task(forever()))

    async with rapid.locks(member) as locks, locks.hold("x"):
        await leave_task()
    async with rapid.schedule(member, leave_task, every=1, name="job"):
        await network.until(lambda: len(tasks) > 2)
    await asyncio.sleep(10)
    assert all(task.cancel() for task in tasks)


@virtual
async def test_the_tasks_of_a_job_end_when_an_exit_cancels_it(network):
    [member], writers = await network.start(1), []
    async with rapid.schedule(member, lambda *_: write_in_tasks(writers), every=1, name="job"):
        await network.until(lambda: writers)
    assert not writers
