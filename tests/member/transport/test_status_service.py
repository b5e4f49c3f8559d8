"""The limits on status requests, on a clock that the test moves."""

import asyncio
from collections import Counter
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from rapid._base.grpc_import import grpc
from rapid._member.transport import status_service
from rapid._member.transport.status_service import StatusService


@pytest.fixture
async def clock(monkeypatch):
    clock = SimpleNamespace(now=0.0)
    monkeypatch.setattr(status_service, "REFUSAL_DELAY", 0)
    with monkeypatch.context() as patch:
        patch.setattr(asyncio.get_running_loop(), "time", lambda: clock.now)
        yield clock


async def count_answers(service, requests):
    context = AsyncMock(invocation_metadata=tuple)
    for _ in range(requests):
        await service.serve(None, context)
    refusals = [call.args[0] for call in context.abort.await_args_list]
    assert refusals == [grpc.StatusCode.RESOURCE_EXHAUSTED] * (requests - context.write.await_count)
    return context.write.await_count


async def test_twenty_requests_are_answered_at_once_and_then_ten_a_second(clock):
    service = StatusService(stats := Counter())
    service.describe = lambda _: b"{}"
    for pause, answers in ((0, 20), (1, 10), (3600, 20)):
        clock.now += pause
        assert await count_answers(service, 30) == answers
    assert stats == {"status_requests": 50, "rejected:status": 40}


@pytest.mark.slow
async def test_costly_answers_take_a_twentieth_of_the_thread(clock):
    def describe(_):
        clock.now += 0.05
        return b"{}"

    service = StatusService(Counter())
    service.describe = describe
    answers = 0
    while clock.now < 20:
        answers += await count_answers(service, 1)
        clock.now += 0.1
    assert 19 <= answers <= 23  # one a second, and the first burst


async def test_long_listings_are_few_and_leave_room_for_the_status(clock):
    service = StatusService(stats := Counter())
    service.describe = lambda _: b"{}"
    service.list_members = lambda: status_service.Listing(b"{}", iter([b"{}"] * 100), ())
    context = AsyncMock(invocation_metadata=lambda: [status_service.LISTING])
    listings = [asyncio.create_task(service.serve(None, context)) for _ in range(5)]
    await listings.pop()
    assert stats == {"status_requests": 4, "rejected:status": 1}
    assert await count_answers(service, 5) == 5
    for listing in listings:
        listing.cancel()
    await asyncio.wait(listings)
    service.list_members = lambda: status_service.Listing(b"{}", iter(()), ())
    await service.serve(None, context)
    assert stats["rejected:status"] == 1
