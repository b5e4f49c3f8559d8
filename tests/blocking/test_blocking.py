"""The blocking API: the same calls, which wait, and subscribers on threads of their own."""

import asyncio
import dataclasses
import inspect
import math
import queue
import signal
import threading
import traceback
import types
from collections.abc import Callable, Generator
from concurrent.futures import ThreadPoolExecutor

import pytest
from structlog.testing import capture_logs

import rapid
from rapid import Change, Settings, View, ViewChange, blocking
from rapid._member.runtime.options import Options
from tests.support.internals import feed_of, member_of
from tests.support.processes import run_python
from tests.support.waiting import wait_until

ANY = "127.0.0.1:0"

pytestmark = pytest.mark.usefixtures("threads_end")


def member(*seeds: blocking.Cluster, **settings: float) -> blocking.Cluster:
    return blocking.Cluster(ANY, seeds=[seed.endpoint for seed in seeds], settings=Settings.local(**settings))


def test_the_blocking_cluster_has_the_signatures_of_the_asynchronous_one() -> None:
    assert inspect.signature(blocking.Cluster) == inspect.signature(rapid.Cluster)

    def public(of: type) -> set[str]:
        return {name for name in vars(of) if not name.startswith("_")}

    assert public(blocking.Cluster) == public(rapid.Cluster) - {"member_lease"}
    # of what they return and take, only the waiting differs
    for name in ("start", "leave", "close", "update", "release_seat", "force_new_cluster", "wait_for"):
        ours, theirs = getattr(blocking.Cluster, name), getattr(rapid.Cluster, name)
        assert inspect.signature(ours) == inspect.signature(theirs)
    assert rapid.blocking is blocking


@pytest.mark.parametrize(
    "pinned", [{"merge": True, "bootstrap_expect": 3}, {"cluster_id": "ab" * 16}], ids=["any", "one cluster"]
)
def test_the_blocking_cluster_passes_all_its_arguments_on(pinned: dict[str, object]) -> None:
    async def seeds() -> list[rapid.Endpoint]:
        return []

    given = {
        "seeds": seeds,
        "metadata": {"a": "b"},
        "votes": False,
        "settings": Settings.wan(),
        "advertise": "10.0.0.1:1",
        "failure_detector": rapid.ConsecutiveDetector(3),
        "health_check": lambda m: None,
        "tls": types.SimpleNamespace(certificate="certificate.pem"),
        "rejoin": False,
        "cluster_name": "cache",
        **pinned,
    }
    one = rapid.Cluster("0.0.0.0:7", **given)
    ours = member_of(blocking.Cluster("0.0.0.0:7", **given))
    assert (ours._listen, ours._advertise, ours._options) == (one._listen, one._advertise, one._options)
    options = {field.name: getattr(ours._options, field.name) for field in dataclasses.fields(ours._options)}
    assert {name for name in given if name != "advertise"} <= {
        name for name, value in options.items() if value != getattr(Options(), name)
    }


def test_blocking_members_join_see_each_other_and_leave() -> None:
    with member() as a, member(a) as b:
        assert a.endpoint in b.view
        assert a.wait_for(2, timeout=10).size == 2
        third = member(a)
        first = third.start()
        assert first == third.view
        assert a.wait_for(predicate=lambda view: third.endpoint in view, timeout=10) == third.view
        assert third.node_id == third.view.member(third.endpoint).node_id  # type: ignore[union-attr]  # it is in
        third.leave()
        assert a.wait_for(predicate=lambda view: view.size == 2, timeout=10).version == first.version + 1
        assert a.stats.total()
        third.leave()
        third.close()


def test_the_iterator_of_changes_ends_with_the_member() -> None:
    versions: queue.Queue[int | None] = queue.Queue()

    def follow(changes: blocking.Changes) -> None:
        for change in changes:
            assert isinstance(change, ViewChange)
            versions.put(change.view.version)
        versions.put(None)

    with member() as a:
        threading.Thread(target=follow, args=(a.changes(),)).start()
        assert versions.get(timeout=10) == 1
        with member(a):
            assert versions.get(timeout=10) == 2
        assert versions.get(timeout=10) == 3
        ended = a.changes()
        assert next(ended).view.version == 3
        threading.Timer(0.01, ended.close).start()
        assert [change for change in ended if isinstance(change, ViewChange)] == []
    assert versions.get(timeout=10) is None
    assert a.view.version == 3


def test_an_iterator_that_has_timed_out_goes_on() -> None:
    with member() as a:
        changes = a.changes(timeout=0.01)
        assert isinstance(next(changes), ViewChange)
        for _ in range(2):
            with pytest.raises(rapid.WaitTimeout, match=r"0\.01 s"):
                next(changes)
        with member(a):
            pass
        assert [next(changes).view.version for _ in range(2)] == [2, 3]  # type: ignore[union-attr]  # they are views


