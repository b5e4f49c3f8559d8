"""Failures of the singleton's function and of the block around it."""

import asyncio
from typing import Any

import pytest
from structlog.testing import capture_logs

import rapid
from rapid import Cluster, FencingToken, Member
from tests.support.waiting import until

from .fakes import ANY, LOSER, WINNER, Job, Stage, change, following, token


async def test_a_function_that_fails_is_called_again_until_it_succeeds(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    job.failing = [ZeroDivisionError(), asyncio.CancelledError(), OSError("no disk")]
    with capture_logs() as logs:
        async with rapid.singleton(stage, job, name="", exclusive=False, retry=0.001):
            await until(lambda: len(job.tokens) == 4)
            assert job.running
            stage.tell(change(2, LOSER))
            job.returns.set()
            await until(lambda: not job.running)
    assert job.tokens == [token(1)] * 4
    failures = [type(log["exc_info"]) for log in logs]
    assert failures == [ZeroDivisionError, rapid.StateError, OSError]


async def test_a_retry_has_the_token_of_the_newest_view(stage: Stage) -> None:
    stage.tell(change(1))
    tokens = []
    fail = asyncio.Event()

    async def run(token: FencingToken) -> None:
        tokens.append(token)
        await fail.wait()
        if len(tokens) < 2:
            raise OSError

    async with rapid.singleton(stage, run, name="", exclusive=False, retry=0.001), following(stage) as told:
        await until(lambda: tokens)
        stage.tell(change(2, LOSER))
        await until(lambda: change(2, LOSER) in told)
        fail.set()
        await until(lambda: len(tokens) == 2)
    assert tokens == [token(1), token(2)]


async def test_no_retry_happens_once_the_term_has_ended(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    job.failing = [OSError()]
    async with rapid.singleton(stage, job, name="", exclusive=False, retry=1000.0), following(stage) as told:
        await until(lambda: job.tokens and not job.running)
        stage.tell(change(2, WINNER), change(3))
        await until(lambda: change(3) in told and job.running)
    assert job.tokens == [token(1), token(3)]


async def test_a_function_that_fails_when_cancelled_is_not_called_again(stage: Stage) -> None:
    stage.tell(change(1))
    tokens = []

    async def run(token: FencingToken) -> None:
        tokens.append(token)
        try:
            await asyncio.Event().wait()
        finally:
            raise OSError("the disk is full")

    with capture_logs() as logs:
        async with (
            rapid.singleton(stage, run, name="", exclusive=False, retry=1000.0),
            following(stage) as told,
        ):
            await until(lambda: tokens)
            stage.tell(change(2, WINNER))
            await until(lambda: change(2, WINNER) in told)
    assert tokens == [token(1)]
    assert ["end of its term" in log["event"] for log in logs] == [True]


@pytest.mark.parametrize("error", [OSError("no disk"), asyncio.CancelledError()])
async def test_a_failure_can_end_the_block(stage: Stage, job: Job, error: BaseException) -> None:
    stage.tell(change(1))
    job.failing = [error]
    cancelled = False

    async def block() -> None:
        nonlocal cancelled
        async with rapid.singleton(stage, job, name="", exclusive=False, retry=None):
            try:
                await asyncio.Event().wait()
            finally:
                cancelled = True

    with pytest.raises(rapid.StateError if isinstance(error, asyncio.CancelledError) else OSError):
        await block()
    assert cancelled
    task = asyncio.current_task()
    assert task is not None
    assert not task.cancelling()
    assert not stage.feed._priority


async def test_an_error_in_the_block_is_raised_unchanged(stage: Stage, job: Job) -> None:
    stage.tell(change(1))

    async def block() -> None:
        async with rapid.singleton(stage, job, name="", exclusive=False):
            await until(lambda: job.running)
            raise KeyError("mine")

    with pytest.raises(KeyError, match="mine"):
        await block()
    assert not job.running


async def test_cancelling_the_block_ends_the_function(stage: Stage, job: Job) -> None:
    stage.tell(change(1))

    async def block() -> None:
        async with rapid.singleton(stage, job, name="", exclusive=False):
            await asyncio.Event().wait()

    task = asyncio.create_task(block())
    await until(lambda: job.running)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert not job.running
    assert not stage.feed._priority


async def test_a_predicate_that_fails_ends_the_block(stage: Stage, job: Job) -> None:
    stage.tell(change(1))

    def where(member: Member) -> bool:
        raise KeyError(member)

    with pytest.raises(KeyError):
        async with rapid.singleton(stage, job, name="", exclusive=False, where=where):
            await asyncio.Event().wait()


async def test_a_member_that_fails_ends_the_block(stage: Stage, job: Job) -> None:
    stage.tell(change(1))

    async def block() -> None:
        async with rapid.singleton(stage, job, name="", exclusive=False):
            await until(lambda: job.running)
            stage.feed.close(ZeroDivisionError())
            await asyncio.Event().wait()

    with pytest.raises(rapid.StateError, match="the member failed"):
        await block()
    assert not job.running


@pytest.mark.parametrize(
    ("field", "options"),
    [
        ("retry", {"retry": 0.0}),
        ("retry", {"retry": 3600.0}),
        ("grace", {"grace": 0.0}),
        ("grace", {"grace": -1.0}),
    ],
)
async def test_an_invalid_time_is_rejected_by_name(
    stage: Stage, job: Job, field: str, options: dict[str, Any]
) -> None:
    with pytest.raises(rapid.SettingsError, match=f"^{field}: "):
        rapid.singleton(stage, job, name="", exclusive=False, **options)


async def test_a_singleton_can_be_entered_once_and_only_after_the_start(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    single = rapid.singleton(stage, job, name="", exclusive=False)
    async with single:
        pass
    with pytest.raises(rapid.StateError, match="once"):
        await single.__aenter__()
    with pytest.raises(rapid.StateError, match="start"):
        async with rapid.singleton(Cluster(ANY), job, name=""):
            pass
