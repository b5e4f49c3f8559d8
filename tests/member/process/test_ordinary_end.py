"""A program that simply ends leaves the cluster: the others are told, and need not find out."""

import asyncio
import os
import signal
import sys
from collections.abc import AsyncIterator, Hashable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

import rapid
from rapid import Cluster, JoinError, Settings, StateError, blocking
from rapid.protocol.messages import Admitted, Decided, GossipBatch, Message, Snapshot
from rapid.protocol.node import Node
from rapid.views.view import ViewChange
from tests.support.internals import feed_of, node_of, run_of
from tests.support.processes import run_command, run_python
from tests.support.waiting import until

ANY = "127.0.0.1:0"
LOCAL = Settings.local()
# the time that a silent or refusing member takes to be removed is far above this
PATIENT = Settings.local(probe_interval=5.0, probe_retry=4.0)

PROGRAM = """
import asyncio, atexit, multiprocessing, os, signal, sys, threading, time
from concurrent.futures import ProcessPoolExecutor
import rapid
from rapid import blocking

S = rapid.Settings.local()
SEED = sys.argv[1]


def started():
    cluster = blocking.Cluster("127.0.0.1:0", seeds=[SEED], settings=S)
    cluster.start()
    return cluster


def in_worker(keep=[]):
    keep.append(started())


def nothing():
    pass


def terminated():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    os.kill(os.getpid(), signal.SIGTERM)


def interrupted():
    signal.raise_signal(signal.SIGINT)


async def in_block(what):
    async with rapid.Cluster("127.0.0.1:0", seeds=[SEED], settings=S) as cluster:
        asyncio.get_running_loop().call_soon(what)
        await asyncio.sleep(60)


def in_blocking(what):
    with blocking.Cluster("127.0.0.1:0", seeds=[SEED], settings=S):
        what()
        time.sleep(60)


async def never_left():
    await rapid.Cluster("127.0.0.1:0", seeds=[SEED], settings=S).start()


async def subscribed():
    cluster = rapid.Cluster("127.0.0.1:0", seeds=[SEED], settings=S)
    await cluster.start()
    cluster.subscribe(lambda change: None)
    sys.exit(4)


def fork(worker):
    process = multiprocessing.get_context("fork").Process(target=worker)
    process.start()
    process.join()
    sys.exit(process.exitcode)


def pool():
    forked = multiprocessing.get_context("fork")
    with ProcessPoolExecutor(1, mp_context=forked, initializer=in_worker) as pool:
        pool.submit(nothing).result()


def main(how):
    match how:
        case "main returns":
            keep.append(started())
        case "an exception":
            keep.append(started())
            raise ValueError("of the application")
        case "sys.exit":
            keep.append(started())
            sys.exit(3)
        case "atexit before the start":
            cluster = blocking.Cluster("127.0.0.1:0", seeds=[SEED], settings=S)
            atexit.register(cluster.leave)
            cluster.start()
        case "atexit after the start":
            atexit.register(started().leave)
        case "another thread goes on":
            cluster = started()
            threading.Thread(target=lambda: (time.sleep(0.3), cluster.view.size == 2 or os._exit(9))).start()
        case "asyncio.run returns":
            asyncio.run(never_left())
        case "sys.exit in a coroutine":
            asyncio.run(subscribed())
        case "a forked worker returns":
            fork(in_worker)
        case "a pool's worker":
            pool()
        case "SIGTERM raises SystemExit in async with":
            asyncio.run(in_block(terminated))
        case "Ctrl-C in async with":
            asyncio.run(in_block(interrupted))
        case "SIGTERM raises SystemExit in with":
            in_blocking(terminated)
        case "Ctrl-C in with":
            in_blocking(interrupted)


keep = []
main(sys.argv[2])
"""

ENDS = {
    "main returns": 0,
    "an exception": 1,
    "sys.exit": 3,
    "atexit before the start": 0,
    "atexit after the start": 0,
    "another thread goes on": 0,
    "asyncio.run returns": 0,
    "sys.exit in a coroutine": 4,
    "a forked worker returns": 0,
    "a pool's worker": 0,
    "SIGTERM raises SystemExit in async with": 0,
    "Ctrl-C in async with": -signal.SIGINT,
    "SIGTERM raises SystemExit in with": 0,
    "Ctrl-C in with": -signal.SIGINT,
}