def test_changes_without_an_end_to_the_wait_are_waited_for() -> None:
    with member() as a:
        changes = a.changes(timeout=math.inf)
        assert isinstance(next(changes), ViewChange)
        threading.Timer(0.05, a.leave).start()
        assert list(changes) == []


def test_a_generator_that_is_closed_leaves() -> None:
    def serving() -> Generator[rapid.Endpoint]:
        with member(a) as b:
            yield b.endpoint

    with member() as a:
        changes, served = a.changes(), serving()
        endpoint = next(served)
        a.wait_for(2, timeout=10)
        served.close()
        gone = next(change for change in changes if isinstance(change, ViewChange) and change.removed)
        assert [(removal.endpoint, removal.left) for removal in gone.removed] == [(endpoint, True)]


def test_a_member_knows_itself_and_what_it_owns() -> None:
    with member() as a:
        assert a.status.view == a.view
        assert a.me == a.view.members[0]
        assert a.view.leader() == a.me
        moves = a.ring_changes(["a", "b"])
        assert next(moves).gained == ("a", "b")
        with member(a):
            a.wait_for(2, timeout=10)
            assert next(moves).view.size == 2
    assert [move.view.version for move in moves] == [3]


def test_subscribers_are_called_on_threads_of_their_own() -> None:
    told: queue.Queue[tuple[int, str]] = queue.Queue()

    def callback(change: Change) -> None:
        assert isinstance(change, ViewChange)
        told.put((change.view.version, threading.current_thread().name))
        raise KeyError("the application's own")

    a = member()
    end = a.subscribe(callback)
    with capture_logs() as logs, a:
        assert told.get(timeout=10) == (1, "rapid subscriber")
        late: list[Change] = []
        a.subscribe(late.append)
        with member(a):
            assert told.get(timeout=10) == (2, "rapid subscriber")
            end()
        a.wait_for(predicate=lambda view: view.version == 3, timeout=10)
        wait_until(lambda: len(late) == 3)
        end()
    assert told.empty()
    assert {log["event"] for log in logs if log["log_level"] == "error"} == {"a subscriber's callback failed"}


def test_many_threads_can_wait_at_once() -> None:
    with member() as a, ThreadPoolExecutor(8) as threads:
        waiting = [threads.submit(a.wait_for, 2, timeout=10) for _ in range(8)]
        with member(a):
            assert {future.result().version for future in waiting} == {2}


@pytest.mark.slow
def test_the_last_of_three_members_can_force_a_new_cluster() -> None:
    a = member(quorum_timeout=0.2)
    a.start()
    others = [member(a, quorum_timeout=0.2) for _ in range(2)]
    for other in others:
        other.start()
    before = a.wait_for(3, timeout=10)
    with pytest.raises(rapid.QuorumError):
        a.force_new_cluster()
    changes = a.changes()
    for other in others:
        other.close()
    assert any(isinstance(change, rapid.QuorumLost) for change in changes)
    view = a.force_new_cluster()
    assert (view.size, view.version) == (1, before.version + 1)
    assert view.cluster_id != before.cluster_id
    a.close()


