"""Greetings open few connections at a time, and delay neither each other nor the application's requests."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

import rapid
from rapid._features.messaging import watch
from rapid._features.messaging.exchange import Exchange
from rapid._member.runtime.services import services_of
from rapid._member.transport.calls import caller as calls_caller
from rapid._member.transport.calls import turns
from rapid.testing import virtual
from tests.features.messaging.listeners import Listener, listening

SIZE = 19


class Attempts:
    """Records the connections that members open for calls."""

    def __init__(self):
        self.begun, self.open, self.most = [], Counter(), Counter()

    def list_peers(self, member):
        return [peer for me, peer in self.begun if me == member.endpoint]


@pytest.fixture
def attempts(monkeypatch):
    found, connect = Attempts(), calls_caller.RemoteLink._connect

    async def record(link):
        me = link.transport.me
        found.begun.append((me, link._peer))
        found.open[me] += 1
        found.most[me] = max(found.most[me], found.open[me])
        try:
            return await connect(link)
        finally:
            found.open[me] -= 1

    monkeypatch.setattr(calls_caller.RemoteLink, "_connect", record)
    return found


@asynccontextmanager
async def throttled(network, member):
    """Let a member run for a tenth of the time, as a CPU limit does."""

    async def throttle():
        while True:
            await asyncio.sleep(0.01)
            pause = network.suspend(member)
            try:
                await asyncio.sleep(0.09)
            finally:
                pause.end()

    task = asyncio.create_task(throttle())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


async def start_senders(network, stack):
    """Return a member without a context, and the others with theirs, which have all found it absent."""
    newcomer, *others = await network.start(SIZE)
    senders = [await stack.enter_async_context(rapid.messages(one, "topic")) for one in others]
    return newcomer, others, senders


def list_nearest_first(member, others):
    def measure(other):
        apart = (int.from_bytes(other.node_id) - int.from_bytes(member.node_id)) % 2**128
        return min(apart, 2**128 - apart)

    return sorted(others, key=measure)


@virtual
async def test_members_that_enter_together_spare_some_greetings_and_greet_neighbours_first(network, attempts):
    members = await network.start(SIZE)
    await asyncio.gather(*(network.spawn(one, Listener(one).__aenter__()) for one in members))
    assert set(attempts.most.values()) == {turns.AT_ONCE}
    assert len(set(attempts.begun)) == len(attempts.begun) < SIZE * (SIZE - 3)
    assert len(set(map(frozenset, attempts.begun))) == SIZE * (SIZE - 1) // 2
    ring = [one.endpoint for one in sorted(members, key=lambda one: one.node_id)]
    for member in members:
        at = ring.index(member.endpoint)
        assert set(attempts.list_peers(member)[:4]) == {ring[at - step] for step in range(1, 5)}


@virtual
async def test_an_overloaded_member_keeps_to_a_few_attempts_although_they_are_slow(network, attempts):
    newcomer, *others = await network.start(SIZE)
    network.link(newcomer, latency=0.05, both=True)
    async with throttled(network, newcomer):
        await network.spawn(newcomer, Listener(newcomer).__aenter__())
        await network.until(lambda: len(set(attempts.begun)) == len(others), timeout=5)
    assert attempts.most[newcomer.endpoint] == turns.AT_ONCE


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["distant", "hung", "unreachable"])
@virtual
async def test_slow_and_dead_peers_cost_no_message_of_the_others(network, fault):
    async with AsyncExitStack() as stack:
        newcomer, others, senders = await start_senders(network, stack)
        faulty = [] if fault == "distant" else list_nearest_first(newcomer, others)[: SIZE // 3]
        if fault == "distant":
            network.link(newcomer, latency=0.1, both=True)
        elif fault == "hung":
            stack.callback(network.suspend(*faulty).end)
        else:
            stack.callback(network.cut(newcomer, faulty).end)
        listener = await stack.enter_async_context(Listener(newcomer))
        healthy = [sender for one, sender in zip(others, senders, strict=True) if one not in faulty]
        for sender in healthy:
            sender.publish(b"first")
        await asyncio.sleep(0.5)
        assert listener.events == [b"first"] * len(healthy)


@virtual
async def test_unreachable_peers_do_not_stop_an_overloaded_member(network, attempts):
    newcomer, *others = await network.start(SIZE)
    network.firewall(newcomer, list_nearest_first(newcomer, others)[: SIZE // 3])
    async with throttled(network, newcomer):
        await network.spawn(newcomer, Listener(newcomer).__aenter__())
        await network.until(lambda: len(set(attempts.begun)) == len(others), timeout=4)


@pytest.mark.parametrize("how", ["call", "publish"])
@virtual
async def test_a_request_of_the_application_does_not_wait_for_greetings(network, monkeypatch, how):
    newcomer, *others = await network.start(7)
    async with listening(others) as listeners:
        monkeypatch.setattr(turns.Turns, "_grant", lambda _: None)
        async with rapid.messages(newcomer, "topic") as peers:
            if how == "call":
                await peers.gather(b"urgent", timeout=0.1)
            else:
                peers.publish(b"urgent")
                await peers.flush(0.1)
            await asyncio.sleep(0.01)
            assert [one.events for one in listeners] == [[b"urgent"]] * len(others)


@virtual
async def test_a_request_that_is_withdrawn_before_its_turn_opens_no_connection(network, attempts):
    caller, *others = await network.start(7)
    network.link(caller, latency=0.01, both=True)
    calls = services_of(caller).calls
    requests = (calls.request(one.endpoint, "absent", b"", 0.001, background=True) for one in others)
    errors = await asyncio.gather(*requests, return_exceptions=True)
    await asyncio.sleep(2)
    assert all(isinstance(error, rapid.NotExecuted) for error in errors)
    assert len(attempts.begun) == turns.AT_ONCE


@virtual
async def test_a_listener_whose_connections_queue_up_polls_later_but_not_never(network, monkeypatch):
    polls, poll = [], Exchange.poll
    monkeypatch.setattr(Exchange, "poll", lambda *arguments: (polls.append(network.now), poll(*arguments)))
    monkeypatch.setattr(turns.Turns, "is_busy", True)
    one, other = await network.start(2)
    async with Listener(one), Listener(other):
        began = network.now
        await network.until(lambda: polls, timeout=40)
    assert polls[0] - began > watch.SKIPPED_TICKS * watch.TICK