@contextmanager
def founder() -> Iterator[tuple[blocking.Cluster, blocking.Changes]]:
    """A member that does not find out by itself, within a test, that another has failed."""
    with blocking.Cluster(ANY, settings=PATIENT) as cluster:
        changes = cluster.changes()
        next(changes)
        yield cluster, changes


def removal(changes: blocking.Changes) -> rapid.Removal:
    """The next one; it was not there for long."""
    for change in changes:
        assert isinstance(change, ViewChange)
        if change.removed:
            return change.removed[0]
    raise AssertionError("closed")


@pytest.mark.slow
@pytest.mark.parametrize("how", ENDS)
def test_a_program_that_ends_has_left(how: str) -> None:
    with founder() as (cluster, changes):
        options = ("-W", "ignore::DeprecationWarning")
        done = run_python(*options, "-c", PROGRAM, str(cluster.endpoint), how, timeout=40, check=False)
        assert done.returncode == ENDS[how], done.stderr
        assert removal(changes).left
        assert "ignored" not in done.stderr


@pytest.mark.slow
def test_what_was_not_closed_is_named_in_a_warning() -> None:
    with founder() as (cluster, changes):
        command = [sys.executable, "-W", "default", "-c", PROGRAM, str(cluster.endpoint), "main returns"]
        done = run_command(*command, timeout=40, check=False)
        member = removal(changes).endpoint
        assert f"the member {member} was not closed before the process ended" in done.stderr


@pytest.mark.slow
def test_a_member_whose_departure_nobody_agrees_on_holds_the_process_up_for_exit_timeout_only() -> None:
    program = (
        "import sys, rapid\n"
        "from rapid import blocking\n"
        "S = rapid.Settings.local(exit_timeout=0.2, stay_factor=1, probe_interval=80000)\n"
        "a = blocking.Cluster('127.0.0.1:0', settings=S)\n"
        "a.start()\n"
        "b = blocking.Cluster('127.0.0.1:0', seeds=[a.endpoint], settings=S)\n"
        "b.start()\n"
        "a.wait_for(2)\n"
        "a._cluster._run._driver._core.receive = lambda *args, **kwargs: None\n"
        "b._cluster._run._driver._core.receive = lambda *args, **kwargs: None\n"
    )
    done = run_python("-c", program, timeout=20, text=False, check=False)
    assert (done.returncode, done.stderr.count(b"the departure was not agreed on")) == (0, 2)


@pytest.mark.slow
def test_a_task_that_a_provider_has_left_does_not_keep_the_process_from_ending() -> None:
    """It is destroyed when Python ends, which is logged, and no thread can be started then."""
    program = (
        "import asyncio, logging, rapid\n"
        "from rapid import blocking\n"
        "logging.basicConfig()\n"
        "left, local = [], rapid.Settings.local()\n"
        "async def provide():\n"
        "    left.append(asyncio.create_task(asyncio.sleep(1000)))\n"
        "    return [first.endpoint]\n"
        "with blocking.Cluster('127.0.0.1:0', settings=local) as first:\n"
        "    with blocking.Cluster('127.0.0.1:0', seeds=provide, bootstrap_expect=1, settings=local):\n"
        "        pass\n"
    )
    run_python("-c", program, timeout=30, text=False)


@pytest.mark.skipif(not hasattr(os, "mkfifo"), reason="there are no named pipes here")
def test_a_file_of_seeds_that_hangs_does_not_keep_the_process_from_ending(tmp_path: Path) -> None:
    """A file system in a network may do that, and so does a pipe that nobody writes to."""
    os.mkfifo(tmp_path / "seeds")
    program = (
        "import asyncio, sys, rapid\n"
        "async def main():\n"
        "    try:\n"
        "        await asyncio.wait_for(rapid.discovery.file(sys.argv[1])(), 0.1)\n"
        "    except TimeoutError:\n"
        "        print('late')\n"
        "asyncio.run(main())\n"
    )
    done = run_python("-c", program, str(tmp_path / "seeds"), timeout=30, text=False)
    assert done.stdout == b"late\n"


