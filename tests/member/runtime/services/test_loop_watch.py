"""A blocked event loop shows in a member that has only locks or messages."""

import asyncio
from contextlib import nullcontext

import pytest

import rapid
from rapid.testing import VirtualNetwork

BLOCKS = {"locks": rapid.locks, "messages": lambda cluster: rapid.messages(cluster, "news", print)}


async def idle(*_):
    await asyncio.Event().wait()


@pytest.mark.parametrize("block", BLOCKS)
@pytest.mark.parametrize("case", ["blocked", "suspended", "ended", "tolerated"])
def test_only_a_blocked_loop_of_an_open_block_hangs(block, case):
    async def app(cluster):
        tolerant = (
            rapid.singleton(cluster, idle, name="", hung_after=60) if case == "tolerated" else nullcontext()
        )
        async with tolerant, BLOCKS[block](cluster):
            await asyncio.sleep(1 if case == "ended" else 100)

    async def main(network):
        member = await network.add(app=app)
        await asyncio.sleep(5)
        with network.suspend(member) if case == "suspended" else network.block(member, 14):
            await asyncio.sleep(9)
            assert not member.status.hung
            await asyncio.sleep(4)
            assert member.status.hung == (case == "blocked")
        await asyncio.sleep(3)
        assert (member.status.hung, member.stats.get("event_loop_hangs", 0)) == (False, case == "blocked")

    VirtualNetwork().run(main)
