"""A handler can use its context from its first call, and learns why it cannot while the context exits."""

import asyncio
import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import rapid
from rapid import blocking
from rapid._features.messaging.exchange import Exchange
from rapid.testing import virtual


@pytest.mark.parametrize("kind", ["message", "call"])
@virtual
async def test_no_handler_runs_before_a_slow_entry_has_ended(network, kind):
    (sender, silent, newcomer), peers, seen = await network.start(3), None, []

    async def send(early):
        await asyncio.sleep(0.3)
        early.publish(b"") if kind == "message" else await early.call(newcomer.me, b"")

    async with rapid.messages(sender, "topic") as early:
        network.cut(silent, newcomer)  # entering waits for its answer
        sending = asyncio.create_task(send(early))
        async with rapid.messages(newcomer, "topic", lambda *_: seen.append(peers)) as peers:
            await sending
            await network.until(lambda: seen, timeout=0.1)
    assert seen == [peers]


def test_no_handler_on_a_thread_runs_before_the_entry_has_returned(monkeypatch):
    seen, greet, enter = queue.SimpleQueue(), Exchange.greet, blocking.work.ThreadBlock.__enter__
    is_handled = threading.Event()

    async def greet_and_receive(exchange, seconds):
        await greet(exchange, seconds)
        exchange.publish(b"early")

    def enter_slowly(block):
        enter(block)
        is_handled.wait(0.3)

    def handle(sender, payload):
        if payload == b"early":
            seen.put(peers.call(sender, b"echo"))
            is_handled.set()
        return payload

    monkeypatch.setattr(Exchange, "greet", greet_and_receive)
    monkeypatch.setattr(blocking.work.ThreadBlock, "__enter__", enter_slowly)
    with blocking.Cluster("127.0.0.1:0") as member, blocking.messages(member, "topic", handle) as peers:
        assert seen.get(timeout=30) == b"echo"


@pytest.mark.parametrize("seconds", [1, 60], ids=["finishes", "is cancelled"])
@pytest.mark.parametrize("method", ["publish", "gather", "flush"])
@virtual
async def test_a_handler_is_told_that_its_context_exits(network, method, seconds):
    member, errors = await network.add(), []

    async def handle(sender, payload):
        try:
            await asyncio.sleep(seconds)
        finally:
            with pytest.raises(rapid.StateError, match="is exiting") as raised:
                await (peers.flush() if method == "flush" else getattr(peers, method)(b""))
            errors.append(raised.value)

    async with rapid.messages(member, "topic", handle) as peers:
        peers.publish(b"")
    assert len(errors) == 1
    with pytest.raises(rapid.StateError, match="inside its context"):
        peers.publish(b"")


@pytest.mark.parametrize(
    ("work", "ending", "takes"),
    [(3, "normal", 3), (9, "normal", 9), (60, "normal", 10), (60, "late", 2), (9, "error", 2)],
)
@virtual
async def test_a_normal_exit_finishes_the_calls_within_their_default_timeout(network, work, ending, takes):
    (caller, stopping), running = await network.start(2), asyncio.Event()

    async def handle(sender, payload):
        running.set()
        return await asyncio.sleep(work, payload)

    async with rapid.messages(caller, "topic") as peers:
        with suppress(LookupError):
            async with rapid.messages(stopping, "topic", handle):
                call = asyncio.create_task(peers.call(stopping.me, b"done"))
                await running.wait()
                await asyncio.sleep(15 if ending == "late" else 0)
                began = network.now
                if ending == "error":
                    raise LookupError
        assert network.now - began == pytest.approx(takes, abs=0.1)
        await stopping.leave()
        (outcome,) = await asyncio.gather(call, return_exceptions=True)
    assert outcome == b"done" if work == takes else isinstance(outcome, rapid.OutcomeUnknown)


@pytest.mark.parametrize("error", [None, LookupError, KeyboardInterrupt, SystemExit])
def test_only_a_normal_exit_on_a_thread_waits_for_calls(monkeypatch, error):
    monkeypatch.setattr("rapid._features.messaging.block.EXIT_TIMEOUT", 0.05)
    running, ended = threading.Event(), threading.Event()

    def handle(sender, payload):
        running.set()
        ended.wait(9 if error else 0.5)
        return payload

    with (
        blocking.Cluster("127.0.0.1:0") as caller,
        blocking.Cluster("127.0.0.1:0", seeds=[caller.endpoint]) as stopping,
        blocking.messages(caller, "topic") as peers,
        ThreadPoolExecutor() as pool,
    ):
        caller.wait_for(2, timeout=30)
        with suppress(error or ()), blocking.messages(stopping, "topic", handle):
            call = pool.submit(peers.call, stopping.endpoint, b"done")
            assert running.wait(30)
            if error:
                raise error
        ended.set()
        assert isinstance(call.exception(), rapid.OutcomeUnknown) if error else call.result() == b"done"


@pytest.mark.parametrize("is_local", [False, True])
@pytest.mark.parametrize(("seconds", "takes"), [(0.5, 2), (5, 4), (60, 9), (None, 9)])
@virtual
async def test_an_exit_does_not_wait_longer_than_the_caller(network, seconds, takes, is_local):
    (caller, stopping), running = await network.start(2), asyncio.Event()

    async def hang(sender, payload):
        running.set()
        await asyncio.Event().wait()

    async with rapid.messages(caller, "topic") as peers:
        async with rapid.messages(stopping, "topic", hang) as own:
            call = asyncio.create_task((own if is_local else peers).call(stopping.me, b"", seconds))
            await running.wait()
            await asyncio.sleep(1)
            began = network.now
        assert network.now - began == pytest.approx(takes, abs=0.1)
        with pytest.raises(rapid.OutcomeUnknown):
            await call


@pytest.mark.parametrize(("seconds", "takes"), [(1, 2 + 2 + 2), (60, 10 + 2 + 2)])
@virtual
async def test_nested_contexts_share_one_wait_for_their_calls(network, seconds, takes):
    (caller, stopping), polled = await network.start(2), set()

    async def hang(sender, payload):
        polled.add(payload)
        await asyncio.Event().wait()

    async def poll(topic):
        async with rapid.messages(caller, topic) as peers:
            while True:
                with suppress(rapid.CallError, TimeoutError):
                    await asyncio.wait_for(peers.call(stopping.me, topic.encode(), seconds), 1)
                await asyncio.sleep(0.1)

    polls = [asyncio.create_task(poll(topic)) for topic in "abc"]
    for _ in range(2):  # a later exit gets the whole time again
        async with (
            rapid.messages(stopping, "a", hang),
            rapid.messages(stopping, "b", hang),
            rapid.messages(stopping, "c", hang),
        ):
            polled.clear()
            await network.until(lambda: len(polled) == 3)
            began = network.now
        assert network.now - began == pytest.approx(takes, abs=1.2)
        await asyncio.sleep(30)
    for task in polls:
        task.cancel()
