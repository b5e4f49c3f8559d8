"""Repeated cancellations abandon a block's exit. The next block of that name still begins after its work."""

import asyncio

import pytest

import rapid
from rapid.testing import virtual


async def handle(shard, payload, token):
    return payload


BLOCKS = {
    "singleton": lambda cluster, work: rapid.singleton(cluster, work, name=""),
    "shards with calls": lambda cluster, work: rapid.shards(cluster, 1, work, name="", handle=handle),
}


async def abandon(network, kind, seconds):
    """Cancel a block until its task has ended, while its work cleans up. Return the next block, and a log."""
    cluster, steps = await network.add(), []

    async def commit_at_end():
        try:
            await asyncio.Future()
        finally:
            await asyncio.sleep(seconds)
            steps.append("commit")

    async def work(*_):
        steps.append("begin")
        await asyncio.gather(asyncio.Future(), commit_at_end())

    async def stay():
        async with BLOCKS[kind](cluster, work):
            await asyncio.Future()

    task = network.spawn(cluster, stay())
    await network.until(lambda: steps)
    while task.cancel():  # noqa: ASYNC110 - the repetition is the fault
        await asyncio.sleep(0.001)
    return BLOCKS[kind](cluster, work), steps


@pytest.mark.parametrize("kind", BLOCKS)
@virtual(strict=True)
async def test_the_next_block_waits_for_the_clean_up(network, kind) -> None:
    block, steps = await abandon(network, kind, 0.5)
    async with block:
        await network.until(lambda: len(steps) == 3)
        assert steps == ["begin", "commit", "begin"]


@virtual
async def test_it_waits_no_longer_than_a_lease(network) -> None:
    block, _ = await abandon(network, "shards with calls", 60)
    began = network.now
    with pytest.raises(rapid.StateError):
        await block.__aenter__()
    assert network.now - began == pytest.approx(network.settings.lease)
