"""Singletons and shards whose functions run on threads."""

import inspect
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import pytest
from structlog.testing import capture_logs

import rapid
from rapid import Endpoint, FencingToken, Settings, View, blocking
from tests.support.markers import SLOW
from tests.support.processes import run_python
from tests.support.waiting import wait_until

from .fakes import ANY, Job

SHARDS = tuple(range(8))


def member(*seeds: blocking.Cluster, lease: float = 0.5) -> blocking.Cluster:
    settings = Settings.local(lease=lease)
    return blocking.Cluster(ANY, seeds=[seed.endpoint for seed in seeds], settings=settings)


class Work:
    """What the threads of all members do, and whether two of them have done the same at once."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.now: Counter[object] = Counter()
        self.calls: list[object] = []
        self.overlaps: list[object] = []
        self.drained: list[object] = []

    def __call__(self, shard: object, token: FencingToken, stop: threading.Event) -> None:
        with self.lock:
            if self.now[shard]:
                self.overlaps.append(shard)
            self.now[shard] += 1
            self.calls.append(shard)
        stop.wait()
        with self.lock:
            self.now[shard] -= 1

    def drain(self, shard: object, token: FencingToken, stop: threading.Event) -> None:
        assert self.now[shard], "the function goes on meanwhile"
        self.drained.append(shard)


@pytest.mark.parametrize("name", ["singleton", "shards"])
def test_the_arguments_are_those_of_the_asynchronous_blocks(name: str) -> None:
    ours, theirs = (inspect.signature(getattr(module, name)).parameters for module in (blocking, rapid))
    assert [(one.name, one.default, one.kind) for one in ours.values()] == [
        (one.name, one.default, one.kind) for one in theirs.values() if one.name != "cancel_tasks"
    ]


@pytest.mark.parametrize("exclusive", [False, True])
def test_the_leader_calls_the_function_until_the_block_ends(exclusive: bool) -> None:
    tokens: list[FencingToken] = []

    def run(token: FencingToken, stop: threading.Event) -> None:
        tokens.append(token)
        assert cluster.lease.valid == exclusive
        stop.wait()
        tokens.clear()

    with member() as cluster:
        with blocking.singleton(cluster, run, name="", exclusive=exclusive) as single:
            wait_until(lambda: tokens)
            assert single.token == tokens[0] == cluster.view.token
        assert tokens == []
        assert single.token is None


@pytest.mark.parametrize(
    "all_drain", [True, pytest.param(False, marks=SLOW)], ids=["all drain", "one drains"]
)
def test_each_shard_runs_on_one_member_at_a_time(all_drain: bool) -> None:
    work, shards = Work(), range(32)  # so many that the ring gives each member some
    drain = work.drain if all_drain else None
    with ExitStack() as stack:
        first = stack.enter_context(member())
        mine = stack.enter_context(blocking.shards(first, shards, work, name="", drain=work.drain))
        wait_until(lambda: len(mine.running) == len(shards))
        for _ in range(2):
            with member(first) as other, blocking.shards(other, shards, work, name="", drain=drain) as theirs:
                wait_until(lambda: theirs.running and len(mine.running) + len(theirs.running) == len(shards))
                moved = theirs.running
                assert sorted([*mine.running, *moved]) == list(shards)
                assert set(moved) <= set(work.drained)
            wait_until(lambda: len(mine.running) == len(shards))
    assert work.overlaps == []
    assert not +work.now


def test_a_function_places_the_shards() -> None:
    async def place(view: View) -> dict[int, Endpoint]:
        endpoints = sorted(member.endpoint for member in view.members)
        return {shard: endpoints[shard % len(endpoints)] for shard in SHARDS}

    work = Work()
    with member() as first, blocking.shards(first, place, work, name="") as mine:
        wait_until(lambda: len(mine.running) == len(SHARDS))
        with member(first) as other, blocking.shards(other, place, work, name="") as theirs:
            wait_until(lambda: len(theirs.running) == len(SHARDS) / 2)
            assert {shard % 2 for shard in theirs.running} == {int(other.endpoint > first.endpoint)}
        wait_until(lambda: len(mine.running) == len(SHARDS))
    assert work.overlaps == []


def test_a_function_that_goes_on_after_the_lease_is_logged_and_counted() -> None:
    may_end = threading.Event()

    def run(token: FencingToken, stop: threading.Event) -> None:
        may_end.wait()

    with capture_logs() as logs, member() as first, member(first) as second:
        first.wait_for(2, timeout=10)
        leader, other = (first, second) if first.view.leader() == first.me else (second, first)
        with blocking.singleton(leader, run, name="") as single:
            wait_until(lambda: single.token)
            other.close()  # without it there is no majority
            wait_until(lambda: leader.stats["exclusive_overruns"])
            may_end.set()
        leader.close()
    assert [entry["run"] for entry in logs if "after the lease" in entry["event"]] == [repr(run)]


def test_a_function_that_raises_is_called_again() -> None:
    calls: list[FencingToken] = []

    def run(token: FencingToken, stop: threading.Event) -> None:
        calls.append(token)
        raise KeyError("mine")

    with member() as cluster, capture_logs() as logs, blocking.singleton(cluster, run, name="", retry=0.001):
        wait_until(lambda: len(calls) > 2)
    assert any("run again" in entry["event"] for entry in logs)


def test_without_retry_the_block_raises_at_its_end() -> None:
    calls: list[int] = []

    def run(shard: int, token: FencingToken, stop: threading.Event) -> None:
        calls.append(shard)
        raise KeyError(shard)

    def block(cluster: blocking.Cluster) -> None:
        with capture_logs() as logs, blocking.shards(cluster, [1], run, name="", retry=None):
            wait_until(lambda: any("has failed" in entry["event"] for entry in logs))

    with member() as cluster, pytest.raises(KeyError):
        block(cluster)
    assert calls == [1]


def test_the_blocks_own_error_is_what_is_raised() -> None:
    def run(token: FencingToken, stop: threading.Event) -> None:
        raise KeyError("of the function")

    def block(cluster: blocking.Cluster) -> None:
        with capture_logs() as logs, blocking.singleton(cluster, run, name="", retry=None):
            wait_until(lambda: any("has failed" in entry["event"] for entry in logs))
            raise IndexError("of the block")

    with member() as cluster, pytest.raises(IndexError):
        block(cluster)


async def test_a_block_on_an_event_loop_is_refused() -> None:
    with pytest.raises(rapid.StateError, match="event loop"):
        blocking.singleton(member(), lambda *_: None, name="").__enter__()


def test_a_block_before_the_start_is_refused() -> None:
    with pytest.raises(rapid.StateError, match="start"):
        blocking.shards(member(), SHARDS, lambda *_: None, name="").__enter__()


def test_a_member_of_the_other_kind_is_refused() -> None:
    with pytest.raises(rapid.SettingsError, match=r"rapid\.blocking\.Cluster"):
        blocking.singleton(rapid.Cluster(ANY), lambda *_: None, name="")  # type: ignore[arg-type]  # on purpose
    asynchronous: list[Any] = [
        lambda of: rapid.singleton(of, Job(), name=""),
        lambda of: rapid.shards(of, (), Job(), name=""),  # type: ignore[arg-type, type-var]  # it is refused
    ]
    for block in asynchronous:
        with pytest.raises(rapid.SettingsError, match=r"rapid\.blocking"):
            block(member())


FORK = """
import os
from rapid import Settings, StateError, blocking