def test_a_wait_raises_when_it_times_out_or_its_predicate_fails() -> None:
    with member() as a:
        with pytest.raises(rapid.WaitTimeout, match=r"2 members \(1 present"):
            a.wait_for(2, timeout=0.01)
        with pytest.raises(ZeroDivisionError):
            a.wait_for(predicate=lambda view: bool(1 // 0))
    with pytest.raises(rapid.StateError, match="closed"):
        a.wait_for(2)


def test_an_error_has_no_traceback_of_the_facades_own_checks() -> None:
    a = blocking.Cluster(ANY, seeds=["127.0.0.1:1"], settings=Settings.local(join_timeout=0.2))
    calls = {a.force_new_cluster: rapid.StateError, a.start: rapid.JoinError}
    for call, kind in calls.items():
        with pytest.raises(kind) as caught:
            call()
        told = "".join(traceback.format_exception(caught.value))
        assert "no running event loop" not in told
        assert "During handling" not in told
    with member() as b, pytest.raises(rapid.WaitTimeout) as late:
        b.wait_for(2, timeout=0)
    assert "no running event loop" not in "".join(traceback.format_exception(late.value))


def test_subscribing_raises_when_no_thread_can_be_started(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with member() as a:
        with monkeypatch.context() as patched:
            patched.setattr(threading.Thread, "start", fail)
            with pytest.raises(rapid.StateError, match="can't start new thread"):
                a.subscribe(print)
        assert not list(feed_of(a)._readers)


def test_a_call_in_the_wrong_state_raises_a_state_error() -> None:
    a = member()
    calls: list[Callable[[], object]] = [
        lambda: a.view,
        lambda: a.endpoint,
        a.changes,
        a.force_new_cluster,
        lambda: a.wait_for(1),
    ]
    for call in calls:
        with pytest.raises(rapid.StateError, match="start"):
            call()
    a.close()
    with pytest.raises(rapid.StateError, match="once"):
        a.start()


async def test_a_blocking_call_on_an_event_loop_raises_instead_of_blocking_it() -> None:
    a = member()
    with pytest.raises(rapid.StateError, match="event loop"):
        a.start()
    view = await asyncio.to_thread(a.start)
    assert view == a.view
    with pytest.raises(rapid.StateError, match="event loop"):
        next(a.changes())
    await asyncio.to_thread(a.leave)


def test_a_member_leaves_after_an_error_in_the_with_block() -> None:
    def block() -> None:
        with member(a):
            a.wait_for(3, timeout=10)
            raise KeyError("mine")

    with member() as a, member(a):
        changes = a.changes()
        with pytest.raises(KeyError, match="mine"):
            block()
        gone = next(change for change in changes if isinstance(change, ViewChange) and change.removed)
        assert [removal.left for removal in gone.removed] == [True]


@pytest.mark.parametrize("blocked", ["wait_for", "changes", "start"])
def test_ctrl_c_interrupts_a_blocking_call(blocked: str) -> None:
    a = member()
    if blocked == "start":
        b = blocking.Cluster(ANY, seeds=["127.0.0.1:1"], settings=Settings.local())
        call: Callable[[], object] = b.start
    else:
        a.start()
        b = a
        call = {"wait_for": lambda: a.wait_for(2), "changes": lambda: list(a.changes())}[blocked]
    main = threading.get_ident()

    def interrupt() -> None:
        wait_until(lambda: b.stats["streams_failed"] if blocked == "start" else feed_of(b).awaited)
        if hasattr(signal, "pthread_kill"):
            signal.pthread_kill(main, signal.SIGINT)
        else:
            signal.raise_signal(signal.SIGINT)  # on another thread, as the console of Windows does

    thread = threading.Thread(target=interrupt)
    thread.start()
    with pytest.raises(KeyboardInterrupt):
        call()
    thread.join()
    a.close()
    b.leave()


FORK = """
import os, sys
from rapid import StateError, blocking, Settings

before = blocking.Cluster("127.0.0.1:0", settings=Settings.local())
cluster = blocking.Cluster("127.0.0.1:0", settings=Settings.local())
cluster.start()
changes = cluster.changes()
next(changes)
child = os.fork()
if child == 0:
    calls = {
        "start": before.start, "leave": cluster.leave, "close": cluster.close, "view": lambda: cluster.view,
        "endpoint": lambda: cluster.endpoint, "node_id": lambda: cluster.node_id,
        "stats": lambda: cluster.stats, "wait_for": lambda: cluster.wait_for(1), "changes": cluster.changes,
        "subscribe": lambda: cluster.subscribe(print), "force_new_cluster": cluster.force_new_cluster,
        "iterator": lambda: next(changes), "iterator.close": changes.close,
    }
    # a child that ends in the block of its parent's member goes on with what it was about
    cluster.__exit__(None, None, None)
    for name, call in calls.items():
        try:
            call()
        except StateError as error:
            assert "fork" in str(error), error
            print(name)
    try:
        blocking.Cluster("127.0.0.1:0").start()
    except StateError as error:
        print(str(error)[-22:])
    sys.stdout.flush()
    os._exit(0)
os.waitpid(child, 0)
cluster.leave()
print("parent")
"""


PREFORK = """
import os
from rapid import Settings, StateError, blocking

cluster = blocking.Cluster("127.0.0.1:0")
if os.fork() == 0:
    try:
        cluster.start()
    except StateError:
        with blocking.Cluster("127.0.0.1:0", settings=Settings.local()) as own:
            print(own.view.size, flush=True)
    os._exit(0)
os.wait()
"""


def test_each_forked_worker_can_start_a_member_of_its_own() -> None:
    done = run_python("-c", PREFORK, timeout=40, check=False)
    assert done.stdout == "1\n", done.stderr


@pytest.mark.slow
def test_after_a_fork_every_call_of_an_inherited_member_raises() -> None:
    # Python warns of a fork of a process with threads, which is what this is about
    done = run_python("-W", "ignore::DeprecationWarning", "-c", FORK, timeout=40, check=False)
    assert done.stdout.split("\n") == [
        "start",
        "leave",
        "close",
        "view",
        "endpoint",
        "node_id",
        "stats",
        "wait_for",
        "changes",
        "subscribe",
        "force_new_cluster",
        "iterator",
        "iterator.close",
        "by spawn or forkserver",
        "parent",
        "",
    ], done.stderr


def test_the_blocking_api_returns_ordinary_views() -> None:
    with member() as a:
        assert isinstance(a.view, View)
        assert a.view.leader() == a.view.members[0]
