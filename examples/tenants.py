"""The tutorial's service with its counters in PostgreSQL, so that a crash loses none.

docs/guides/fencing.md explains the fences. Each write is one statement, so a frozen owner locks no row.
A request that gets status 503 was not counted. After any other error it may have been.
"""

import asyncio
import os
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import datetime

import asyncpg  # type: ignore[import-untyped]  # it ships no type information
from fastapi import FastAPI, HTTPException, Request

import rapid
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import CurrentShard, lifespan, router

TABLE = """SELECT pg_advisory_xact_lock(7400);  -- replicas that start together would collide
CREATE TABLE IF NOT EXISTS tenants (name TEXT PRIMARY KEY, fence BIGINT NOT NULL, count BIGINT NOT NULL)"""
CLAIM = """INSERT INTO tenants VALUES ($1, 1, 0)
ON CONFLICT (name) DO UPDATE SET fence = tenants.fence + 1 RETURNING fence, count"""
WRITE = """UPDATE tenants SET fence = fence + 1, count = $1
WHERE name = $2 AND fence = $3 RETURNING fence, count"""


@asynccontextmanager
async def connect(cluster: rapid.Cluster) -> AsyncIterator[asyncpg.Pool]:
    async with asyncpg.create_pool(os.environ["DATABASE_URL"], min_size=1, command_timeout=4) as db:
        await db.execute(TABLE)
        yield db


def reports(cluster: rapid.Cluster, db: asyncpg.Pool) -> rapid.schedule:
    async def report(tick: datetime, token: rapid.FencingToken) -> None:
        print("report for", tick.isoformat(), await db.fetchval("SELECT sum(count) FROM tenants"), flush=True)

    return rapid.schedule(cluster, report, name="report", every=2)


@dataclass
class Counter:
    row: tuple[int, int] | None = None
    """The fence and the count, while this replica has claimed the tenant."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def add(self, db: asyncpg.Pool, tenant: str) -> int:
        async with self.lock:
            row, self.row = self.row, None  # after a failure, the next request claims again
            fence, count = row or await db.fetchrow(CLAIM, tenant)
            if (row := await db.fetchrow(WRITE, count + 1, tenant, fence)) is None:
                raise HTTPException(503, "Another replica has claimed this tenant; retry the request.")
            self.row = row
            return int(count + 1)


def create_app(member: Callable[[], rapid.Cluster]) -> FastAPI:
    counters: dict[int, defaultdict[str, Counter]] = {}

    async def restore(shard: int, state: bytes | None) -> None:
        counters[shard] = defaultdict(Counter)

    app = FastAPI(lifespan=lifespan(member, db=connect, reports=reports))
    app.add_middleware(ShardMiddleware, name="tenants", key="/tenants/{tenant}", restore=restore)
    app.include_router(router())

    @app.post("/tenants/{tenant}")
    async def add(tenant: str, shard: CurrentShard[int], request: Request) -> int:
        return await counters[shard][tenant].add(request.state.db, tenant)

    return app


app = create_app(rapid.Cluster.from_environment)
