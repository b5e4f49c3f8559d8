"""Work that fails, hangs or escapes its lease is reported, and can move."""

import asyncio
import dataclasses
import threading

import pytest
from structlog.testing import capture_logs

import rapid
from rapid._features.work.job import retry_pause
from rapid._member.process.environment import MACHINE
from rapid.testing import virtual
from tests.support.processes import run_python
from tests.support.waiting import until

from .fakes import CLUSTER, WINNER, change
from .service import forever, in_virtual_time

TYPO = """
import asyncio, rapid

async def main():
    cluster = rapid.Cluster("127.0.0.1:0", settings=rapid.Settings.local())
    async with cluster, rapid.singleton(cluster, lambda token: tpyo(), name=""):
        while not cluster.stats["work_failures"]:
            await asyncio.sleep(0.01)

asyncio.run(main())
"""


def test_an_exception_is_printed_without_any_logging_setup():
    done = run_python("-c", TYPO, timeout=50)
    assert "a singleton failed and is run again" in done.stderr
    assert "NameError: name 'tpyo'" in done.stderr


def test_the_pause_doubles_up_to_32_times(monkeypatch):
    monkeypatch.setattr(MACHINE.random, "random", lambda: 0.5)
    assert [retry_pause(1.0, failures) for failures in (1, 2, 3, 6, 7, 10**6)] == [1, 2, 4, 32, 32, 32]


async def test_a_failing_placement_waits_longer_each_time(stage, monkeypatch):
    asked = []
    monkeypatch.setattr(
        "rapid._features.work.placed_changes.retry_pause", lambda _, failures: asked.append(failures) or 0
    )

    async def place(view):
        raise OSError

    stage.tell(change(1))
    with capture_logs():
        async with rapid.shards(stage, place, forever, name=""):
            await until(lambda: len(asked) >= 3)
    assert asked[:3] == [1, 2, 3]


@in_virtual_time
async def test_a_shard_that_keeps_failing_moves_alone(lab):
    async def broken(shard, token):
        if shard == bad:
            raise OSError("no disk")
        await forever()

    a, b = await lab.network.start(2)
    ring = a.view.ring()
    own = [shard for shard in range(40) if ring.owner(shard) == a.me]
    bad = own[0]
    theirs = await lab.enter(rapid.shards(b, 40, forever, name=""))
    with capture_logs() as logs:
        mine = await lab.enter(rapid.shards(a, 40, broken, name="", retry=0.01, move_after=3))
        await lab.until(lambda: a.stats["work_moved"] and bad in theirs.running)
    assert sorted(mine.running) == own[1:]
    assert mine.owner(bad) == b.me
    failures = [log["failures"] for log in logs if log["event"] == "a shard failed and is run again"]
    assert failures[:3] == [1, 2, 3]


@pytest.mark.slow
@pytest.mark.parametrize("moves", [False, True])
async def test_a_hung_loop_makes_its_member_not_ready_and_its_work_moves_on_request(lab, moves):
    a, b = await lab.network.start(2)
    may_hang, may_go_on, may_end = threading.Event(), threading.Event(), threading.Event()
    block = rapid.shards(b, 2, forever, name="", even=True, hung_after=0.4, move_when_hung=moves)

    async def hang():
        async with block:
            await asyncio.to_thread(may_hang.wait)
            may_go_on.wait()
            await asyncio.to_thread(may_end.wait)

    thread = asyncio.create_task(asyncio.to_thread(asyncio.run, hang()))
    try:
        mine = await lab.enter(rapid.shards(a, 2, forever, name="", even=True))
        await lab.until(lambda: len(mine.running) == len(block.running) == 1 and b.status.is_ready)
        may_hang.set()
        await lab.until(lambda: not b.status.is_ready and b.stats["event_loop_hangs"])
        assert "does not respond" in b.status.reason
        assert (await a.survey_work(timeout=30))[b.endpoint][0].hung if not moves else b.work[0].hung
        await lab.until(lambda: len(mine.running) == 1 + moves)
        may_go_on.set()
        await lab.until(lambda: b.status.is_ready and len(mine.running) == len(block.running) == 1)
    finally:
        for event in (may_hang, may_go_on, may_end):
            event.set()
        await thread


async def test_a_task_that_outlives_a_planned_end_is_counted(stage):
    wake, tasks = asyncio.Event(), []

    async def run(token):
        tasks.append(asyncio.create_task(wake.wait()))
        await forever()

    stage.tell(change(1))
    with capture_logs() as logs:
        async with rapid.singleton(stage, run, name="", cancel_tasks=False):
            stage.renew(1, 90.0)
            await until(lambda: tasks)
            stage.tell(change(2, WINNER))
            await until(lambda: stage.driver.released == (CLUSTER, 2))
            wake.set()
            assert await tasks[0]
    assert stage.counts == ["exclusive_stray_tasks"]
    assert "outlives" in logs[0]["event"]


async def test_failures_of_many_shards_are_all_counted_and_logged_in_part(stage):
    async def run(shard, token):
        raise OSError("no database")

    stage.tell(change(1))
    with capture_logs() as logs:
        async with rapid.shards(stage, 100, run, name="", retry=1000):
            stage.renew(1, 90.0)
            await until(lambda: len(stage.counts) == 100)
            assert stage.lease.contexts[0].status().failing == 100
    assert [log["event"] for log in logs[:-1]] == ["a shard failed and is run again"] * 10
    assert [bool(log.get("exc_info")) for log in logs[:-1]] == [True] * 10
    assert logs[-1]["records"] == 90


@pytest.mark.parametrize("kind", ["shard", "singleton"])
@virtual
async def test_a_failure_at_the_end_of_a_term_has_one_traceback(network, kind, caplog):
    member, running = await network.add(), asyncio.Event()

    async def run(*_):
        running.set()
        try:
            await asyncio.Event().wait()
        finally:
            raise OSError("no database")

    async with (
        rapid.shards(member, 1, run, name="") if kind == "shard" else rapid.singleton(member, run, name="")
    ):
        await running.wait()
    records = [one for one in caplog.records if "at the end of its term" in one.getMessage()]
    assert [bool(one.exc_info) for one in records] == [True]


def waits_for_a_lease(logs):
    return [one for one in logs if one["event"] == "exclusive work waits for a lease"]


async def test_the_hold_of_a_new_cluster_is_not_reported_as_a_missing_lease(monkeypatch):
    monkeypatch.setattr("rapid._features.work.reporter.FAILURE_GRACE", 1)
    settings = dataclasses.replace(rapid.Settings.local(), lease=2.0)
    with capture_logs() as logs:
        async with (
            rapid.Cluster("127.0.0.1:0", settings=settings) as cluster,
            rapid.shards(cluster, 1, forever, name="", hung_after=2.0) as block,
        ):
            await until(lambda: block.running)
    assert not waits_for_a_lease(logs)


async def test_a_lease_that_stays_missing_is_reported(monkeypatch):
    monkeypatch.setattr("rapid._features.work.reporter.FAILURE_GRACE", 0)
    monkeypatch.setattr("rapid._member.runtime.services.member_lease.MemberLease.on_renewed", lambda *_: None)
    with capture_logs() as logs:
        async with (
            rapid.Cluster("127.0.0.1:0", settings=rapid.Settings.local()) as cluster,
            rapid.shards(cluster, 1, forever, name=""),
        ):
            await until(lambda: waits_for_a_lease(logs))
    assert "no majority answers" in waits_for_a_lease(logs)[0]["reason"]
