"""A shard is drained before another member gets it, as long as the lease allows."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

import pytest
from structlog.testing import capture_logs

import rapid
from rapid import FencingToken, HashRing, QuorumLost, View
from rapid._member.runtime.services.lease import current
from tests.support.waiting import until

from .fakes import CLUSTER, ME, WINNER, Stage, change

Drain = Callable[[str, FencingToken], Awaitable[object]]


class Shard:
    """One shard, which the first member of a view's ring owns; and what has happened to it."""

    def __init__(self) -> None:
        self.steps: list[str] = []

    async def run(self, shard: str, token: FencingToken) -> None:
        self.steps.append("run")
        try:
            await asyncio.Event().wait()
        finally:
            self.steps.append("ended")


def owner(view: View) -> HashRing:
    """Only one member owns anything: WINNER, where it is there."""
    return HashRing([WINNER if WINNER.endpoint in view else ME])


@asynccontextmanager
async def working(stage: Any, shard: Shard, drain: Drain) -> AsyncIterator[None]:
    stage.tell(change(1))
    async with rapid.shards(stage, ["x"], shard.run, name="", ring=owner, drain=drain):
        stage.renew(1, 0.8 * stage.settings.lease)
        await until(lambda: shard.steps)
        yield


async def test_the_function_goes_on_until_the_drain_is_done(stage: Stage) -> None:
    shard, may_end = Shard(), asyncio.Event()

    async def drain(name: str, token: FencingToken) -> None:
        shard.steps.append(f"drain {name} {token.version}")
        await may_end.wait()
        shard.steps.append("drained")

    async with working(stage, shard, drain):
        stage.tell(change(2, WINNER))
        await until(lambda: len(shard.steps) == 2)
        assert stage.driver.released == (CLUSTER, 1)
        may_end.set()
        await until(lambda: stage.driver.released == (CLUSTER, 2))
        assert shard.steps == ["run", "drain x 1", "drained", "ended"]


async def test_a_drain_that_has_begun_goes_on_when_its_block_ends(stage: Stage) -> None:
    shard, may_end = Shard(), asyncio.Event()

    async def drain(name: str, token: FencingToken) -> None:
        shard.steps.append("drain")
        await may_end.wait()
        shard.steps.append("drained")

    async with working(stage, shard, drain):
        stage.tell(change(2, WINNER))
        await until(lambda: "drain" in shard.steps)
        asyncio.get_running_loop().call_later(0.05, may_end.set)
    assert shard.steps == ["run", "drain", "drained", "ended"]


async def test_a_drain_has_the_lease_of_its_shard(stage: Stage) -> None:
    left: list[float] = []

    async def drain(name: str, token: FencingToken) -> None:
        lease = current.get()
        assert lease is not None
        left.append(lease.remaining)

    async with working(stage, Shard(), drain):
        stage.tell(change(2, WINNER))
        stage.renew(2, 500.0)
        await until(lambda: left)
    assert 0 < left[0] <= 80, "a lease on a later version does not count"


async def test_a_drain_that_does_not_end_holds_up_the_release_and_is_counted() -> None:
    stage, shard, may_end = Stage(lease=0.5), Shard(), asyncio.Event()

    async def drain(name: str, token: FencingToken) -> None:
        while not may_end.is_set():
            try:
                await may_end.wait()
            except asyncio.CancelledError, rapid.LeaseLost:
                shard.steps.append("cancelled")

    async with working(stage, shard, drain):
        stage.tell(change(2, WINNER))
        await until(lambda: "exclusive_overruns" in stage.counts)
        assert "cancelled" in shard.steps
        assert "ended" in shard.steps
        assert stage.driver.released == (CLUSTER, 1)
        may_end.set()
        await until(lambda: stage.driver.released == (CLUSTER, 2))
    assert stage.counts == ["drains_cut", "exclusive_overruns"]


