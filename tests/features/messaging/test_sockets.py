"""Messages on real connections, where small calls overtake large ones, and for threads."""

import asyncio
import contextvars
import queue
import threading
from functools import partial

import pytest

import rapid
from rapid import blocking
from rapid._features.work.on_thread import OnThread


def test_threads_get_large_and_small_messages_in_order():
    settings, received = rapid.Settings.local(), queue.SimpleQueue()
    payloads = [b"%d" % number * (1 if number % 2 else 300_000) for number in range(20)]

    def handle(sender, payload):
        received.put(payload)
        return payload.upper()

    with (
        blocking.Cluster("127.0.0.1:0", settings=settings) as a,
        blocking.Cluster("127.0.0.1:0", seeds=[a.endpoint], settings=settings) as b,
    ):
        a.wait_for(2, timeout=10)
        with (
            blocking.messages(b, "topic", handle, missed=lambda: received.put(None)),
            blocking.messages(a, "topic") as peers,
        ):
            for payload in payloads:
                peers.publish(payload)
            peers.flush()
            assert [received.get(timeout=10) for _ in payloads] == payloads
            assert peers.members == (b.me,)
            assert peers.call(b.me, b"one") == b"ONE"
            assert peers.gather(b"all") == {b.me: b"ALL"}


def test_a_function_that_would_never_run_is_refused():
    async def awaits(*_): ...

    def yields(*_):
        yield

    cluster = blocking.Cluster("127.0.0.1:0")
    for field in ("handle", "missed"):
        for function, reason in ((awaits, "is async"), (partial(awaits), "is async"), (yields, "yields")):
            with pytest.raises(rapid.SettingsError, match=f"^{field}: .* {reason}"):
                blocking.messages(cluster, "topic", **{field: function})

    missed = threading.Event()
    with cluster, blocking.messages(cluster, "topic", lambda *_: awaits(), missed=missed.set) as peers:
        peers.publish(b"lost")
        assert missed.wait(30)


def test_a_burst_shares_threads_but_no_variable_and_a_failure_is_reported_in_its_place():
    received, threads, is_queued = queue.SimpleQueue(), set(), threading.Event()
    variable = contextvars.ContextVar("variable", default=b"")

    def handle(sender, payload):
        assert is_queued.wait(10)
        threads.add(threading.current_thread())
        received.put(variable.get() + payload)
        variable.set(b"left over")
        if payload == b"50":
            raise ValueError("on purpose")

    payloads = [b"%d" % number for number in range(200)]
    with (
        blocking.Cluster("127.0.0.1:0") as member,
        blocking.messages(member, "topic", handle, missed=lambda: received.put("missed")) as peers,
    ):
        for payload in payloads:
            peers.publish(payload)
        peers.flush()
        is_queued.set()
        assert [received.get(timeout=10) for _ in range(201)] == [*payloads[:51], "missed", *payloads[51:]]
    assert len(threads) < 10


async def test_a_cancelled_burst_takes_no_further_message():
    began, may_end, values = threading.Event(), threading.Event(), iter(range(3))
    handler = OnThread("handle", lambda *_: began.set() or may_end.wait(10), "", stops=False)
    burst = asyncio.create_task(handler.call_each(None, values))
    assert await asyncio.to_thread(began.wait, 10)
    burst.cancel()
    for _ in range(3):  # until the task has seen it
        await asyncio.sleep(0)
    may_end.set()
    with pytest.raises(asyncio.CancelledError):
        await burst
    assert list(values) == [1, 2]
