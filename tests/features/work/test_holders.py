"""A new owner asks former owners which items they still drain, but only while it could start one."""

import asyncio
from collections import Counter

import rapid
from rapid._features.work import holders
from rapid._member.runtime.services import services_of
from rapid.testing import VirtualNetwork

from .counters import forever


def test_a_member_without_a_lease_asks_no_former_owner(monkeypatch):
    """Under overload all members lack leases, and their queries would add to the load."""
    queries, ask = Counter(), holders.ask_kept_items

    def record(calls, *arguments):
        queries[calls] += 1
        return ask(calls, *arguments)

    async def drain(shard, token):
        await forever()

    async def app(cluster):
        async with rapid.shards(cluster, 16, forever, name="", drain=drain, handoff_timeout=60):
            await forever()

    async def main(network):
        await network.start(3, app=app)
        await asyncio.sleep(10)
        new = await network.add(app=app)
        calls = services_of(new).calls
        await network.until(lambda: queries[calls], timeout=10)  # the others drain what it has gained
        with network.isolate(new):
            await network.until(lambda: not new.lease.valid, timeout=1.5 * network.settings.lease)
            queries.clear()
            await asyncio.sleep(5)
            assert not queries[calls]

    monkeypatch.setattr(holders, "ask_kept_items", record)
    VirtualNetwork().run(main)
