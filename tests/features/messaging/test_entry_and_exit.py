"""A handler can use its context from its first call, and learns why it cannot while the context exits."""

import asyncio
import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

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
    seen, greet, enter = queue.SimpleQueue(), Exchange.greet, blocking.work.ThreadContext.__enter__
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
    monkeypatch.setattr(blocking.work.ThreadContext, "__enter__", enter_slowly)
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


@pytest.mark.parametrize("ending", ["normal", "error"])
@pytest.mark.parametrize(("work", "takes"), [(3, 3), (60, 3.2)])
@virtual
async def test_an_exit_finishes_calls_of_three_seconds(network, work, ending, takes):
    (caller, stopping), running = await network.start(2), asyncio.Event()

    async def handle(sender, payload):
        running.set()
        return await asyncio.sleep(work, payload)

    async with rapid.messages(caller, "topic") as peers:
        with suppress(LookupError):
            async with rapid.messages(stopping, "topic", handle):
                call = asyncio.create_task(peers.call(stopping.me, b"done"))
                await running.wait()
                began = network.now
                if ending == "error":
                    raise LookupError
        assert network.now - began == pytest.approx(takes, abs=0.1)
        await stopping.leave()
        (outcome,) = await asyncio.gather(call, return_exceptions=True)
    assert outcome == b"done" if work == takes else isinstance(outcome, rapid.OutcomeUnknown)


@pytest.mark.parametrize("error", [None, LookupError, KeyboardInterrupt, SystemExit])
def test_each_exit_on_a_thread_waits_for_calls(error):
    running = threading.Event()

    def handle(sender, payload):
        running.set()
        with suppress(rapid.NotExecuted):
            while payload:  # until the exit refuses new calls
                peers.call(stopping.endpoint, b"")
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
        assert call.result() == b"done"


def test_the_contexts_of_one_thread_share_a_budget():
    with blocking.Cluster("127.0.0.1:0") as member, ExitStack() as stack, ThreadPoolExecutor() as pool:
        outer, inner = (stack.enter_context(blocking.messages(member, name)) for name in "ab")
        other = pool.submit(stack.enter_context, blocking.messages(member, "c")).result()
        assert outer._messages._budget is inner._messages._budget is not other._messages._budget
