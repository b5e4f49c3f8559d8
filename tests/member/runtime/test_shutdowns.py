"""The usual ways to shut down a program all leave the cluster, and all end."""

import asyncio
import signal
from contextlib import AsyncExitStack, closing, suppress

import anyio
import pytest
from structlog.testing import capture_logs

import rapid
from rapid import Settings, blocking
from rapid.errors import MissingExtraError
from rapid.integrations.grpc_channel import FollowingChannel
from rapid.testing import virtual
from tests.support.ports import free_port
from tests.support.waiting import until

SETTINGS = Settings.local(exit_timeout=20)
"""A busy machine must not prevent the leave."""
WAYS = {}


def register(way):
    return WAYS.setdefault(way.__name__, way)


async def serve():
    await asyncio.Event().wait()


def press_ctrl_c():
    asyncio.get_running_loop().call_soon(signal.raise_signal, signal.SIGINT)


@register
def ctrl_c_under_gather(member):
    async def main():
        await asyncio.gather(member(press_ctrl_c), serve())

    with pytest.raises(KeyboardInterrupt):
        asyncio.run(main())


@register
def ctrl_c_under_a_task_group(member):
    async def main():
        async with asyncio.TaskGroup() as group:
            group.create_task(member(press_ctrl_c))
            group.create_task(serve())

    with pytest.raises(KeyboardInterrupt):
        asyncio.run(main())


@register
def ctrl_c_under_anyio(member):
    async def main():
        async with anyio.create_task_group() as group:
            group.start_soon(member, press_ctrl_c)
            group.start_soon(serve)

    with pytest.raises(KeyboardInterrupt):
        anyio.run(main)


@register
def cancel_in_finally(member):
    async def main():
        ready = asyncio.Event()
        task = asyncio.create_task(member(ready.set))
        try:
            await ready.wait()
        finally:
            task.cancel()

    asyncio.run(main())


def run_until_stopped(member, shut_down):
    loop = asyncio.new_event_loop()
    try:
        ready = loop.create_future()
        main = loop.create_task(member(lambda: ready.set_result(None)))
        loop.run_until_complete(asyncio.wait([main, ready], return_when=asyncio.FIRST_COMPLETED))
        assert not main.done(), main.result()
        shut_down(loop, [main, *asyncio.all_tasks(loop) - {main}])
        assert main.cancelled()
    finally:
        loop.close()


@register
def cancel_together(member):
    def shut_down(loop, tasks):
        for task in tasks:
            task.cancel()
        loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
        assert not asyncio.all_tasks(loop)

    run_until_stopped(member, shut_down)


def cancel_in_turn(loop, tasks):
    for task in tasks:
        task.cancel()
        with suppress(asyncio.CancelledError):
            loop.run_until_complete(task)
    assert not asyncio.all_tasks(loop)


@register
def cancel_one_by_one_from_the_first(member):
    run_until_stopped(member, cancel_in_turn)


@register
def cancel_one_by_one_from_the_last(member):
    def age(task):
        return int(task.get_name().rpartition("-")[2]) if task.get_name().startswith("Task-") else 1 << 60

    run_until_stopped(member, lambda loop, tasks: cancel_in_turn(loop, sorted(tasks, key=age, reverse=True)))


async def enter_nothing(cluster, stack):
    pass


async def enter_shards(cluster, stack):
    running = asyncio.Event()

    async def run(shard, token):
        running.set()
        await serve()

    await stack.enter_async_context(rapid.shards(cluster, 4, run, name=""))
    await running.wait()


async def enter_subscription(cluster, stack):
    called = asyncio.Event()
    cluster.subscribe(lambda _: called.set())
    await called.wait()


async def enter_both(cluster, stack):
    await enter_subscription(cluster, stack)
    await enter_shards(cluster, stack)


async def enter_other_features(cluster, stack):
    await stack.enter_async_context(rapid.messages(cluster, "a", lambda *_: None))
    await stack.enter_async_context(rapid.singleton(cluster, lambda _: serve(), name=""))
    await stack.enter_async_context(rapid.schedule(cluster, lambda *_: asyncio.sleep(0), every=1, name="a"))
    locks = await stack.enter_async_context(rapid.locks(cluster))
    async with locks.hold("a"):
        pass


@pytest.fixture
def logs():
    with capture_logs() as entries:
        yield entries


@pytest.fixture
def survivor(logs):
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with blocking.Cluster("127.0.0.1:0", settings=SETTINGS) as cluster:
            yield cluster
    finally:
        signal.signal(signal.SIGINT, handler)


def list_cases():
    for way in WAYS:
        yield pytest.param(way, enter_both)
        for enter in (enter_nothing, enter_shards, enter_subscription, enter_other_features):
            yield pytest.param(way, enter, marks=pytest.mark.slow)


@pytest.mark.first_case
@pytest.mark.parametrize(("way", "enter"), list(list_cases()))
def test_a_shutdown_leaves_and_ends(survivor, logs, way, enter):
    cluster = rapid.Cluster("127.0.0.1:0", seeds=[survivor.endpoint], settings=SETTINGS)

    async def member(on_ready):
        async with cluster, AsyncExitStack() as stack:
            await enter(cluster, stack)
            logs.clear()
            on_ready()
            await serve()

    changes = survivor.changes(timeout=10)
    WAYS[way](member)
    assert cluster.status.state is rapid.MemberState.CLOSED
    removal = next(change.removed[0] for change in changes if getattr(change, "removed", ()))
    assert removal.left
    if way != "cancel_one_by_one_from_the_last":  # it cancels work and subscriptions of a running member
        assert not list_warnings(logs)


async def cancel_and_await(tasks):
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def list_warnings(logs):
    return [entry for entry in logs if entry["log_level"] in ("warning", "error")]


