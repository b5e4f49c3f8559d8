"""A placing function that fails for one view stops neither later views nor the state of its shards."""

import asyncio

import pytest

import rapid
from rapid.testing import virtual

from .counters import Held, counters, forever


async def fail():
    raise LookupError("not in this view")


@pytest.mark.parametrize(("trouble", "within"), [(fail, 1), (forever, 11)])
@pytest.mark.parametrize("troubled", [1, 2])
@virtual
async def test_an_outdated_view_does_not_block_a_newer_one(network, trouble, within, troubled):
    a, b = await network.start(2)

    def create(member):
        async def place(view):
            if member in (a, b)[:troubled] and view.member(a.endpoint).metadata.get("bad"):
                await trouble()
            return {n: view.members[n % view.size].endpoint for n in range(4)}

        return counters(member, shards=place)

    async with create(a) as block, create(b):
        await asyncio.sleep(6)
        assert [await block.call(n, b"") for n in range(4)] == [b"1"] * 4
        await a.update(metadata={"bad": "yes"})
        await asyncio.sleep(0.5)
        await a.update(metadata={})
        await asyncio.sleep(within)
        assert [await block.call(n, b"", timeout=1) for n in range(4)] == [b"2"] * 4
        assert a.stats["work_failures"]
        await asyncio.gather(a.close(), b.close())


@virtual
async def test_a_call_to_a_dropped_shard_fails_at_once_and_one_to_a_coming_shard_waits(network):
    async def place(view):
        return {str(member.endpoint): member.endpoint for member in view.members}

    a, b, c = await network.start(3)
    first, _, third = (Held(network, m, counters(m, shards=place)) for m in (a, b, c))
    await asyncio.sleep(0)
    assert await first.block.call(str(c.endpoint), b"") == b"1"
    await third.end()
    await asyncio.sleep(0.1)
    began = network.now
    with pytest.raises(rapid.PlacementError, match="no longer a shard") as raised:
        await first.block.call(str(c.endpoint), b"")
    assert isinstance(raised.value, rapid.NotExecuted)
    assert network.now == began
    with pytest.raises(rapid.NotExecuted, match="placement function"):
        await first.block.call("never", b"", timeout=1)
