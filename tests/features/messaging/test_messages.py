"""The promises of rapid.messages."""

import asyncio
from contextlib import AsyncExitStack
from contextvars import ContextVar

import pytest

import rapid
from rapid._features.messaging.batch import Batch
from rapid._member.transport.calls import Calls
from rapid.testing import virtual
from tests.features.messaging.listeners import MISSED, Listener, listening, numbers


@virtual
async def test_each_listener_gets_all_that_is_published_once_its_block_is_entered(network):
    members = await network.start(4)
    version = members[0].view.version
    async with listening(members[:3]) as all_three:
        for payload in numbers(5000):
            all_three[0].peers.publish(payload)
        await network.until(lambda: all(len(one.events) >= 5000 for one in all_three))
        assert [one.events for one in all_three] == [numbers(5000)] * 3
        assert {member.endpoint for member in all_three[0].peers.members} == {m.endpoint for m in members[:3]}
    assert members[0].view.version == version


@virtual
async def test_a_lost_early_copy_delays_its_messages_and_loses_none(network, monkeypatch):
    async with listening(await network.start(2)) as (a, b):
        for payload in numbers(3):
            with monkeypatch.context() as patch:
                if payload == b"1":
                    patch.setattr(Calls, "notify", lambda *_: None)
                a.peers.publish(payload)
                await asyncio.sleep(0.02)
        assert b.events == [b"0"]
        await network.until(lambda: b.events == numbers(3), timeout=0.5)


@virtual
async def test_a_late_listener_has_missed_nothing(network):
    a, b = await network.start(2)
    async with Listener(a) as early:
        early.peers.publish(b"before")
        for _ in range(2):
            async with Listener(b) as late:
                early.peers.publish(b"after")
                await network.until(lambda late=late: late.events)
            assert late.events == [b"after"]
            early.peers.publish(b"between")
        await early.peers.flush()
    assert MISSED not in early.events


@virtual
async def test_calls_name_their_sender_and_report_errors(network):
    a, b, outside = await network.start(3)
    async with listening([a, b]) as (first, _):
        assert await first.peers.call(b.me, b"") == f"{a.endpoint} to {b.endpoint}".encode()
        assert await first.peers.call(str(a.endpoint), b"") == f"{a.endpoint} to {a.endpoint}".encode()
        with pytest.raises(rapid.HandlerError, match="KeyError: 'planted'"):
            await first.peers.call(b.me, b"raise")
        with pytest.raises(rapid.NotExecuted, match="was not executed"):
            await first.peers.call(outside.me, b"")
        with pytest.raises(rapid.NotExecuted, match="not in the view"):
            await first.peers.call(rapid.Member(b.endpoint, a.node_id), b"")
        assert set(await first.peers.gather(b"")) == {a.me, b.me}
        asked = await first.peers.gather(b"", members=a.view.members)
        assert isinstance(asked[outside.me], rapid.NotExecuted)


@virtual
async def test_a_silent_member_delays_nobody_and_gets_its_messages_late(network):
    async with listening(await network.start(3)) as (a, b, silent):
        network.partition(silent.cluster)
        for payload in numbers(100):
            a.peers.publish(payload)
        await network.until(lambda: len(b.events) == 100, timeout=0.5)
        replies = await a.peers.gather(b"?", timeout=0.1)
        assert isinstance(replies[silent.cluster.me], rapid.CallError)
        assert isinstance(replies[b.cluster.me], bytes)
        with pytest.raises(rapid.WaitTimeout):
            await a.peers.flush(0.05)
        network.heal()
        await network.until(lambda: b"99" in silent.events)
        assert [one for one in silent.events if one != b"?"] == numbers(100)


@virtual
async def test_an_overflow_at_the_sender_is_announced_before_the_next_message(network):
    async with listening(await network.start(2), queue_limit=10_000) as (a, b):
        for payload in numbers(100, size=1000):
            a.peers.publish(payload)
        await network.until(lambda: b.events[-1:] == numbers(1, 99, 1000))
        assert b.events == a.events == [MISSED, *numbers(8, 92, 1000)]
        await network.until(lambda: a.cluster.stats["messages_dropped"] == 92)
        assert b.cluster.stats["message_gaps"] == 1


@virtual
async def test_a_slow_handler_loses_messages_alone_and_is_told(network):
    async with listening(await network.start(3), queue_limit=10_000) as (a, b, slow):
        slow.gate.clear()
        for payload in numbers(30, size=1000):
            a.peers.publish(payload)
            await a.peers.flush()
        slow.gate.set()
        await network.until(lambda: slow.events[-1:] == b.events[-1:] == numbers(1, 29, 1000))
        assert b.events == numbers(30, size=1000)
        first, gap, *rest = slow.events
        assert (first, gap, rest) == (b.events[0], MISSED, b.events[-len(rest) :])
        assert len(rest) < 10


