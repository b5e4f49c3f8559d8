"""Handlers that call other shards do not deadlock a move, and do not prolong it for ever."""

import asyncio

import pytest

import rapid
from rapid.testing import virtual

from .counters import Held

SHARDS = 8


def bank(network, cluster):
    """A payload lists the shards through which one coin travels."""
    balances = {}

    async def handle(shard, payload, token):
        if payload == b"?":
            return b"%d" % balances[shard]
        balances[shard] += 1
        if payload:
            await asyncio.sleep(network.random.uniform(0.1, 0.4))
            await block.call(payload[0], payload[1:], timeout=30)
            balances[shard] -= 1
        return b""

    async def save(shard):
        return b"%d" % balances.pop(shard)

    async def restore(shard, state):
        balances[shard] = int(state or 0)

    block = rapid.shards(cluster, SHARDS, name="bank", even=True, handle=handle, save=save, restore=restore)
    return block


@pytest.mark.first_case
@pytest.mark.parametrize("depth", [1, 3])
@pytest.mark.parametrize("event", ["end", "join", "end two"])
@virtual
async def test_nested_calls_neither_fail_nor_stall_in_a_move(network, depth, event):
    held = [Held(network, m, bank(network, m)) for m in await network.start(3)]
    block, waits, stop = held[0].block, [], asyncio.Event()

    async def client():
        while not stop.is_set():
            began, (first, *rest) = network.now, network.random.choices(range(SHARDS), k=depth + 1)
            await block.call(first, bytes(rest), timeout=30)
            waits.append(network.now - began)

    await asyncio.sleep(6)
    async with asyncio.TaskGroup() as clients:
        for _ in range(32):
            clients.create_task(client())
        await asyncio.sleep(1)
        if event == "join":
            Held(network, member := await network.add(), bank(network, member))
        else:
            clients.create_task(held[1].end())
        if event == "end two":
            await asyncio.sleep(0.3)
            clients.create_task(held[2].end())
        await asyncio.sleep(3)
        stop.set()
    assert max(waits) < 1.0 + 1.2 * depth
    assert sum([int(await block.call(shard, b"?")) for shard in range(SHARDS)]) == len(waits)


@virtual
async def test_drains_may_call_each_other(network):
    reports = []

    def create(cluster):
        async def handle(shard, payload, token):
            reports.append((int(payload), shard))
            return b""

        async def drain(shard, token):
            await block.call(1 - shard, b"%d" % shard)

        block = rapid.shards(cluster, 2, name="", handle=handle, drain=drain)
        return block

    (member,) = await network.start(1)
    held = Held(network, member, create(member))
    await network.until(lambda: len(held.block.running) == 2)
    began = network.now
    await held.end()
    assert network.now - began < 1
    assert sorted(reports) == [(0, 1), (1, 0)]


@virtual
async def test_a_handler_does_not_call_into_a_drain(network):
    """A drain may flush what the calls have left, so it comes after the last one."""
    order = []

    def create(cluster):
        async def handle(shard, payload, token):
            order.append("call")
            return b""

        async def drain(shard, token):
            order.append("drain")
            await asyncio.sleep(2)
            order.append("drained")

        return rapid.shards(cluster, 1, name="inner", handle=handle, drain=drain)

    async def relay(payload, token):
        await asyncio.sleep(1)
        return await inner.call(0, b"")

    a, b = await network.start(2)
    first = Held(network, a, create(a))
    outer, inner = rapid.singleton(b, name="", handle=relay), rapid.shards(b, 1, name="inner")
    async with outer, inner:
        await network.until(lambda: first.block.running and outer.token)
        call, ending = asyncio.create_task(outer.call(b"")), asyncio.create_task(first.end())
        await asyncio.sleep(0.5)
        Held(network, b, create(b))
        await asyncio.gather(call, ending)
    assert order == ["drain", "drained", "call"]
