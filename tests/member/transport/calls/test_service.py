"""Responses count against the byte limit of their service."""

import asyncio

import pytest

import rapid
from rapid._member.runtime.services import services_of
from rapid._member.transport.calls import service as call_service
from rapid.testing import virtual

LIMIT, SIZE = 1 << 20, 100_000


@pytest.fixture(autouse=True)
def small_limit(monkeypatch):
    monkeypatch.setattr(call_service, "RECEIVER_BYTES_LIMIT", LIMIT)


async def read_often(network, *, warm, seconds):
    """Return the outcomes of many small requests, the most responses under way, and their sender."""
    owner, caller = await network.start(2)
    held = most = ran = 0

    async def read(sender, payload):
        nonlocal held, most, ran
        await asyncio.sleep(0.05)
        held, ran = held + 1, ran + 1
        most = max(most, held)
        return bytes(SIZE)

    async def call():
        nonlocal held
        response = await services_of(caller).calls.request(owner.endpoint, "read", b"", seconds)
        held -= 1
        return len(response)

    async def serve():
        services_of(owner).calls.serve("read", read)

    await network.spawn(owner, serve())
    if warm:
        await call()
    outcomes = await asyncio.gather(*(call() for _ in range(100)), return_exceptions=True)
    assert ran - warm == sum(not isinstance(one, rapid.NotExecuted) for one in outcomes)
    return outcomes, most, owner


@virtual
async def test_handlers_wait_for_room_for_their_responses(network):
    outcomes, most, _ = await read_often(network, warm=True, seconds=30)
    assert outcomes == [SIZE] * 100
    assert most * SIZE <= LIMIT


@virtual
async def test_a_request_that_finds_no_room_in_time_is_not_executed(network):
    outcomes, _, _ = await read_often(network, warm=True, seconds=0.5)
    refused = [one for one in outcomes if one != SIZE]
    assert 0 < len(refused) < 100
    assert all(isinstance(one, rapid.Overloaded) and "earlier responses" in str(one) for one in refused)


@virtual
async def test_unexpected_responses_beyond_the_limit_are_dropped_and_counted(network):
    outcomes, _, owner = await read_often(network, warm=False, seconds=30)
    dropped = [one for one in outcomes if one != SIZE]
    assert dropped
    assert all(isinstance(one, rapid.OutcomeUnknown) and "dropped" in str(one) for one in dropped)
    await network.until(lambda: owner.stats["dropped:reply"] == len(dropped))
