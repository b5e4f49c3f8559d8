"""Gives each customer's invoices consecutive numbers, in PostgreSQL, by the recipe of docs/guides/fencing.md.

Start three replicas, each with its own ``RAPID_LISTEN`` and ``--port``::

    export DATABASE_URL=postgresql://localhost/shop
    export RAPID_SEEDS="127.0.0.1:7400 127.0.0.1:7401 127.0.0.1:7402"
    RAPID_LISTEN=127.0.0.1:7400 uvicorn examples.invoices:app --port 8000
    curl -X PUT "localhost:8000/customers/7/invoices/$(uuidgen)?cents=1200"

A request may be repeated with the same id, on any replica, and always gets the same number.
The service needs ``asyncpg>=0.32``. Behind PgBouncer, it needs session mode.

Each timeout prevents one way to hang:

- ``idle_in_transaction_session_timeout``: an owner that freezes or loses its network inside the transaction
  would keep the row locked, and the next owner's claim would wait for hours.
- ``statement_timeout``: a statement that waits for a lock would keep its connection and its own locks, even
  after its sender has gone.
- ``command_timeout``: a rollback would wait without end for a server that has stopped answering.
- ``asyncio.timeout`` in the handler: calls would pile up behind one slow row, and block the owner's other
  shards.
- ``timeout`` of ``call``: the caller would wait for a frozen owner until that member is removed. Keep it
  above the handler's.

Prepare the statements before the transaction. PostgreSQL applies neither of its timeouts between asyncpg's
preparation of a statement and its execution.
"""

import asyncio
import json
import os
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated, Any
from uuid import UUID

import asyncpg  # type: ignore[import-untyped]  # it ships no type information
from fastapi import FastAPI, HTTPException, Path, Query, Request

import rapid

SHARDS = 16
TABLES = """
SELECT pg_advisory_xact_lock(7400);  -- replicas that start together would collide
CREATE TABLE IF NOT EXISTS customers (id BIGINT PRIMARY KEY, fence BIGINT NOT NULL, last BIGINT NOT NULL);
CREATE TABLE IF NOT EXISTS invoices (
    customer BIGINT, id UUID, number BIGINT NOT NULL, cents BIGINT NOT NULL, PRIMARY KEY (customer, id)
)"""

HANDLER_TIMEOUT, CALL_TIMEOUT, REQUEST_TIMEOUT = 4, 5, 20
CLAIM_CUSTOMER = """INSERT INTO customers VALUES ($1, 1, 0)
ON CONFLICT (id) DO UPDATE SET fence = customers.fence + 1 RETURNING fence, last"""
FIND = "SELECT number FROM invoices WHERE customer = $1 AND id = $2"
ADVANCE = "UPDATE customers SET fence = fence + 1, last = $1 WHERE id = $2 AND fence = $3 RETURNING fence"
INSERT = "INSERT INTO invoices VALUES ($1, $2, $3, $4)"


async def set_timeouts(db: asyncpg.Connection) -> None:
    # PgBouncer would refuse these as server_settings
    await db.execute("SET idle_in_transaction_session_timeout = '5s'; SET statement_timeout = '3s'")


def create_pool(url: str) -> asyncpg.Pool:
    return asyncpg.create_pool(url, min_size=1, max_size=10, command_timeout=4, setup=set_timeouts)


class Shard:
    """What the owner of one shard keeps in memory: each customer's fence and last number."""

    def __init__(self, pool: asyncpg.Pool) -> None:
        self.pool = pool
        self.locks: dict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        self.rows: dict[int, tuple[int, int]] = {}

    async def add(self, customer: int, invoice: str, cents: int) -> int:
        async with asyncio.timeout(HANDLER_TIMEOUT), self.locks[customer], self.pool.acquire() as db:
            # the row is forgotten until this call succeeds, so the next call after a failure claims again
            fence, last = self.rows.pop(customer, None) or await db.fetchrow(CLAIM_CUSTOMER, customer)
            if (number := await db.fetchval(FIND, customer, invoice)) is None:
                number = last = last + 1
                # no timeout would end a transaction whose owner freezes while it prepares a statement
                advance, insert = await db.prepare(ADVANCE), await db.prepare(INSERT)
                async with db.transaction():
                    if (fence := await advance.fetchval(number, customer, fence)) is None:
                        raise PermissionError(f"another owner has claimed customer {customer}")
                    await insert.fetch(customer, invoice, number, cents)
            self.rows[customer] = fence, last
            return int(number)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, Any]]:
    owned: dict[int, Shard] = {}

    async def restore(shard: int, state: bytes | None) -> None:
        owned[shard] = Shard(pool)

    async def handle(shard: int, payload: bytes, token: rapid.FencingToken) -> bytes:
        return b"%d" % await owned[shard].add(*json.loads(payload))

    cluster = rapid.Cluster.from_environment()
    # At SIGTERM the server finishes its requests. Then the shards move, the member leaves, the pool closes.
    async with create_pool(os.environ["DATABASE_URL"]) as pool:
        await pool.execute(TABLES)
        async with (
            cluster,
            rapid.shards(cluster, SHARDS, name="invoices", handle=handle, restore=restore) as shards,
        ):
            yield {"shards": shards}


app = FastAPI(lifespan=lifespan)


@app.put("/customers/{customer}/invoices/{invoice}")
async def put_invoice(
    request: Request,
    customer: Annotated[int, Path(ge=0, lt=2**63)],
    invoice: UUID,
    cents: Annotated[int, Query(ge=0, lt=2**63)],
) -> int:
    shards, payload = request.state.shards, json.dumps([customer, str(invoice), cents]).encode()
    loop = asyncio.get_running_loop()
    deadline = loop.time() + REQUEST_TIMEOUT
    while loop.time() < deadline:
        try:
            return int(await shards.call(shards.shard_of(customer), payload, timeout=CALL_TIMEOUT))
        except rapid.CallError:  # even an unknown outcome is safe to retry, because the invoice has an id
            await asyncio.sleep(0.5)
    raise HTTPException(503, "The invoice may or may not exist; repeat the request with the same id.")
