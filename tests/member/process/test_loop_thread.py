"""The library's thread: when it cannot begin, is told to exit, or is lost, nobody waits for ever."""

import asyncio
import re
import sys
import threading
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from rapid import BindError, Cluster, Settings, StateError
from rapid._member.process import loop_thread as module
from rapid._member.process.loop_thread import EXIT_CONTAINED, THREAD_LOST
from rapid.testing import virtual
from tests.support.internals import loop_of
from tests.support.processes import run_python
from tests.support.waiting import until

ANY = "127.0.0.1:0"
LOCAL = Settings.local()


@pytest.fixture
def a_loop_thread_of_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    """What the test does to the thread is not done to that of the other tests."""
    monkeypatch.setattr(module, "_loop_thread", None)


@pytest.mark.usefixtures("a_loop_thread_of_its_own")
async def test_a_thread_that_cannot_start_is_an_error_and_a_later_start_works(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def fail(thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", fail)
        for start in (Cluster(ANY, settings=LOCAL).start, Cluster(ANY, settings=LOCAL).bind):
            with pytest.raises(StateError, match="can't start new thread"):
                await start()
    async with Cluster(ANY, settings=LOCAL) as cluster:
        assert cluster.view.size == 1


@pytest.mark.parametrize("patched", [False, True])
async def test_a_process_whose_threads_are_replaced_is_told_what_to_do(patched, monkeypatch) -> None:
    patcher = SimpleNamespace(is_monkey_patched=lambda what: patched and what == "thread")
    monkeypatch.setitem(sys.modules, "eventlet.patcher", patcher)
    cluster = Cluster(ANY, settings=LOCAL)
    if patched:
        with pytest.raises(StateError, match=re.escape("eventlet.monkey_patch(thread=False)")):
            await cluster.start()
    else:
        async with cluster:
            assert cluster.view.size == 1


@pytest.mark.parametrize("error", [SystemExit("stop"), KeyboardInterrupt()])
async def test_what_asks_the_process_to_exit_on_the_thread_is_logged_and_the_members_go_on(
    error: BaseException,
) -> None:
    def leave_the_loop() -> None:
        raise error

    async with Cluster(ANY, settings=LOCAL) as cluster:
        with capture_logs() as logs:
            for _ in range(3):
                loop_of(cluster).call_soon_threadsafe(leave_the_loop)
            await until(lambda: len(logs) == 3)
        assert {line["event"] for line in logs} == {EXIT_CONTAINED}
        async with Cluster(ANY, seeds=[cluster.endpoint], settings=LOCAL) as other:
            assert other.view.size == 2


async def test_a_loop_that_is_stopped_by_others_goes_on() -> None:
    async with Cluster(ANY, settings=LOCAL) as cluster:
        loop = loop_of(cluster)
        loop.call_soon_threadsafe(loop.stop)
        async with Cluster(ANY, seeds=[cluster.endpoint], settings=LOCAL) as other:
            assert other.view.size == 2


LOST = """
import asyncio, threading
from structlog.testing import capture_logs
import rapid
from rapid.integrations.health import live

S = rapid.Settings.local()
lonely = rapid.Settings.local(join_timeout=80000)


async def outcome(awaitable):
    try:
        return await awaitable
    except Exception as error:
        return type(error).__name__


async def main():
    a, b = rapid.Cluster("127.0.0.1:0", settings=S), rapid.Cluster("127.0.0.1:1", settings=lonely)
    joiner = rapid.Cluster("127.0.0.1:0", seeds=["127.0.0.1:1"], settings=lonely)
    await a.start()
    changes = a.changes()
    await anext(changes)
    told = []
    waits = [
        asyncio.create_task(outcome(wait))
        for wait in (anext(changes), a.wait_for(2), joiner.start())
    ]
    while not joiner.stats["streams_failed"]:
        await asyncio.sleep(0.01)
    loop = a._run._driver._loop

    def fail(*args):
        raise MemoryError

    loop._run_once = fail
    loop.call_soon_threadsafe(lambda: None)
    print(*await asyncio.gather(*waits))
    ends = a.leave, a.close, a.force_new_cluster
    print(live(a)[0], *[await outcome(end()) for end in ends])
    async with rapid.Cluster("127.0.0.1:0", settings=S) as again:
        print(again.view.size)


asyncio.run(main())
"""


@pytest.mark.slow
def test_a_thread_that_is_lost_ends_every_wait_and_a_later_start_works() -> None:
    done = run_python("-c", LOST, timeout=40, check=False)
    assert [line for line in done.stdout.splitlines() if THREAD_LOST not in line][-3:] == [
        "StateError StateError StateError",
        "503 None None StateError",
        "1",
    ], done.stdout + done.stderr
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
def test_a_child_that_ends_does_not_end_the_loop_of_its_parent() -> None:
    """Both wait with the same epoll: what the child closed would be unregistered for the parent, too."""
    program = (
        "import os, sys\n"
        "from rapid import Settings, blocking\n"
        "from rapid._member.process.loop_thread import loop_thread\n"
        "S = Settings.local()\n"
        "with blocking.Cluster('127.0.0.1:0', settings=S): pass\n"
        "loop_thread()._thread.join()\n"
        "if not (child := os.fork()): sys.exit(0)\n"
        "os.waitpid(child, 0)\n"
        "with blocking.Cluster('127.0.0.1:0', settings=S) as again: print(again.view.size)\n"
    )
    done = run_python("-W", "ignore::DeprecationWarning", "-c", program, timeout=20, check=False)
    assert done.stdout == "1\n", done.stderr


async def test_close_does_not_wait_for_ever_for_a_thread_that_is_blocked(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("rapid._member.runtime.lifetime.CLOSE_TIMEOUT", 0.1)
    blocked = threading.Event()
    cluster = Cluster(ANY, settings=LOCAL)
    await cluster.start()
    loop_of(cluster).call_soon_threadsafe(blocked.wait)
    with capture_logs() as logs:
        try:
            await cluster.close()
            events = [line["event"] for line in logs]
        finally:
            blocked.set()  # or no later test has the library's thread
    assert events == ["a member is closed and has not ended in time: something blocks the library's thread"]
    await until(lambda: cluster._feed.closed)


async def test_a_start_does_not_wait_for_ever_for_a_thread_that_is_blocked(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("rapid._member.runtime.lifetime.CLOSE_TIMEOUT", 0.1)
    blocked = threading.Event()
    async with Cluster(ANY, settings=LOCAL) as blocker:
        monkeypatch.setattr("rapid._member.runtime.lifetime.BIND_TIMEOUT", 0.1)
        loop_of(blocker).call_soon_threadsafe(blocked.wait)
        with pytest.raises(BindError, match="overloaded.*blocks the library's thread"):
            await Cluster(ANY, settings=LOCAL).start()
        blocked.set()


@pytest.mark.parametrize("is_suspended", [True, False], ids=["suspended", "blocked"])
@virtual
async def test_a_long_pause_of_the_caller_is_not_taken_for_a_blocked_thread(network, is_suspended):
    address = network.address()

    async def bind():
        cluster = Cluster(address)
        binding = asyncio.create_task(cluster.bind())
        await asyncio.sleep(0)
        if is_suspended:
            network.suspend(address)
        else:
            network.block(address, 100)
        endpoint = await binding
        await cluster.close()
        return endpoint

    task = network.spawn(address, bind())
    await asyncio.sleep(90)
    assert not task.done()
    network.resume(address)
    assert str(await task) == address


ABANDONED_CALL = """
import asyncio, logging, threading, grpc, rapid.blocking
from concurrent.futures import ThreadPoolExecutor

logging.basicConfig()
release = threading.Event()
method = grpc.unary_unary_rpc_method_handler(lambda request, context: release.wait(30) and b"")
server = grpc.server(ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler("Slow", {"Get": method})])
port = server.add_insecure_port("127.0.0.1:0")
server.start()

async def give_up():
    channel = grpc.aio.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)])
    call = channel.unary_unary("/Slow/Get")(b"")
    await asyncio.sleep(0.05)

with rapid.blocking.Cluster("127.0.0.1:0") as member:
    for _ in range(3):
        (loop := asyncio.new_event_loop()).run_until_complete(give_up())
        loop.close()
    release.set()
    server.stop(None).wait()
    with rapid.blocking.Cluster("127.0.0.1:0", seeds=[member.endpoint]):  # gRPC's queue is read meanwhile
        pass
"""


def test_a_grpc_call_that_outlives_a_loop_of_the_application_is_not_our_error() -> None:
    assert module.UNHANDLED not in run_python("-c", ABANDONED_CALL).stderr
