"""Exclusive work with real APScheduler and SQLAlchemy, through a hand-off, a partition and a pause."""

import asyncio
import threading
import time
from contextlib import suppress

import pytest
import uvloop

import rapid
import rapid.testing
from tests.declarative.conftest import postgres_server  # noqa: F401 - a fixture
from tests.support.waiting import until, wait_until

from .counters import forever
from .test_cancellation import EAGER, KINDS, as_lock, as_singleton, close, play

sqlalchemy = pytest.importorskip("sqlalchemy")
pytest.importorskip("greenlet")

LOOPS = [pytest.param(asyncio.run, id="asyncio"), pytest.param(uvloop.run, id="uvloop")]


# SQLAlchemy's bridge between coroutines and greenlets, in virtual time


def wait(awaitable):
    return sqlalchemy.util.await_only(awaitable)


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("eager", EAGER)
@pytest.mark.parametrize("cancel_tasks", [False, True])
@pytest.mark.parametrize("fault", ["suspend", "partition"])
@pytest.mark.parametrize("kind", KINDS)
def test_a_clean_up_in_a_greenlet_completes_and_so_does_the_jobs_own(kind, fault, cancel_tasks, eager):
    closed = []

    def query():
        try:
            wait(forever())
        finally:
            with suppress(TimeoutError):
                wait(asyncio.wait_for(forever(), 0.01))
            wait(asyncio.shield(close(closed)))

    async def body(work):
        closed.clear()
        try:
            await sqlalchemy.util.greenlet_spawn(query)
        finally:
            await close(closed)

    _, stats, _ = play(kind, body, fault, eager=eager, cancel_tasks=cancel_tasks)
    assert closed == [True, True]
    assert not stats.get("exclusive_stray_tasks")


@pytest.mark.first_case
@pytest.mark.parametrize("keeps_the_error", [False, True])
@pytest.mark.parametrize("kind", [as_singleton, as_lock])
def test_a_greenlet_that_swallows_its_cancellation_is_cancelled_again(kind, keeps_the_error):
    def query(work):
        try:
            wait(forever())
        except asyncio.CancelledError as error:
            last = error if keeps_the_error else None  # noqa: F841 - as a retry loop keeps it
        while True:
            wait(asyncio.sleep(0.05))
            work()

    scene, stats, _ = play(kind, lambda work: sqlalchemy.util.greenlet_spawn(query, work))
    assert len(scene.late) == keeps_the_error
    assert stats["exclusive_overruns"] == 1


# in real time


async def end_the_work(network, member, block, lease, fault):
    if fault == "hand-off":
        block.cancel()
        await asyncio.wait([block])
        return
    network.partition(member)
    while fault == "pause" and lease.valid:
        time.sleep(0.01)  # noqa: ASYNC251 - to its tasks, a blocked loop is a suspension
    await until(lambda: not lease.valid)


async def disturb(kind, body, has_begun, fault, check, **options):
    """Run ``body`` until it has begun, end its work, and then await ``check(member)``."""
    leases = []

    async def run():
        leases.append(member.lease)
        await (body() if len(leases) == 1 else forever())

    async with asyncio.timeout(100), rapid.testing.Network() as network:
        member, *_ = await network.start(3)
        block = asyncio.create_task(kind(member, run, **options))
        try:
            await until(has_begun)
            await end_the_work(network, member, block, leases[0], fault)
            await check(member)
        finally:
            network.heal()
            block.cancel()
            await asyncio.wait([block])


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("run", LOOPS)
@pytest.mark.parametrize("kind", [as_singleton, as_lock])
@pytest.mark.parametrize("fault", ["hand-off", "partition", "pause"])
def test_a_jobs_finally_completes_after_an_interrupted_query(fault, kind, run, tmp_path):
    pytest.importorskip("aiosqlite")
    from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/shop.sqlite")
    began, ended, tasks, closed = threading.Event(), asyncio.Event(), [], []

    def run_until_interrupted():
        began.set()
        wait_until(tasks[0].cancelling)

    @sqlalchemy.event.listens_for(engine.sync_engine, "connect")
    def add_function(connection, _):
        connection.create_function("slow", 0, run_until_interrupted)

    async def body():
        tasks.append(asyncio.current_task())
        try:
            async with async_sessionmaker(engine).begin() as session:
                await session.execute(sqlalchemy.text("SELECT slow()"))
        finally:
            try:
                await asyncio.sleep(0)
                closed.append(engine.pool.checkedout())
            finally:
                ended.set()

    async def check(member):
        await ended.wait()
        await engine.dispose()

    run(disturb(kind, body, began.is_set, fault, check))
    assert closed == [0]


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("run", LOOPS)
@pytest.mark.parametrize("cancel_tasks", [False, True])
@pytest.mark.parametrize(
    ("kind", "fault"),
    [(as_singleton, "hand-off"), (as_singleton, "partition"), (as_singleton, "pause"), (as_lock, "pause")],
)
def test_the_jobs_of_a_scheduler_that_nobody_stops_are_cancelled_or_counted(kind, fault, cancel_tasks, run):
    events = pytest.importorskip("apscheduler.events")
    from apscheduler.schedulers.asyncio import AsyncIOScheduler

    scheduler, submitted, runs = AsyncIOScheduler(timezone="UTC"), [], []

    async def job():
        runs.append(True)

    async def body():
        scheduler.add_job(job, "interval", seconds=0.03, misfire_grace_time=None)
        scheduler.add_listener(submitted.append, events.EVENT_JOB_SUBMITTED)
        scheduler.start()
        await forever()

    async def check(member):
        count, before, strays = len(submitted), len(runs), member.stats["exclusive_stray_tasks"]
        await until(lambda: len(submitted) > count + 5)
        scheduler.shutdown()
        cancels = cancel_tasks or kind is as_lock  # a lost lock always does
        assert (len(runs) == before) is cancels
        assert cancels or member.stats["exclusive_stray_tasks"] >= strays + 5

    run(disturb(kind, body, lambda: runs, fault, check, cancel_tasks=cancel_tasks))


@pytest.mark.postgres
@pytest.mark.parametrize(("run", "cancel_tasks"), [(asyncio.run, False), (uvloop.run, True)])
@pytest.mark.parametrize("fault", ["hand-off", "pause"])
@pytest.mark.parametrize("driver", ["asyncpg", "psycopg"])
def test_a_jobs_finally_completes_after_an_interrupted_query_of_postgresql(
    driver, fault, run, cancel_tasks, request
):
    from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

    folder = request.getfixturevalue("postgres_server")
    engine = create_async_engine(f"postgresql+{driver}://rapid@/postgres?host={folder}")
    began, ended, closed = [], asyncio.Event(), []

    async def body():
        try:
            async with async_sessionmaker(engine).begin() as session:
                began.append(await session.scalar(sqlalchemy.text("SELECT 1")))
                await session.execute(sqlalchemy.text("SELECT pg_sleep(1000)"))
        finally:
            try:
                await asyncio.sleep(0)
                closed.append(engine.pool.checkedout())
            finally:
                ended.set()

    async def check(member):
        await ended.wait()
        async with engine.connect() as connection:
            assert await connection.scalar(sqlalchemy.text("SELECT 1")) == 1
        await engine.dispose()
        assert not member.stats["exclusive_stray_tasks"]

    run(disturb(as_singleton, body, lambda: began, fault, check, cancel_tasks=cancel_tasks))
    assert closed == [0]