with blocking.Cluster("127.0.0.1:0", settings=Settings.local()) as cluster:
    with blocking.singleton(cluster, lambda token, stop: stop.wait(), name=""):
        child = os.fork()
        if child == 0:
            try:
                blocking.singleton(cluster, print, name="").__enter__()
            except StateError as error:
                assert "fork" in str(error), error
    if child == 0:
        print("child", flush=True)
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0
print("parent")
"""


def test_a_forked_child_leaves_the_block_and_nothing_happens() -> None:
    done = run_python("-W", "ignore::DeprecationWarning", "-c", FORK, timeout=40, check=False)
    assert done.stdout == "child\nparent\n", done.stderr


def test_a_handler_that_does_not_return_costs_no_state_and_its_caller_gets_an_error() -> None:
    woken, leases, valid, restored = threading.Event(), [], [], []
    settings = Settings.local(lease=2, stop_timeout=2)

    def block(cluster: blocking.Cluster) -> blocking.singleton:
        def handle(payload: bytes, token: FencingToken) -> bytes:
            leases.append(cluster.lease)
            woken.wait()
            return b"late"

        def save() -> bytes:
            valid.append((leases[0].valid, cluster.lease.valid))
            woken.set()
            return b"kept"

        return blocking.singleton(
            cluster, name="", handle=handle, save=save, restore=restored.append, oldest=True
        )

    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        stack.callback(woken.set)
        first = stack.enter_context(blocking.Cluster(ANY, settings=settings))
        second = stack.enter_context(blocking.Cluster(ANY, seeds=[first.endpoint], settings=settings))
        with block(first):
            wait_until(lambda: restored)
            poll = pool.submit(stack.enter_context(block(second)).call, b"", None)
            wait_until(lambda: leases and second.endpoint in first.view.offers)
        wait_until(lambda: len(restored) == 2)
        assert restored == [None, b"kept"]
        assert isinstance(poll.exception(), rapid.OutcomeUnknown)
        assert valid == [(False, True)], "the handler's lease ends before save begins"
        assert first.stats["exclusive_overruns"] == 1


def test_a_handler_may_finish_within_the_budget_although_its_caller_has_left() -> None:
    began, woken = threading.Event(), threading.Event()

    def handle(payload: bytes, token: FencingToken) -> bytes:
        began.set()
        woken.wait(1.0)  # the work
        return b""

    settings = Settings.local(lease=2, stop_timeout=60)
    with ThreadPoolExecutor() as pool, blocking.Cluster(ANY, settings=settings) as owner:
        with (
            blocking.singleton(owner, name="", handle=handle),
            member(owner, lease=2) as caller,
            blocking.singleton(caller, name="") as single,
        ):
            pool.submit(single.call, b"", None)
            wait_until(began.is_set)
        assert owner.stats["exclusive_overruns"] == 0
