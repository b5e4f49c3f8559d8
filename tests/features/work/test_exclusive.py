"""Exclusive work begins, goes on and ends as docs/internals/ownership.md says."""

import asyncio

import pytest
from structlog.testing import capture_logs

import rapid
from rapid import FencingToken, LeaseLost, QuorumLost, ViewGap
from rapid._member.process.clock import clock
from rapid._member.process.environment import MACHINE
from rapid._member.runtime.services.lease import current
from rapid.testing import virtual
from tests.support.waiting import until

from .fakes import CLUSTER, LOSER, WINNER, Job, Stage, change, following, token, view


@pytest.fixture
async def block(monkeypatch):
    """Moves the clocks ahead within one step, as a blocked loop sees them. Name it before ``stage``."""
    jumps = []
    for owner, name in ((MACHINE, "clock"), (asyncio.get_running_loop(), "time")):
        real = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda real=real: real() + sum(jumps))
    return jumps.append


async def test_the_function_begins_when_the_version_is_settled(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    async with rapid.singleton(stage, job, name=""), following(stage) as told:
        await until(lambda: told)
        stage.renew(1, 50.0, settled=False)
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert not job.running
        stage.renew(1, 50.0)
        await until(lambda: job.running)
    assert job.tokens == [token(1)]


async def test_a_later_lease_does_not_count_for_work_that_its_version_takes_away(stage: Stage) -> None:
    stage.tell(change(1))
    leases: list[rapid.Lease] = []
    may_end = asyncio.Event()

    async def run(token: FencingToken) -> None:
        lease = current.get()
        assert lease is not None
        leases.append(lease)
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            await may_end.wait()

    async with rapid.singleton(stage, run, name=""):
        stage.renew(1, 40.0)
        await until(lambda: leases)
        stage.tell(change(2, WINNER))
        stage.renew(2, 90.0)
        for _ in range(10):
            await asyncio.sleep(0)
        assert 30 < leases[0].remaining <= 40
        assert stage.driver.released == (CLUSTER, 1), "it still works"
        may_end.set()
        await until(lambda: stage.driver.released == (CLUSTER, 2))


async def test_the_function_goes_on_until_all_members_know_its_next_owner(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    async with rapid.singleton(stage, job, name=""), following(stage) as told:
        stage.renew(1, 90.0)
        await until(lambda: job.running)
        stage.others_follow = False
        stage.tell(change(2, WINNER))
        stage.renew(2, 90.0)
        for _ in range(10):
            await asyncio.sleep(0)
        assert job.running
        assert stage.driver.released == (CLUSTER, 1)
        stage.others_follow = True
        stage.renew(2, 90.0)
        await until(lambda: not job.running)
        await until(lambda: stage.driver.released == (CLUSTER, 2))
        await until(lambda: len(told) == 2)


@virtual
async def test_the_function_ends_in_time_though_a_member_does_not_learn_of_its_next_owner(network) -> None:
    job = Job()
    stage = Stage(lease=1.0)
    stage.tell(change(1))
    async with rapid.singleton(stage, job, name=""):
        stage.renew(1, 0.3)
        await until(lambda: job.running)
        ends, stage.others_follow = stage.lease.until, False
        stage.tell(change(2, WINNER))
        await until(lambda: stage.driver.released == (CLUSTER, 2))
        assert not job.running
        assert clock() < ends


@virtual
async def test_the_function_ends_before_the_lease_and_begins_again_with_the_next(network) -> None:
    job = Job()
    stage = Stage(lease=0.4)
    stage.tell(change(1))
    async with rapid.singleton(stage, job, name="") as single:
        stage.renew(1, 0.2)
        await until(lambda: job.running)
        ends = stage.lease.until
        await until(lambda: not job.running)
        assert clock() < ends
        assert single.token is None
        stage.renew(1, 0.4)
        await until(lambda: job.running)
    assert job.tokens == [token(1), token(1)]
    assert not job.overlapped


async def test_no_step_begins_after_the_lease_though_the_loop_was_blocked(block, stage: Stage) -> None:
    stage.tell(change(1))
    steps: list[str] = []

    async def run(token: FencingToken) -> None:
        try:
            steps.append("one")
            block(25.0)
            await asyncio.sleep(0)
            steps.append("two")
        except asyncio.CancelledError:
            steps.append("cancelled")
            raise

    async with rapid.singleton(stage, run, name=""):
        stage.renew(1, 20.0)
        await until(lambda: "cancelled" in steps)
    assert steps == ["one", "cancelled"]


@pytest.mark.parametrize("waits", ["timeout", "error"])
async def test_no_step_begins_after_the_lease_though_the_wait_before_it_has_failed(
    block, stage: Stage, waits: str
) -> None:
    """After a long stop, the timer of the function may fire before its cancellation."""
    stage.tell(change(1))
    steps: list[str] = []
    failing: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def run(token: FencingToken) -> None:
        while True:
            try:
                async with asyncio.timeout(0.01 if waits == "timeout" else None):
                    steps.append("waits")
                    asyncio.get_running_loop().call_soon(block, 25.0)
                    if waits == "error":
                        asyncio.get_running_loop().call_soon(failing.set_exception, OSError("reset"))
                    await failing
            except TimeoutError, OSError:
                steps.append("works")

    async with rapid.singleton(stage, run, name=""):
        stage.renew(1, 20.0)
        await until(lambda: "lease_lapses" in stage.counts)
    assert steps == ["waits"]


async def test_a_thread_that_a_function_has_left_behind_has_no_lease(stage: Stage) -> None:
    leases: list[rapid.Lease] = []

    async def run(token: FencingToken) -> None:
        lease = current.get()
        assert lease is not None
        leases.append(lease)
        await asyncio.Event().wait()

    stage.tell(change(1))
    async with rapid.singleton(stage, run, name=""):
        stage.renew(1, 90.0)
        await until(lambda: leases)
        assert leases[0].valid
        stage.tell(change(2, WINNER))
        await until(lambda: stage.driver.released == (CLUSTER, 2))
        assert not leases[0].valid, "another member may have begun"


async def test_work_goes_on_after_a_gap_in_which_the_quorum_was_restored(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    async with rapid.singleton(stage, job, name=""):
        stage.renew(1, 90.0)
        await until(lambda: job.running)
        stage.tell(QuorumLost(1))
        await until(lambda: not job.running)
        stage.tell(ViewGap(view(9), 7))
        stage.renew(9, 95.0)
        await until(lambda: job.running)


async def test_a_lease_that_was_renewed_while_the_loop_was_blocked_counts(block, stage: Stage) -> None:
    stage.tell(change(1))
    steps: list[str] = []

    async def run(token: FencingToken) -> None:
        stage.renew(1, 90.0)  # by the library's thread, meanwhile
        block(25.0)
        await asyncio.sleep(0)
        steps.append("two")

    async with rapid.singleton(stage, run, name=""):
        stage.renew(1, 20.0)
        await until(lambda: steps)


@virtual
async def test_work_that_does_not_end_in_time_is_logged_and_counted(network) -> None:
    job = Job()
    stage = Stage(lease=1.0)
    stage.tell(change(1))
    job.may_end.clear()
    with capture_logs() as logs:
        async with rapid.singleton(stage, job, name="reports"):
            stage.renew(1, 0.4)
            await until(lambda: job.running)
            await until(lambda: "exclusive_overruns" in stage.counts)
            job.may_end.set()
    assert stage.counts == ["lease_lapses", "exclusive_overruns"]
    assert any("after the lease" in entry["event"] and entry["item"] == "reports" for entry in logs)


@pytest.mark.parametrize("end", [ViewGap(view(4), 2), QuorumLost(1), rapid.Evicted(CLUSTER, 2)])
async def test_work_ends_with_a_gap_an_eviction_and_a_lost_quorum(
    stage: Stage, job: Job, end: rapid.Change
) -> None:
    stage.tell(change(1))
    async with rapid.singleton(stage, job, name=""):
        stage.renew(1, 90.0)
        await until(lambda: job.running)
        stage.tell(end)
        await until(lambda: not job.running)


async def test_the_lease_is_used_only_within_the_block(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    assert not stage.driver.uses_lease
    async with rapid.singleton(stage, job, name=""):
        assert stage.driver.uses_lease
    assert not stage.driver.uses_lease


async def test_a_member_that_leaves_has_released_first(stage: Stage, job: Job) -> None:
    stage.tell(change(1, LOSER))
    async with rapid.singleton(stage, job, name=""):
        stage.renew(1, 90.0)
        await until(lambda: job.running)
        await asyncio.wrap_future(stage.feed.close_priority())
        assert not job.running
        assert not stage.driver.uses_lease


async def test_a_function_that_has_lost_its_lease_is_called_again_also_when_that_is_valid_by_then(
    stage: Stage,
) -> None:
    stage.tell(change(1))
    calls: list[FencingToken] = []

    async def run(token: FencingToken) -> None:
        calls.append(token)
        if len(calls) == 1:
            raise LeaseLost("it was checked before the renewal")
        await asyncio.Event().wait()

    with capture_logs() as logs:
        async with rapid.singleton(stage, run, name=""):
            stage.renew(1, 50.0)
            await until(lambda: calls)
            stage.renew(1, 90.0)
            await until(lambda: len(calls) == 2)
    assert [entry["event"] for entry in logs] == ["exclusive work is interrupted until its lease is renewed"]
