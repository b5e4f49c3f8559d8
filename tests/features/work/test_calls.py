"""Calls reach the owner of a shard, follow it when it moves, and say what is known when they fail."""

import asyncio
import threading
import tracemalloc
from collections import defaultdict
from dataclasses import replace

import pytest

import rapid
from rapid import blocking
from rapid._features.work.calls import SIZE_LIMIT, check_bytes
from rapid.testing import Network

from .service import SETTINGS, in_virtual_time


@in_virtual_time
async def test_no_call_is_lost_or_repeated_while_members_come_and_go(lab):
    gateway = await lab.network.add()
    front = await lab.enter(rapid.shards(gateway, 8, name="counter"))
    with pytest.raises(rapid.NotExecuted, match="no member offers shards 'counter'"):
        await front.call(0, b"", timeout=0.05)
    workers = [await lab.counter()]
    answers, done = defaultdict(list), asyncio.Event()

    async def client(shard):
        while not done.is_set():
            answers[shard].append(int(await front.call(shard, b"", timeout=30)))
            await asyncio.sleep(0.005)

    async with asyncio.TaskGroup() as clients:
        for shard in [*range(8), *range(8)]:
            clients.create_task(client(shard))
        await lab.until(lambda: len(answers) == 8 and all(answers.values()))
        for _ in range(2):  # a join and a departure at the same time
            workers.append(await lab.counter())
            await lab.until(lambda: workers[-1].cluster.endpoint in workers[-2].cluster.view.offers)
            await workers[-2].cluster.leave()
        await lab.until(lambda: len(workers[-1].block.running) == 8)
        done.set()
    assert all(sorted(counts) == list(range(1, len(counts) + 1)) for counts in answers.values())
    assert workers[-1].counts == {shard: len(counts) for shard, counts in answers.items()}
    assert not any(worker.cluster.stats["handoffs_failed"] for worker in workers)

    with pytest.raises(rapid.HandlerError, match="KeyError: 'no such tenant'"):
        await front.call(0, b"fail")
    assert workers[-1].cluster.stats["calls_failed"] == 1
    with pytest.raises(rapid.OutcomeUnknown):
        await front.call(0, b"hang", timeout=0.3)
    with pytest.raises(rapid.PlacementError, match="shard_of"):
        await front.call("tenant", b"")
    with pytest.raises(TypeError, match="must be bytes"):
        await front.call(0, "text")


@in_virtual_time
async def test_after_a_crash_the_next_owner_restores_none_and_calls_follow(lab):
    workers = [await lab.counter() for _ in range(3)]
    await lab.steady([worker.block for worker in workers], range(8))
    victim = max(workers, key=lambda worker: len(worker.counts))
    caller, shard = next(worker for worker in workers if worker is not victim), next(iter(victim.counts))
    assert await caller.block.call(shard, b"") == b"1"
    await lab.network.crash(victim.cluster)
    await lab.until(lambda: victim.cluster.endpoint not in caller.cluster.view)
    assert await caller.block.call(shard, b"", timeout=30) == b"1"


@in_virtual_time
async def test_a_lapse_of_the_lease_keeps_the_state(lab):
    voter = await lab.network.add()
    worker = await lab.counter(await lab.network.add(votes=False), names=1)
    assert await worker.block.call(0, b"", timeout=30) == b"1"
    lab.network.partition(voter)
    await lab.until(lambda: not worker.block.running)
    lab.network.heal()
    assert await worker.block.call(0, b"", timeout=30) == b"2"
    assert worker.restored == [(0, None)]


@in_virtual_time
async def test_the_lease_inside_a_handler_belongs_to_its_own_cluster(lab):
    mine, other = await lab.network.add(), await lab.network.add(seeds=[])

    async def handle(payload, token):
        return bytes([mine.lease.valid, mine.lease.token == token, other.lease.valid])

    single = await lab.enter(rapid.singleton(mine, name="", handle=handle))
    assert await single.call(b"", timeout=30) == bytes([True, True, False])


@pytest.mark.slow
def test_a_blocking_singleton_takes_calls_and_hands_off_its_state():
    def block(cluster):
        state = []

        def handle(payload, token):
            assert threading.current_thread().name.startswith("rapid work")
            state.append(state.pop() + payload)
            return state[0]

        def restore(saved):
            state[:] = [saved or b""]

        return blocking.singleton(cluster, name="", handle=handle, save=state.pop, restore=restore)

    settings = replace(SETTINGS, lease=4.0)  # in real time, a busy machine would cost a shorter one
    with (
        Network() as network,
        blocking.Cluster(network.address(), settings=settings, bootstrap_expect=1) as a,
    ):
        with blocking.Cluster(network.address(), seeds=[a.endpoint], settings=settings) as b:
            with block(b) as first:
                assert first.call(b"a", timeout=30) == b"a"
                assert first.owner() == b.me
                second = block(a).__enter__()
                b.wait_for(predicate=lambda view: a.endpoint in view.offers, timeout=30)
                assert second.call(b"b", timeout=30) == b"ab"
            with pytest.raises(rapid.StateError, match="inside the context"):
                first.call(b"")
        assert second.call(b"c", timeout=30) == b"abc"
        second.__exit__(None, None, None)


@pytest.mark.parametrize("size", [1_000_000, 5_000_001])
@in_virtual_time
async def test_a_large_payload_arrives_unchanged_as_bytes(lab, size):
    async def echo(payload, token):
        assert type(payload) is bytes
        return payload

    owner = await lab.enter(rapid.singleton(await lab.network.add(), name="", handle=echo))
    caller = await lab.enter(rapid.singleton(await lab.network.add(), name=""))
    payload = lab.network.random.randbytes(size)
    for block in (owner, caller):
        response = await block.call(payload)
        assert (type(response), response) == (bytes, payload)


@pytest.mark.parametrize("wrap", [bytearray, lambda size: memoryview(bytes(size)).cast("Q")])
def test_an_oversized_payload_is_refused_without_a_copy(wrap):
    payload = wrap(SIZE_LIMIT + 8)
    tracemalloc.start()
    try:
        with pytest.raises(ValueError, match=f"has {SIZE_LIMIT + 8} bytes"):
            check_bytes("the payload", payload)
        assert tracemalloc.get_traced_memory()[1] < SIZE_LIMIT / 10
    finally:
        tracemalloc.stop()