def import_adapter(name):
    """The checks of other interpreters and dependencies run this file without the extras."""
    return pytest.importorskip(f"rapid.integrations.{name}", exc_type=MissingExtraError)


async def test_adapters_follow_the_view_quietly_after_all_other_tasks_were_cancelled(logs):
    prometheus, opentelemetry = import_adapter("prometheus"), import_adapter("opentelemetry")
    earlier = asyncio.all_tasks()
    async with rapid.Cluster("127.0.0.1:0") as cluster, FollowingChannel(cluster, "grpc") as channel:
        collector, telemetry = prometheus.ClusterCollector(cluster), opentelemetry.Instrumentation(cluster)
        await asyncio.sleep(0)
        await cancel_and_await(asyncio.all_tasks() - earlier)
        assert not list_warnings(logs)
        call = channel.unary_unary("/a/b")(b"", wait_for_ready=True)
        await asyncio.sleep(0)
        await cluster.update(metadata={"grpc": str(free_port())})
        await until(lambda: call.has_begun and collector._tally.changes == 1)
    telemetry.close()
    assert not list_warnings(logs)


def test_an_adapter_warns_if_its_loop_has_ended_before_its_member(logs):
    prometheus, cluster = import_adapter("prometheus"), rapid.Cluster("127.0.0.1:0")
    prometheus.ClusterCollector(cluster)
    asyncio.run(cluster.start())
    for value in "ab":
        asyncio.run(cluster.update(metadata={"key": value}))
    events = [entry["event"] for entry in logs]
    asyncio.run(cluster.close())
    assert events.count("a subscription was cancelled while its member runs") == 1


def test_an_adapter_warns_if_its_loop_was_closed_with_a_change_still_queued(logs):
    prometheus, cluster = import_adapter("prometheus"), rapid.Cluster("127.0.0.1:0")
    prometheus.ClusterCollector(cluster)
    with closing(asyncio.new_event_loop()) as loop:
        loop.run_until_complete(cluster.start())
        asyncio.run(cluster.update(metadata={"key": "queued"}))
    for value in "ab":
        asyncio.run(cluster.update(metadata={"key": value}))
    events = [entry["event"] for entry in logs]
    asyncio.run(cluster.close())
    assert events.count("a subscription was cancelled while its member runs") == 1


@pytest.mark.parametrize("cancelled", ["once", "again during save", "with all tasks"])
@virtual
async def test_a_shutdown_hands_off_state_or_warns_once(network, cancelled):
    survivor, restored, saving = await network.add(), [], asyncio.Event()

    async def save(shard):
        saving.set()
        return await asyncio.sleep(0.1, b"state")

    async def restore(shard, state):
        restored.append(state)

    def create_shards(cluster):
        return rapid.shards(cluster, 8, lambda *_: serve(), name="a", save=save, restore=restore)

    async def member():
        async with cluster, create_shards(cluster):
            await serve()

    cluster, earlier = rapid.Cluster(network.address(), seeds=[survivor.endpoint]), asyncio.all_tasks()
    task = asyncio.create_task(member())
    await network.until(lambda: len(restored) == 8)
    await asyncio.sleep(5)
    if cancelled == "with all tasks":
        await cancel_and_await(asyncio.all_tasks() - earlier)
    elif cancelled == "again during save":
        task.cancel()
        await saving.wait()
        await cancel_and_await([task])
    else:
        async with create_shards(survivor):
            await asyncio.sleep(10)
            await cancel_and_await([task])
            assert "state was not handed off" not in network.timeline()
            assert restored.count(None) == 8 <= restored.count(b"state")
        return
    assert network.timeline().count("state was not handed off") == 1
    assert cluster.stats["handoffs_failed"] == 8


@virtual
async def test_a_cancel_scope_of_anyio_lets_the_work_drain(network):
    survivor, steps = await network.add(), []

    async def run(shard, token):
        scope.cancel()
        await serve()

    async def drain(shard, token):
        steps.append(await asyncio.sleep(1.5, "drained"))

    with anyio.CancelScope() as scope:
        async with (
            rapid.Cluster(network.address(), seeds=[survivor.endpoint]) as cluster,
            rapid.shards(cluster, 1, run, name="", drain=drain),
        ):
            await serve()
    assert steps == ["drained"]
    await survivor.wait_for(predicate=lambda view: view.size == 1, timeout=0.1)


@pytest.mark.parametrize("settings", [Settings(), Settings.wan(), Settings(stay_factor=1)])
@virtual
async def test_repeated_cancellations_leave_half_of_the_exit_timeout_for_the_leave(network, settings):
    survivor = await network.add(settings=settings)

    async def member():
        async with rapid.Cluster(network.address(), seeds=[survivor.endpoint], settings=settings):
            await serve()

    task = asyncio.create_task(member())
    await asyncio.sleep(10)
    await network.crash(survivor, silent=True)
    began = network.now
    while task.cancel():
        await asyncio.wait([task], timeout=0.01)
    assert task.cancelled()
    assert network.now - began == pytest.approx(settings.exit_timeout / 2, abs=0.1)
    assert network.timeline().count("the departure was not agreed on in time") == 1


@pytest.mark.parametrize("fails", [False, True])
@virtual
async def test_a_cancelled_task_of_a_shard_ends_and_the_work_goes_on(network, fails):
    tasks = []

    async def run(shard, token):
        tasks.append(asyncio.current_task())
        if fails and len(tasks) == 1:
            raise OSError
        await serve()

    async with rapid.shards(await network.add(), 1, run, name="", retry=5):
        await network.until(lambda: tasks)
        began = network.now
        tasks[0].cancel()
        assert (await asyncio.wait(tasks, timeout=0.1))[0]
        await network.until(lambda: len(tasks) == 2)
        assert network.now - began > 2