@virtual
async def test_a_crash_is_announced_and_an_orderly_leave_is_not(network):
    a, b, c, _ = await network.start(4)
    async with Listener(a) as stays:
        await network.spawn(c, Listener(c).__aenter__())
        async with rapid.messages(b, "topic") as script:
            assert b.me not in stays.peers.members
            script.publish(b"last words")
        await b.leave()
        await network.until(lambda: a.view.size == 3)
        stays.peers.publish(b"mark")
        await network.until(lambda: b"mark" in stays.events)
        assert stays.events == [b"last words", b"mark"]
        await network.crash(c)
        await network.until(lambda: MISSED in stays.events)


@virtual
async def test_a_listener_that_enters_during_a_slow_leave_gets_the_farewell(network):
    a, b, _ = await network.start(3)
    async with rapid.messages(b, "topic") as script:
        script.publish(b"too early")
    with b.lease:
        await network.until(lambda: b.lease.valid)
        b._services.require_run().depart()  # as at SIGTERM: the leave waits for the end of the lease
        await asyncio.sleep(0.2)
        async with Listener(a) as late:
            assert a.view.size == 3
            await network.until(lambda: a.view.size == 2)
            await asyncio.sleep(1)
            assert late.events == []


@virtual
async def test_a_listener_with_a_busy_event_loop_still_takes_the_farewell(network):
    a, b, _ = await network.start(3)
    stays = await network.spawn(a, Listener(a).__aenter__())
    async with rapid.messages(b, "topic") as script:
        script.publish(b"last words")
    network.block(a, 1.5)
    await b.leave()
    await network.until(lambda: a.view.size == 2)

    async def mark():
        stays.peers.publish(b"mark")

    await network.spawn(a, mark())
    await network.until(lambda: b"mark" in stays.events)
    assert stays.events == [b"last words", b"mark"]


@virtual
async def test_messages_need_no_quorum(network):
    a, b, *others = await network.start(4)
    await network.crash(*others)
    await network.until(lambda: a.status.state is rapid.MemberState.QUORUM_LOST)
    async with listening([a, b]) as (first, second):
        first.peers.publish(b"hello")
        await network.until(lambda: b"hello" in second.events)
        assert await second.peers.call(a.me, b"")


@virtual
async def test_an_evicted_member_is_told_and_goes_on_without_duplicates(network):
    async with listening(await network.start(3)) as (a, _, c):
        network.partition(c.cluster)
        c.peers.publish(b"from outside")
        await network.until(lambda: a.cluster.view.size == 2)
        a.peers.publish(b"lost")
        network.heal()
        await network.until(lambda: a.cluster.view.size == 3 and c.cluster.me in a.cluster.view)
        a.peers.publish(b"again")
        await network.until(lambda: b"again" in c.events and b"from outside" in a.events)
        assert c.events[-2:] == [MISSED, b"again"]
        assert b"lost" not in c.events
        assert a.events.count(b"from outside") == 1


@pytest.mark.slow
@virtual
async def test_a_sender_that_falls_silent_is_announced_although_it_stays_a_member(network):
    async with listening((await network.start(5))[:2]) as (a, b):
        await asyncio.sleep(60)
        assert b.events == []
        network.cut(a.cluster, b.cluster)
        await network.until(lambda: b.events == [MISSED], timeout=13)
        assert b.cluster.view.size == 5


@virtual
async def test_a_block_that_never_reached_a_listener_tells_it_later(network):
    a, b, *_ = await network.start(5)
    async with Listener(b) as listener:
        network.cut(a, b)
        async with rapid.messages(a, "topic") as peers:
            peers.publish(b"lost")
        network.heal()
        await network.until(lambda: listener.events == [MISSED])


@virtual
async def test_a_second_block_that_never_reached_a_listener_is_announced_at_the_leave(network):
    a, b, *_ = await network.start(5)
    async with Listener(b) as listener:
        async with rapid.messages(a, "topic") as peers:
            peers.publish(b"first")
        network.cut(a, b)
        async with rapid.messages(a, "topic") as peers:
            peers.publish(b"lost")
        await a.leave()
        await network.until(lambda: b.view.size == 4)
        await network.until(lambda: listener.events == [b"first", MISSED], timeout=0.1)


@virtual
async def test_a_listener_whose_greeting_came_too_late_is_told(network):
    a, b, *_ = await network.start(5)
    async with AsyncExitStack() as stack:
        async with rapid.messages(a, "topic") as peers:
            network.cut(a, b)
            listener = await stack.enter_async_context(Listener(b))
            peers.publish(b"lost")
        network.heal()
        await network.until(lambda: listener.events == [MISSED], timeout=8)


