"""A view that moves many shards leaves the event loop to other tasks, while the lease allows that."""

import asyncio
from collections import Counter

import pytest

import rapid
from rapid._features.work import supervisor
from rapid.testing import virtual

SHARDS, BATCH = range(60), 5


@pytest.mark.parametrize("turn_seconds", [0, 0.25])
@virtual
async def test_shards_end_in_batches_but_before_their_lease(network, monkeypatch, turn_seconds):
    monkeypatch.setattr(supervisor, "STARTS_AT_ONCE", BATCH)
    running, ended, late, turn = set(), Counter(), [], 0

    def next_turn():
        nonlocal turn
        turn += 1
        if turn_seconds:
            network.block(old, turn_seconds)  # as other tasks of the application may

    async def run(shard, token):
        running.add(shard)
        try:
            await asyncio.Event().wait()
        finally:
            if not ended[turn]:
                asyncio.get_running_loop().call_soon(next_turn)
            ended[turn] += 1
            late.extend([] if old.lease.valid else [shard])

    async def place(view):
        return dict.fromkeys(
            SHARDS, view.members[0].endpoint if "off" not in view.members[0].metadata else None
        )

    async def app(cluster):
        async with rapid.shards(cluster, place, run, name=""):
            await asyncio.Event().wait()

    old = await network.add(app=app)
    await network.until(lambda: len(running) == len(SHARDS))
    await network.spawn(old, old.update(metadata={"off": "1"}))
    await network.until(lambda: ended.total() == len(SHARDS))
    assert late == []
    assert turn_seconds or max(ended.values()) == BATCH
