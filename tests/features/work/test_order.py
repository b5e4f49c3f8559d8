"""Subscribers learn of the end of a term only after the singleton's function has ended."""

import asyncio
import threading

import pytest
from structlog.testing import capture_logs

import rapid
from rapid import Change, Evicted, FencingToken, QuorumLost, ViewChange, ViewGap
from tests.support.waiting import until

from .fakes import CLUSTER, LOSER, ME, WINNER, Job, Stage, change, following, token, view


@pytest.mark.parametrize("end", [change(2, WINNER), QuorumLost(1), Evicted(CLUSTER, 2), ViewGap(view(3), 1)])
async def test_subscribers_learn_of_a_terms_end_after_the_function_has_ended(
    stage: Stage, job: Job, end: Change
) -> None:
    stage.tell(change(1))
    job.may_end.clear()
    async with rapid.singleton(stage, job, name="", exclusive=False), following(stage) as told:
        await until(lambda: job.running and told)
        late = stage.feed.reader()
        stage.tell(end)
        await until(lambda: len(late._waiting) == 2)
        for _ in range(20):
            await asyncio.sleep(0)
        assert end not in told
        assert job.running
        job.may_end.set()
        running: list[bool] = []
        async for item in late:
            if item == end:
                running.append(job.running and len(job.tokens) == 1)
                break
        assert running == [False]
        await until(lambda: end in told)


async def test_subscribers_on_other_threads_learn_of_a_terms_end_afterwards_too(
    stage: Stage, job: Job
) -> None:
    stage.tell(change(1))
    running: list[bool] = []
    reading = threading.Event()

    async def read() -> None:
        async for item in stage.feed.reader():
            reading.set()
            if item == change(2, WINNER):
                running.append(job.running)
                return

    async with rapid.singleton(stage, job, name="", exclusive=False):
        await until(lambda: job.running)
        thread = threading.Thread(target=lambda: asyncio.run(read()))
        thread.start()
        await asyncio.to_thread(reading.wait)
        stage.tell(change(2, WINNER))
        await asyncio.to_thread(thread.join)
    assert running == [False]


async def test_the_function_can_follow_the_changes_itself(stage: Stage) -> None:
    stage.tell(change(1))
    seen: list[Change] = []

    async def run(token: FencingToken) -> None:
        async for item in stage.feed.reader():
            seen.append(item)

    async with rapid.singleton(stage, run, name="", exclusive=False), following(stage) as told:
        await until(lambda: seen)
        stage.tell(change(2, LOSER))
        await until(lambda: change(2, LOSER) in seen)
        stage.tell(change(3, WINNER))
        await until(lambda: change(3, WINNER) in told)
    assert seen == [ViewChange(view(1), (ME,), ()), change(2, LOSER)]


async def test_a_function_that_does_not_end_delays_subscribers_by_its_grace_only(
    stage: Stage, job: Job
) -> None:
    stage.tell(change(1))
    job.may_end.clear()
    with capture_logs() as logs:
        async with (
            rapid.singleton(stage, job, name="", exclusive=False, grace=0.05),
            following(stage) as told,
        ):
            await until(lambda: job.running)
            stage.tell(change(2, WINNER))
            await until(lambda: change(2, WINNER) in told)
            assert job.running
            # in the next term it is not called before the earlier call is over
            stage.tell(change(3), change(4, WINNER), change(5))
            await until(lambda: change(5) in told)
            assert job.tokens == [token(1)]
            job.may_end.set()
            await until(lambda: len(job.tokens) == 2)
    assert job.tokens == [token(1), token(5)]
    [entry] = [log for log in logs if "does not end" in log["event"]]
    assert entry["grace"] == 0.05


async def test_the_block_ends_after_the_function(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    ended = asyncio.Event()

    async def block() -> None:
        async with rapid.singleton(stage, job, name="", exclusive=False, grace=0.01):
            await until(lambda: job.running)
        ended.set()

    job.may_end.clear()
    task = asyncio.create_task(block())
    await until(lambda: stage.feed._priority)
    await until(lambda: not stage.feed._priority)
    assert job.running
    assert not ended.is_set()
    job.may_end.set()
    await task
    assert not job.running
