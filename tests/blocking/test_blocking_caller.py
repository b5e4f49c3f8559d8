"""A blocking call leaves its caller's thread as it was, so it works wherever plain Python does."""

import asyncio
import signal
import threading
from contextlib import closing
from contextvars import ContextVar

import pytest

from rapid import Settings, StateError, WaitTimeout, blocking
from rapid._base.concurrency.mailbox import find_running_loop
from tests.support.processes import run_python

ANY, LOCAL = "127.0.0.1:0", Settings.local()


@pytest.fixture
def interrupt():
    """Calls a function in a handler of SIGINT."""

    def interrupt(function):
        signal.signal(signal.SIGINT, lambda *_: function())
        signal.raise_signal(signal.SIGINT)

    before = signal.getsignal(signal.SIGINT)
    yield interrupt
    signal.signal(signal.SIGINT, before)


def test_the_caller_keeps_its_event_loop():
    with closing(asyncio.new_event_loop()) as loop:
        asyncio.set_event_loop(loop)
        try:
            with blocking.Cluster(ANY, settings=LOCAL) as cluster:
                cluster.update(metadata={"a": "b"})
            assert asyncio.get_event_loop() is loop
        finally:
            asyncio.set_event_loop(None)


def test_a_predicate_runs_on_the_callers_thread_without_a_loop():
    seen = []
    with blocking.Cluster(ANY, settings=LOCAL) as cluster, pytest.raises(WaitTimeout, match="1 present"):
        cluster.wait_for(
            timeout=0, predicate=lambda _: seen.append((threading.get_ident(), find_running_loop()))
        )
    assert seen == [(threading.get_ident(), None)]


def test_a_seed_provider_sees_the_context_of_the_start():
    tenant, seen = ContextVar("tenant"), set()

    async def seeds():
        seen.add(tenant.get(None))
        return [first.endpoint]

    tenant.set("first")
    with blocking.Cluster(ANY, settings=LOCAL) as first:
        tenant.set("second")
        with blocking.Cluster(ANY, seeds=seeds, bootstrap_expect=2, settings=LOCAL):
            assert seen == {"second"}


def test_a_signal_handler_leaves_during_a_wait(interrupt):
    with blocking.Cluster(ANY, settings=LOCAL) as cluster, pytest.raises(StateError, match="closed before"):
        cluster.wait_for(predicate=lambda _: interrupt(cluster.leave))


def test_a_signal_handler_leaves_while_its_thread_reads_the_status(interrupt):
    with blocking.Cluster(ANY, settings=LOCAL) as cluster, cluster._cluster._feed.lock:
        interrupt(cluster.leave)
        assert cluster.status.state == "closed"


def test_a_member_ends_in_an_exit_function_that_can_start_no_thread():
    program = f"""
import atexit, threading
from rapid import blocking

def refuse(thread):
    raise RuntimeError("can't create new thread at interpreter shutdown")  # as Python does

cluster = blocking.Cluster({ANY!r})
cluster.start()
atexit.register(lambda: (cluster.leave(), cluster.close(), print(cluster.status.state)))
atexit.register(blocking.Cluster({ANY!r}).close)
threading.Thread.start = refuse
"""
    done = run_python("-c", program, timeout=60)
    assert (done.stdout, done.stderr) == ("closed\n", "")