async def test_a_cluster_that_is_let_go_of_says_that_its_member_goes_on() -> None:
    cluster = Cluster(ANY, settings=LOCAL)
    await cluster.start()
    membership = run_of(cluster)
    assert membership is not None
    with pytest.warns(ResourceWarning, match=f"{cluster.endpoint} .*garbage-collected"):
        del cluster
    await asyncio.wrap_future(membership.stop())


# blocks and starts within this process


@pytest.fixture
async def others() -> AsyncIterator[list[rapid.Change]]:
    """What a founder is told, which does not find out by itself that another has failed."""
    async with Cluster(ANY, settings=PATIENT) as cluster:
        told: list[rapid.Change] = []
        cluster.subscribe(told.append)
        await until(lambda: told)
        yield told


def joining(told: list[rapid.Change], **more: object) -> Cluster:
    first = told[0]
    assert isinstance(first, ViewChange)
    return Cluster(ANY, seeds=[first.view.members[0].endpoint], **{"settings": LOCAL, **more})  # type: ignore[arg-type]  # as given


def gone(told: list[rapid.Change]) -> list[bool]:
    return [one.left for change in told if isinstance(change, ViewChange) for one in change.removed]


async def test_a_block_that_times_out_has_left(others: list[rapid.Change]) -> None:
    async def hold() -> None:
        async with asyncio.timeout(None) as limit, joining(others):
            limit.reschedule(0)
            await asyncio.sleep(60)

    with pytest.raises(TimeoutError):
        await hold()
    await until(lambda: gone(others) == [True])


@pytest.mark.slow
async def test_a_second_cancellation_closes_at_once(others: list[rapid.Change]) -> None:
    cluster = joining(others, settings=Settings.local(exit_timeout=8000))
    entered = asyncio.Event()

    async def hold() -> None:
        async with cluster:
            entered.set()
            # the departure is never agreed on
            core = node_of(cluster)
            core.receive = lambda *args, **kwargs: None  # type: ignore[union-attr,method-assign]  # it is deaf
            await asyncio.sleep(60)

    task = asyncio.create_task(hold())
    await entered.wait()
    task.cancel()
    await until(lambda: feed_of(cluster).departs)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert cluster._feed.closed


@pytest.mark.parametrize("error", [SystemExit, KeyboardInterrupt])
async def test_a_block_that_the_process_is_ended_in_has_left(
    others: list[rapid.Change], error: type[BaseException]
) -> None:
    cluster = joining(others)
    await cluster.__aenter__()
    await cluster.__aexit__(error, error(), None)
    await until(lambda: gone(others) == [True])


async def test_a_block_of_a_generator_that_is_closed_has_left(others: list[rapid.Change]) -> None:
    async def members() -> AsyncIterator[Cluster]:
        async with joining(others) as cluster:
            yield cluster

    generator = members()
    cluster = await anext(generator)
    await generator.aclose()  # type: ignore[attr-defined]  # an async generator has it
    await until(lambda: gone(others) == [True])
    await until(lambda: cluster._feed.closed)


async def test_a_block_that_fails_has_left(others: list[rapid.Change]) -> None:
    cluster = joining(others)

    async def fail() -> None:
        async with cluster:
            await until(lambda: len(others) == 2)
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await fail()
    await until(lambda: gone(others) == [True])