@pytest.mark.parametrize("cancelled", [False, True])
async def test_shards_are_drained_at_the_end_of_the_block(stage: Stage, cancelled: bool) -> None:
    shard = Shard()

    async def drain(name: str, token: FencingToken) -> None:
        await asyncio.sleep(0)
        shard.steps.append("drained")

    async def block() -> None:
        async with working(stage, shard, drain):
            if cancelled:
                await asyncio.Event().wait()

    task = asyncio.create_task(block())
    if cancelled:
        await until(lambda: shard.steps)
        task.cancel()
    await asyncio.wait([task])
    assert task.cancelled() == cancelled
    assert shard.steps == ["run", "drained", "ended"]
    assert not stage.driver.uses_lease


async def test_nothing_is_drained_when_the_quorum_is_lost(stage: Stage) -> None:
    shard = Shard()

    async def drain(name: str, token: FencingToken) -> None:
        shard.steps.append("drained")

    async with working(stage, shard, drain):
        stage.tell(QuorumLost(1))
        await until(lambda: "ended" in shard.steps)
    assert shard.steps == ["run", "ended"]


async def test_a_drain_that_raises_is_logged_and_the_shard_is_handed_over(stage: Stage) -> None:
    async def drain(name: str, token: FencingToken) -> None:
        raise KeyError("mine")

    with capture_logs() as logs:
        async with working(stage, Shard(), drain):
            stage.tell(change(2, WINNER))
            await until(lambda: stage.driver.released == (CLUSTER, 2))
    assert [entry["event"] for entry in logs] == ["a drain has failed"]


async def test_a_shard_that_ends_late_does_not_release_another_one_that_is_being_drained() -> None:
    stage, x_may_end, y_may_end = Stage(lease=0.5), asyncio.Event(), asyncio.Event()
    running, draining = set[str](), set[str]()

    async def place(view: View) -> dict[str, rapid.Endpoint]:
        """``x`` goes with version 2, and ``y`` with version 3."""
        last = {"x": 1, "y": 2}
        return {shard: (ME if view.version <= kept else WINNER).endpoint for shard, kept in last.items()}

    async def run(shard: str, token: FencingToken) -> None:
        running.add(shard)
        try:
            await asyncio.Event().wait()
        finally:
            while shard == "x" and not x_may_end.is_set():
                with suppress(asyncio.CancelledError):
                    await x_may_end.wait()
            running.remove(shard)

    async def drain(shard: str, token: FencingToken) -> None:
        draining.add(shard)
        if shard == "y":
            await y_may_end.wait()

    stage.tell(change(1, WINNER))
    async with rapid.shards(stage_of(stage), place, run, name="", drain=drain):
        stage.renew(1, 0.4)
        await until(lambda: len(running) == 2)
        stage.tell(change(2, WINNER))
        stage.renew(2, 50.0)
        await until(lambda: stage.counts)
        stage.tell(change(3, WINNER))
        await until(lambda: "y" in draining)
        x_may_end.set()
        await until(lambda: running == {"y"})
        await asyncio.sleep(0.01)
        assert stage.driver.released == (CLUSTER, 1), "it works on y"
        y_may_end.set()
        await until(lambda: stage.driver.released == (CLUSTER, 3))
        assert not running


async def test_a_block_that_fails_while_it_drains_has_a_lease_until_its_functions_have_ended() -> None:
    stage, ended = Stage(lease=2.0), list[bool]()

    async def run(shard: str, token: FencingToken) -> None:
        if shard == "x":
            await asyncio.sleep(0.05)
            raise OSError("no disk")
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.2)
            ended.append(stage.driver.uses_lease)

    async def drain(shard: str, token: FencingToken) -> None:
        await asyncio.sleep(0.05)

    async def work() -> None:
        async with rapid.shards(stage_of(stage), ["x", "y"], run, name="", drain=drain, retry=None):
            stage.renew(1, 1.8)
            await asyncio.Event().wait()

    stage.tell(change(1))
    with pytest.raises(OSError, match="no disk"):
        await work()
    assert ended == [True], "y has cleaned up, and nobody else could begin it before"
    assert not stage.driver.uses_lease


def stage_of(stage: Stage) -> Any:
    """The stage stands for a cluster."""
    return stage
