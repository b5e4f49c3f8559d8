"""The number of blocks does not depend on the room in the metadata, and few views announce them."""

import asyncio
from concurrent.futures import Future
from contextlib import AsyncExitStack

import pytest

import rapid
from rapid._member.runtime.announcer import Announcer
from rapid.overlay.member import METADATA_LIMIT
from rapid.protocol.lease.offers import Offer
from rapid.testing import virtual


async def enter_singletons(stack, member, names, running, **options):
    for name in names:

        async def job(token, name=name):
            assert name not in running
            running[name] = member
            try:
                await asyncio.Event().wait()
            finally:
                del running[name]

        await stack.enter_async_context(rapid.singleton(member, job, name=name, **options))


@pytest.mark.slow
@virtual
async def test_a_thousand_blocks_with_long_names_start_and_end_in_a_few_views(network):
    metadata = {"full": "x" * (METADATA_LIMIT - 4)}
    a, b = await network.start(2, metadata=metadata)
    names, running = [network.random.randbytes(50).hex() for _ in range(1000)], {}
    first = a.view.version
    async with AsyncExitStack() as staying:
        await enter_singletons(staying, a, names, running)
        async with AsyncExitStack() as ending:
            await enter_singletons(ending, b, names[:200], running)  # so few keep their whole names
            await network.until(lambda: len(running) == 1000 and set(running.values()) == {a, b})
            assert a.view.version - first <= 3
            assert a.view.member(b.endpoint).metadata == metadata
            first = a.view.version
        await network.until(lambda: len(running) == 1000)
        assert a.view.version - first <= 3
        await a.close()


@virtual
async def test_many_blocks_with_a_drain_end_in_a_few_views(network):
    drained, running = [], {}

    async def drain(token):
        drained.append(token)

    (member,) = await network.start(1)
    async with AsyncExitStack() as stack:
        await enter_singletons(stack, member, map(str, range(100)), running, drain=drain)
        await network.until(lambda: len(running) == 100)
        first = member.view.version
    await network.until(lambda: not member.view.offers)
    assert len(drained) == 100
    assert member.view.version - first <= 3


@pytest.mark.slow
@virtual
async def test_a_member_with_many_blocks_returns_after_an_eviction(network):
    a, _, _ = await network.start(3)
    names, running = [f"{number:064}" for number in range(300)], {}
    async with AsyncExitStack() as stack:
        await enter_singletons(stack, a, names, running)
        await network.until(lambda: len(running) == 300)
        network.partition(a)
        await asyncio.sleep(15)
        assert not running
        network.heal()
        await network.until(lambda: len(running) == 300, timeout=60)


class Member:
    def call(self, function):
        function()

    def call_later(self, delay, function):
        function()

    def announce(self):
        return Future()


def test_offers_that_do_not_fit_are_refused_with_the_cause():
    announcer = Announcer(Member(), lambda: False, {})
    announcer._offers = {n: Offer("singleton", f"{n:064}", 2.0, f"{n**9:x}") for n in range(1, 3500)}
    announcer.offer(0, Offer("singleton", "n" * METADATA_LIMIT, 2.0))
    with pytest.raises(rapid.MetadataError, match="the limit is"):
        announcer.with_marks({})
