"""A grantor waits only for members that may hold a lock."""

import asyncio

import pytest

from rapid._member.transport.calls import Calls
from rapid.errors import NotExecuted
from rapid.overlay.member import LEVEL_KEY, METADATA_LIMIT
from rapid.testing import virtual
from tests.features.locking.stage import Stage
from tests.support.internals import node_of


@pytest.fixture
def deaf(monkeypatch):
    """The members that no call reaches, directly or by a relay. They answer probes, and stay in the view."""
    members, request = [], Calls.request

    async def request_unless_deaf(self, to, *arguments, **options):
        if any(to == member.endpoint for member in members):
            raise NotExecuted("no route")
        return await request(self, to, *arguments, **options)

    monkeypatch.setattr(Calls, "request", request_unless_deaf)
    return members


@pytest.mark.first_case
@pytest.mark.parametrize("options", [{}, {"votes": False}, {"durable": True}], ids=str)
@virtual
async def test_a_member_that_never_entered_the_block_is_not_waited_for(network, deaf, options):
    stage = Stage(network)
    first, _, a = await stage.start(3, durable="durable" in options)
    deaf.append(await network.add(**options))
    await network.spawn(first, first.leave())
    await stage.acquire(a, within=1)


@virtual
async def test_the_wait_for_a_member_ends_with_its_offer(network, deaf):
    stage = Stage(network)
    first, _, a, b = await stage.start(4)
    deaf.append(b)
    await network.spawn(first, first.leave())
    waiter = stage.request(a)
    await asyncio.sleep(5)
    assert waiter.held is None
    stage.exits[b].set()
    await stage.granted(waiter, within=2)


@virtual
async def test_the_locks_of_an_unreachable_member_end_with_its_offer(network, deaf):
    stage = Stage(network)
    _, a, b = await stage.start(3)
    await stage.acquire(b)
    deaf.append(b)
    await asyncio.sleep(3)
    waiter = stage.request(a)
    stage.exits[b].set()
    await stage.granted(waiter, within=2)
    stage.check()


@virtual
async def test_the_level_of_a_durable_member_takes_nothing_from_its_metadata(network):
    full = {"k": "v" * (METADATA_LIMIT - 1)}
    a, b = await network.start(2, durable=True)
    assert a.view.member(b.endpoint).metadata == {}
    assert LEVEL_KEY in node_of(a).configuration.member(b.endpoint).metadata
    await network.spawn(b, b.update(metadata=full))
    c = await network.add(durable=True, metadata=full)
    assert c.view.member(b.endpoint).metadata == c.view.member(c.endpoint).metadata == full


@virtual
async def test_a_block_has_one_offer_and_none_after_its_end(network):
    stage = Stage(network)
    members = await stage.start(3)
    assert [len(offers) for offers in members[0].view.offers.values()] == [1, 1, 1]
    for member in members:
        stage.exits[member].set()
    await asyncio.sleep(2)
    assert not members[0].view.offers
