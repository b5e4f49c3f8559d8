"""Runs an APScheduler 3 scheduler on one replica. Await ``run_on_one_member`` in all of them.

APScheduler does not record its runs in the cluster, so a run that is due during a failover may be skipped or
repeated. The running jobs of an ``AsyncIOScheduler`` are cancelled when the singleton moves.
Jobs on threads cannot be cancelled, and may overlap with the next owner's.
"""

import asyncio
from typing import Any

import rapid


async def run_on_one_member(cluster: rapid.Cluster, scheduler: Any) -> None:
    async def lead(token: rapid.FencingToken) -> None:
        scheduler.resume()
        try:
            await asyncio.Event().wait()
        finally:
            scheduler.pause()

    scheduler.start(paused=True)
    try:
        async with rapid.singleton(cluster, lead, name="apscheduler"):
            await asyncio.Event().wait()
    finally:
        scheduler.shutdown(wait=False)
