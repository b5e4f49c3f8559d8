"""Messages on real connections, where small calls overtake large ones, and for threads."""

import queue
import threading
from functools import partial

import pytest

import rapid
from rapid import blocking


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
