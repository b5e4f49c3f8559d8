"""A program may close its database as soon as the block of its placing singleton has ended."""

import asyncio
import contextvars
import sqlite3
import threading
from contextlib import closing

import pytest

import rapid
from rapid.declarative import Placement, Superseded

TABLES = """
CREATE TABLE members (member TEXT PRIMARY KEY);
CREATE TABLE shards (id INTEGER PRIMARY KEY, controllable__member TEXT REFERENCES members);
INSERT INTO shards VALUES (1, NULL);
"""
POLICY = "CREATE CONSTRAINT any_member AS SELECT * FROM shards CHECK controllable__member != ''"


@pytest.fixture
def db():
    with closing(sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)) as db:
        db.executescript(TABLES)
        yield db


@pytest.fixture
async def cluster():
    async with rapid.Cluster("127.0.0.1:0", settings=rapid.Settings.local()) as cluster:
        yield cluster


@pytest.mark.parametrize("exclusive", [False, True])
async def test_the_block_ends_after_a_running_place(db, cluster, exclusive):
    placement = Placement(db, POLICY, columns={}, deadline=30)
    began, may_go_on = threading.Event(), threading.Event()
    db.set_trace_callback(lambda _: (began.set(), may_go_on.wait(30)))

    async def place(token):
        try:
            await asyncio.to_thread(placement.place, token, cluster.view)
        finally:
            # by then a block that does not wait has ended
            asyncio.get_running_loop().call_later(0.5, may_go_on.set)

    async with rapid.singleton(cluster, place, name="", exclusive=exclusive):
        await asyncio.to_thread(began.wait, 30)
    ended_early = not may_go_on.is_set()
    await asyncio.get_running_loop().shutdown_default_executor()
    assert not ended_early
    assert db.execute("SELECT controllable__member FROM shards").fetchall() == [(str(cluster.endpoint),)]


async def test_a_thread_that_starts_after_the_block_does_not_touch_the_database(db, cluster):
    placement, started = Placement(db, POLICY, columns={}), asyncio.Queue()

    async def run(token):
        started.put_nowait((contextvars.copy_context(), token))

    async with rapid.singleton(cluster, run, name=""):
        context, token = await started.get()
    statements = []
    db.set_trace_callback(statements.append)
    with pytest.raises(Superseded, match="has ended"):
        context.run(placement.keep, token, cluster.view)
    assert statements == []
    # a task that outlives the block may serve a later leader
    context.run(placement.keep, rapid.FencingToken(token.cluster_id, token.version + 1), cluster.view)
    assert statements
