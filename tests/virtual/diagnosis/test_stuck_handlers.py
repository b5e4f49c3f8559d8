"""A member whose unfinished handlers keep calls out says so in its log and in ``rapid status``."""

import asyncio
import re
from contextlib import suppress

import pytest

import rapid
from rapid._member.transport import calls
from rapid._member.transport.calls import caller as calls_caller
from rapid._member.transport.calls import service
from rapid.testing import VirtualNetwork
from tests.virtual.diagnosis.operator import Operator

WARNING = "handlers do not finish"
STUCK, HEALTHY = "eu", "us"


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(service, "RECEIVER_CALLS_LIMIT", 40)
    monkeypatch.setattr(service, "RECEIVER_BYTES_LIMIT", 100_000)
    for module in (calls, calls_caller):
        monkeypatch.setattr(module, "CALLER_CALLS_LIMIT", 20)


class Orders:
    """One member that owns both shards. Calls to ``STUCK`` wait until ``is_free`` is set."""

    async def start(self, network):
        async def handle(shard, payload, token):
            while shard == STUCK and not self.is_free:  # noqa: ASYNC110 - the test is another process
                await asyncio.sleep(1)
            return bytes(int(payload.strip() or 0))

        async def app(cluster):
            async with rapid.shards(cluster, [STUCK, HEALTHY], name="orders", handle=handle) as self.shards:
                await asyncio.Event().wait()

        self.network, self.is_free = network, False
        (self.member,) = await network.start(1, app=app)
        await asyncio.sleep(10)
        return self

    def call(self, shard, payload=b"", seconds=1):
        async def call():
            with suppress(rapid.CallError):
                return await self.shards.call(shard, payload, timeout=seconds)

        return self.network.spawn(self.member, call())

    def list_warnings(self):
        return [entry.fields["reason"] for entry in self.network.events if entry.event == WARNING]


@pytest.mark.parametrize(
    ("count", "request_size", "response_size", "seconds"),
    [
        pytest.param(45, 0, 0, 1, id="calls"),
        pytest.param(5, 24_980, 0, 1, id="bytes of requests"),
        pytest.param(5, 0, 20_000, 1, id="bytes of expected responses"),
        pytest.param(25, 0, 0, None, id="the caller's limit"),
    ],
)
def test_a_stuck_shard_is_named_until_its_handlers_finish(count, request_size, response_size, seconds):
    async def main(network):
        orders = await Orders().start(network)
        await orders.call(HEALTHY, b"%d" % response_size)
        for _ in range(count):
            orders.call(STUCK, b" " * request_size, seconds)
            await asyncio.sleep(0.1)
        for _ in range(90):
            assert await orders.call(HEALTHY, b" " * request_size) is None
            await asyncio.sleep(1)
        _, findings = await Operator(network).examine(orders.member.endpoint)
        (problem,) = (finding.text for finding in findings if finding.is_problem)
        assert 2 <= len(orders.list_warnings()) <= 3
        for text in (problem, orders.list_warnings()[-1]):
            assert "shard 'eu' of shards 'orders'" in text
            assert int(re.search(r"(\d+) s\b", text)[1]) >= 60
        assert orders.member.status.is_ready
        orders.is_free = True
        await network.until(lambda: orders.member.status.reason is None, timeout=3)
        assert await orders.call(HEALTHY) == b""

    VirtualNetwork().run(main)


def test_slow_calls_below_the_limits_and_a_burst_of_quick_ones_are_no_problem():
    async def main(network):
        orders = await Orders().start(network)
        assert None in await asyncio.gather(*(orders.call(HEALTHY, b" " * 30_000) for _ in range(60)))
        await asyncio.sleep(10)
        for _ in range(10):
            orders.call(STUCK)
        await asyncio.sleep(30)
        assert (orders.list_warnings(), orders.member.status.reason) == ([], None)

    VirtualNetwork().run(main)


def test_one_long_call_is_not_blamed_for_bursts_of_quick_ones():
    async def main(network):
        orders = await Orders().start(network)
        orders.call(STUCK)
        for _ in range(3):
            await asyncio.sleep(5)
            assert None in await asyncio.gather(*(orders.call(HEALTHY, b" " * 30_000) for _ in range(60)))
        await asyncio.sleep(2)
        assert (orders.list_warnings(), orders.member.status.reason) == ([], None)

    VirtualNetwork().run(main)