@virtual
async def test_a_listener_is_told_for_as_long_as_a_member_is_out_of_reach(network):
    a, b, *_ = await network.start(5)
    async with Listener(b) as listener:
        network.cut(a, b)
        async with rapid.messages(a, "topic") as peers:
            for _ in range(3):
                listener.events.clear()
                peers.publish(b"held up")
                await network.until(lambda: listener.events == [MISSED], timeout=30)
        assert b.view.size == 5


@virtual
async def test_a_block_that_ended_outside_of_the_view_is_announced_when_its_member_returns(network):
    a, b, _ = await network.start(3)
    network.partition(a)
    await network.until(lambda: b.view.size == 2)
    async with Listener(b) as listener:
        async with rapid.messages(a, "topic") as peers:
            peers.publish(b"lost")
        network.heal()
        await network.until(lambda: listener.events == [MISSED])


@pytest.mark.slow
@virtual
async def test_a_member_may_enter_again_and_again_without_a_false_alarm(network):
    a, b, _ = await network.start(3)
    async with Listener(b) as listener:
        for payload in numbers(5):
            async with rapid.messages(a, "topic") as peers:
                peers.publish(payload)
            await asyncio.sleep(20)
        await a.leave()
        await asyncio.sleep(60)
        assert listener.events == numbers(5)


@virtual
async def test_a_failing_handler_is_counted_and_told_before_the_next_message(network):
    async with listening(await network.start(1)) as (a,):
        a.peers.publish(b"raise")
        a.peers.publish(bytearray(b"next"))
        await network.until(lambda: a.events == [MISSED, b"next"] and a.cluster.stats["messages_failed"] == 1)


@virtual
async def test_misuse_is_refused(network):
    (a,) = await network.start(1)
    for arguments in [(a, b"name"), (a, "x" * 256), (a, "name", 5), (None, "name")]:
        with pytest.raises(rapid.SettingsError):
            rapid.messages(*arguments)
    async with rapid.messages(a, "name") as peers:
        with pytest.raises(TypeError, match="must be bytes"):
            peers.publish("text")
        with pytest.raises(ValueError, match="limit"):
            peers.publish(bytes(64 * 1024 * 1024 + 1))
        with pytest.raises(rapid.StateError, match="already"):
            await rapid.messages(a, "name").__aenter__()
    with pytest.raises(rapid.StateError, match="inside its context"):
        peers.publish(b"")


def test_a_damaged_batch_is_refused():
    batch = Batch(1, 2, 3, 4, 1, [b"one", b"", b"three"])
    data = batch.encode()
    assert Batch.decode(data) == batch
    for damaged in [*(data[:end] for end in range(len(data))), data + b"x"]:
        with pytest.raises(rapid.WireError):
            Batch.decode(damaged)


@virtual
async def test_no_handler_sees_the_context_variables_of_another(network):
    a, b = await network.start(2)
    user, seen = ContextVar("user", default=None), []

    async def handle(sender, payload):
        seen.append((payload, user.get()))
        if payload != b"0":
            user.set(payload)
        await asyncio.sleep(0.01)

    async with rapid.messages(b, "topic", handle), rapid.messages(a, "topic") as peers:
        for payload in numbers(4):
            peers.publish(payload)
        await network.until(lambda: len(seen) == 4)
        for payload in numbers(2, start=4):
            await peers.call(b.me, payload)
    assert seen == [(payload, None) for payload in numbers(6)]


@pytest.mark.parametrize("other_topic", [False, True])
@virtual
async def test_a_call_to_a_starting_member_names_the_context_that_it_has_not_entered(network, other_topic):
    a, b = await network.start(2)
    async with listening([b] if other_topic else [], name="other"), rapid.messages(a, "cache") as peers:
        with pytest.raises(rapid.NotExecuted, match=r"has not entered messages\('cache'\)"):
            await peers.call(b.me, b"")
        assert await peers.gather(b"") == {}


@pytest.mark.parametrize(
    ("publishes", "missed", "warns"), [(False, None, False), (True, None, True), (False, dict, True)]
)
@virtual
async def test_a_failure_warns_of_missed_messages_unless_the_topic_carries_only_calls(
    network, publishes, missed, warns
):
    a, b, c = await network.start(3)
    async with (
        rapid.messages(a, "topic", lambda *_: None, missed=missed),
        rapid.messages(b, "topic") as peers,
    ):
        await peers.call(a.me, b"")
        if publishes:
            peers.publish(b"")
        await network.crash(c)
        await a.wait_for(predicate=lambda view: len(view) == 2)
        await asyncio.sleep(1)
        assert any(entry.event == "messages may have been missed" for entry in network.events) == warns
        assert bool(a.stats["message_gaps"]) == warns
