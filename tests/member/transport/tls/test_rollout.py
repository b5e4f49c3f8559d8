"""A cluster notices, from real handshakes, that most of its seeds have another secret or none."""

import asyncio
import secrets
from contextlib import AsyncExitStack

import pytest

from rapid import TLS, Cluster, Settings
from tests.support.ports import free_endpoints
from tests.support.waiting import until


@pytest.mark.parametrize("change", ["added", "changed", "removed"])
async def test_the_last_seed_with_the_old_secret_grants_no_lease(change):
    old = change != "added" and TLS.from_secret(secrets.token_hex(32))
    new = change != "removed" and TLS.from_secret(secrets.token_hex(32))
    seeds = free_endpoints(3)
    async with AsyncExitStack() as stack:

        async def start(addresses, tls):
            clusters = [Cluster(one, seeds=seeds, tls=tls, settings=Settings.local()) for one in addresses]
            for cluster in clusters:
                stack.push_async_callback(cluster.close)
            await asyncio.gather(*(cluster.start() for cluster in clusters))
            return clusters

        *others, last = await start(seeds, old)
        lease = stack.enter_context(last.lease)
        await until(lambda: lease.valid)
        for cluster in others:
            await cluster.leave()
        await start(seeds[:2], new)
        await until(lambda: not lease.valid and "finish the rollout" in (last.status.reason or ""))