@pytest.mark.slow
async def test_a_start_that_waits_for_more_than_come_leaves_what_it_had_entered(
    others: list[rapid.Change], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("rapid._member.runtime.lifetime.JOIN_REPORT_TIMEOUT", 0.1)
    cluster = joining(
        others, settings=Settings.local(join_timeout=2.0, join_attempt_timeout=0.5), bootstrap_expect=3
    )
    with pytest.raises(JoinError, match="2 of the 3"):
        await cluster.start()
    await until(lambda: gone(others) == [True])


SLOW_PROBES = {"probe_interval": 5.0, "probe_retry": 4.0, "probe_timeout": 4.0}
SLOW = Settings.local(join_idle_window=0.5, batch_idle_window=0.5, batch_max_delay=1.0, **SLOW_PROBES)
"""It lets nobody in sooner than half a second after it was asked, and finds out nothing by itself."""
HASTY = Settings.local(
    join_timeout=0.2, join_attempt_timeout=3.0, leave_timeout=20.0, exit_timeout=20.0, **SLOW_PROBES
)
"""It gives up at once. Its wait to leave covers both admission and removal, which take ``SLOW`` over 3 s."""


@asynccontextmanager
async def slow_founder(told: list[rapid.Change], settings: Settings = SLOW) -> AsyncIterator[Cluster]:
    async with Cluster(ANY, settings=settings) as cluster:
        cluster.subscribe(told.append)
        await until(lambda: told)
        yield cluster


async def start_in_vain(seed: rapid.Endpoint, settings: Settings = HASTY) -> None:
    with pytest.raises(JoinError):
        await Cluster(ANY, seeds=[seed], settings=settings).start()


def start_in_vain_blocking(seed: rapid.Endpoint) -> None:
    with pytest.raises(JoinError):
        blocking.Cluster(ANY, seeds=[seed], settings=HASTY).start()


@pytest.mark.parametrize("joiners", [pytest.param(1, marks=pytest.mark.slow), 6])
async def test_a_start_whose_deadline_falls_into_its_admission_leaves_no_dead_member(joiners: int) -> None:
    told: list[rapid.Change] = []
    wait = 0.5
    while not gone(told):  # on a slow machine all may give up before any is heard, so each try is slower
        slow = replace(SLOW, join_idle_window=wait, batch_idle_window=wait, batch_max_delay=2 * wait)
        hasty, wait = replace(HASTY, join_timeout=0.4 * wait, join_attempt_timeout=6 * wait), 2 * wait
        async with slow_founder(told, slow) as cluster:
            await asyncio.gather(*(start_in_vain(cluster.endpoint, hasty) for _ in range(joiners)))
            await until(lambda: cluster.view.size == 1 and (cluster.view.version == 1 or gone(told)))
    assert set(gone(told)) == {True}


async def test_a_blocking_start_whose_deadline_falls_into_its_admission_leaves_no_dead_member() -> None:
    told: list[rapid.Change] = []
    async with slow_founder(told) as cluster:
        while cluster.view.version == 1:  # on a slow machine it may give up before it is heard
            await asyncio.to_thread(start_in_vain_blocking, cluster.endpoint)
        await until(lambda: gone(told) == [True])


async def test_a_start_that_was_let_in_without_learning_of_it_leaves(
    others: list[rapid.Change], monkeypatch: pytest.MonkeyPatch
) -> None:
    real = Node.receive

    def receive(node: Node, message: Message, now: float, reply_to: Hashable | None = None) -> None:
        answer = isinstance(message, Admitted | Snapshot | Decided | GossipBatch)
        attempt = node._parts.state.attempt
        if not (answer and attempt is not None and not attempt.has_given_up):
            real(node, message, now, reply_to)

    monkeypatch.setattr(Node, "receive", receive)
    hasty = HASTY
    while len(others) == 1:  # on a slow machine it may give up before it is heard, so each try is slower
        with pytest.raises(JoinError):
            await joining(others, settings=hasty).start()
        hasty = replace(hasty, join_timeout=2 * hasty.join_timeout)
    assert set(await until(lambda: gone(others))) == {True}


async def test_nobody_is_told_of_the_view_that_a_failed_start_was_let_in_to() -> None:
    told: list[rapid.Change] = []
    async with slow_founder(told) as cluster:
        while cluster.view.version == 1:  # on a slow machine it may give up before it is heard
            late = Cluster(ANY, seeds=[cluster.endpoint], settings=HASTY)
            with pytest.raises(JoinError):
                await late.start()
            with pytest.raises(StateError):
                _ = late.view
        await until(lambda: gone(told) == [True])


@pytest.mark.parametrize("after", [0.0, 0.01, 0.03, 0.06, 0.1, 0.2])
async def test_a_start_that_is_cancelled_leaves_what_it_had_entered(
    others: list[rapid.Change], after: float
) -> None:
    cluster = joining(others)
    try:
        async with asyncio.timeout(after):
            await cluster.start()
    except TimeoutError:
        pass
    else:
        await cluster.leave()
    assert cluster._feed.closed
    async with joining(others) as later:
        # it is in the first view without the other one, or the other one never was in
        assert later.view.size <= 3
        await later.wait_for(predicate=lambda view: view.size == 2)
    assert all(gone(others))
