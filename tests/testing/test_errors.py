"""A test in virtual time never passes by accident, and a thread ends it at once."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import rapid
from rapid.testing import LeftSimulation, VirtualNetwork
from rapid.testing.engine import escapes


async def fail(*arguments):
    await asyncio.sleep(1)
    raise KeyError("mine")


@pytest.mark.parametrize("fate", ["kept", "cancelled", "waited for", "killed", "awaited in vain"])
@pytest.mark.parametrize("in_member", [False, True])
def test_an_error_of_a_task_fails_the_run_whoever_keeps_the_task(fate, in_member) -> None:
    kept = []

    async def main(network):
        host = network.address()
        kept.append(task := network.spawn(host, fail()) if in_member else asyncio.create_task(fail()))
        await asyncio.sleep(2)
        if fate == "cancelled":
            task.cancel()
        elif fate == "waited for":
            await asyncio.wait([task])
        elif fate == "killed":
            await network.crash(host)
        elif fate == "awaited in vain":
            await network.until(lambda: False, 1)

    with pytest.raises(KeyError) as failure:
        VirtualNetwork().run(main)
    assert "fail()" in failure.value.__notes__[0]


@pytest.mark.parametrize("create", [asyncio.gather, asyncio.Task])
def test_so_does_the_error_of_a_task_that_the_loop_has_not_created(create) -> None:
    kept = []

    async def main(network):
        kept.append(create(fail()))
        await asyncio.sleep(2)

    with pytest.raises(KeyError):
        VirtualNetwork().run(main)


def test_so_does_the_error_of_a_future_that_only_a_reference_cycle_keeps() -> None:
    async def app(_):
        asyncio.get_running_loop().run_in_executor(None, int, "mine")
        await asyncio.Event().wait()

    async def main(network):
        await network.start(3, app=app)
        await asyncio.sleep(10)

    with pytest.raises(ValueError, match="mine"):
        VirtualNetwork(inline_threads=True).run(main)


def test_an_error_that_is_handled_late_does_not_fail_the_run() -> None:
    async def main(network):
        task = network.spawn(network.address(), fail())
        await asyncio.sleep(10)
        task.cancel()
        with pytest.raises(KeyError):
            await task

    VirtualNetwork().run(main)


async def _call(cluster):
    async with rapid.shards(cluster, 1, name="", handle=fail) as block:
        with suppress(rapid.HandlerError):
            await block.call(0, b"")


async def _publish(cluster):
    async with rapid.messages(cluster, "m", fail) as peers:
        with suppress(rapid.HandlerError):
            await peers.call(cluster.me, b"")


async def _enter(block):
    async with block:
        await asyncio.sleep(8)


@pytest.mark.parametrize(
    "use",
    [
        lambda cluster: _enter(rapid.singleton(cluster, fail, name="")),
        lambda cluster: _enter(rapid.shards(cluster, 2, fail, name="")),
        lambda cluster: _enter(rapid.schedule(cluster, fail, name="fail", every=2)),
        _call,
        _publish,
    ],
    ids=["singleton", "shard", "tick", "call", "message"],
)
def test_errors_that_the_library_logs_fail_a_strict_run_only(use) -> None:
    async def main(network):
        await use(await network.add())

    VirtualNetwork().run(main)
    with pytest.raises(KeyError, match="mine"):
        VirtualNetwork(strict=True).run(main)


async def _use_pool(network):
    with ThreadPoolExecutor() as pool:
        pool.submit(print).result()


@pytest.mark.parametrize(
    ("escape", "advice"),
    [
        (lambda network: asyncio.to_thread(print), r"asyncio.to_thread\(\) needs.*inline_threads=True"),
        (lambda network: asyncio.get_running_loop().run_in_executor(None, print), "inline_threads=True"),
        (_use_pool, "replace it with a task"),
        (lambda network: rapid.discovery.file("seeds")(), "give a list of addresses"),
    ],
)
def test_a_thread_is_refused_before_it_starts_with_fitting_advice(escape, advice) -> None:
    before = threading.active_count()
    with pytest.raises(LeftSimulation, match=advice):
        VirtualNetwork().run(escape)
    assert threading.active_count() <= before


def test_a_function_for_a_thread_runs_inline_on_request() -> None:
    async def main(network):
        network.jump(host := network.address(), 60)
        assert await network.spawn(host, asyncio.to_thread(network.wall_clock)) == network.wall_clock(host)
        with pytest.raises(ValueError, match="invalid literal"):
            await asyncio.to_thread(int, "x")

    VirtualNetwork(inline_threads=True).run(main)


@pytest.mark.parametrize("is_inline", [False, True])
def test_a_blocking_wait_for_the_loop_fails_and_does_not_hang(is_inline, monkeypatch) -> None:
    async def main(network):
        asyncio.get_running_loop().call_later(1, (done := threading.Event()).set)
        await asyncio.to_thread(done.wait) if is_inline else done.wait()

    monkeypatch.setattr(escapes, "LONGEST_WAIT", 0.01)
    with pytest.raises(LeftSimulation, match="queues and futures of asyncio"):
        VirtualNetwork(inline_threads=True).run(main)


def test_the_timeline_of_a_failure_has_each_event_once() -> None:
    async def main(network):
        a, _, c = await network.start(3)
        await a.update(metadata={"x": "y"})
        await network.crash(c)
        await asyncio.sleep(5)
        raise KeyError

    with pytest.raises(KeyError) as failure:
        (network := VirtualNetwork()).run(main)
    [note] = failure.value.__notes__
    [removal] = [line for line in note.splitlines() if "failed=m3" in line]
    assert " m1,m2 " in removal
    assert "updated=m1" in network.timeline()
    assert not any(word in note for word in ("updated=", "cluster_id", "False"))
