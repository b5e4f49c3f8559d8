"""Singletons of real members."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Any
from unittest.mock import AsyncMock

import pytest

import rapid
from rapid import Cluster, Endpoint, FencingToken, MemberState, Settings
from rapid.testing import virtual
from tests.support.waiting import until


class Ledger:
    """What ran where, as it happened; a resource that checks tokens."""

    def __init__(self) -> None:
        self.running: set[Endpoint] = set()
        self.most = 0
        self.tokens: list[FencingToken] = []

    def job(self, cluster: Cluster) -> Any:
        async def run(token: FencingToken) -> None:
            self.tokens.append(token)
            self.running.add(cluster.endpoint)
            self.most = max(self.most, len(self.running))
            try:
                await asyncio.Event().wait()
            finally:
                self.running.discard(cluster.endpoint)

        return run


def led_by(clusters: list[Cluster]) -> Cluster:
    leader = clusters[0].view.leader()
    assert leader is not None
    return next(cluster for cluster in clusters if cluster.endpoint == leader.endpoint)


@asynccontextmanager
async def members(
    network: Any, count: int, ledger: Ledger | None = None, **settings: float
) -> AsyncIterator[list[Cluster]]:
    """Members that agree, each with its singleton."""
    async with AsyncExitStack() as stack:
        clusters: list[Cluster] = []
        for _ in range(count):
            cluster = Cluster(
                network.address(),
                seeds=[clusters[0].endpoint] if clusters else [],
                settings=Settings.local(**settings),
                bootstrap_expect=1,
            )
            clusters.append(await stack.enter_async_context(cluster))
            if ledger is not None:
                await stack.enter_async_context(
                    rapid.singleton(cluster, ledger.job(cluster), name="", exclusive=False)
                )
        for cluster in clusters:
            await cluster.wait_for(count, predicate=lambda view: not ledger or len(view.offers) == count)
        yield clusters


@virtual
async def test_one_of_three_members_runs_the_singleton_and_another_takes_over(network: Any) -> None:
    ledger = Ledger()
    async with members(network, 3, ledger) as clusters:
        leader = led_by(clusters)
        await until(lambda: ledger.running == {leader.endpoint})
        before = ledger.tokens[-1]
        await leader.close()
        rest = [cluster for cluster in clusters if cluster is not leader]
        await rest[0].wait_for(predicate=lambda view: leader.endpoint not in view, timeout=15)
        await until(lambda: ledger.running == {led_by(rest).endpoint})
        assert ledger.tokens[-1] > before
        await leader.leave()


class ExclusiveJob:
    """Three members with a block for one job that one of them does."""

    def __init__(self, clusters: list[Cluster]) -> None:
        self.clusters = clusters
        self.began: list[tuple[Cluster, rapid.View]] = []
        """Where it began, and the view there."""
        self.blocks = {cluster: self.block(cluster) for cluster in clusters}

    def block(self, cluster: Cluster) -> rapid.singleton:
        return rapid.singleton(cluster, partial(self.run, cluster), name="")

    async def run(self, cluster: Cluster, token: FencingToken) -> None:
        self.began.append((cluster, cluster.view))
        await asyncio.Event().wait()

    async def owner(self) -> Cluster:
        """Where it began last, once it has."""
        await until(lambda: self.began)
        return self.began.pop()[0]

    def metadata(self, of: Cluster) -> object:
        """The metadata of a member, as another one knows it; None when it is gone."""
        other = next(cluster for cluster in self.clusters if cluster is not of)
        member = other.view.member(of.endpoint)
        return None if member is None else member.metadata


@asynccontextmanager
async def exclusive_job(network: Any) -> AsyncIterator[ExclusiveJob]:
    async with members(network, 3) as clusters:
        job = ExclusiveJob(clusters)
        for block in job.blocks.values():
            await block.__aenter__()
        yield job
        for block in job.blocks.values():
            await block.__aexit__(None, None, None)


@virtual
async def test_another_member_takes_exclusive_work_over_before_its_owner_has_left(network: Any) -> None:
    """Otherwise nobody would do it while the members agree on the departure."""
    async with exclusive_job(network) as job:
        owner = await job.owner()
        await owner.leave()
        await until(lambda: job.began)
        [(_, view)] = job.began
        assert owner.endpoint in view, "it was still there"


@virtual
async def test_a_member_whose_exclusive_block_ends_gives_the_work_to_another_and_can_begin_again(
    network: Any,
) -> None:
    async with exclusive_job(network) as job:
        owner = await job.owner()
        await job.blocks[owner].__aexit__(None, None, None)
        assert await job.owner() is not owner
        assert job.metadata(owner) == {"rapid.exclusive": "off"}
        job.blocks[owner] = job.block(owner)
        await job.blocks[owner].__aenter__()
        assert await job.owner() is owner, "it is the leader again"
        assert job.metadata(owner) == {}


@virtual
async def test_a_member_that_does_no_exclusive_work_any_more_gets_none_later(network: Any) -> None:
    """It was alone when its block ended, so there was nobody to hand the work over to."""
    async with Cluster(network.address(), settings=Settings.local(), bootstrap_expect=1) as alone:
        async with rapid.shards(alone, ["a"], AsyncMock(), name=""):
            pass
        taken: set[str] = set()

        async def take(shard: str, token: FencingToken) -> None:
            taken.add(shard)
            await asyncio.Event().wait()

        names = [f"shard-{number}" for number in range(8)]
        async with (
            Cluster(network.address(), seeds=[alone.endpoint], settings=Settings.local()) as worker,
            rapid.shards(worker, names, take, name=""),
        ):
            await until(lambda: taken == set(names))


@virtual
async def test_an_update_of_the_application_is_kept_while_a_block_ends_and_begins(network: Any) -> None:
    async with exclusive_job(network) as job:
        owner = await job.owner()
        ends = job.blocks[owner].__aexit__(None, None, None)
        await asyncio.gather(owner.update(metadata={"role": "worker"}), ends)
        assert job.metadata(owner) == {"role": "worker", "rapid.exclusive": "off"}
        job.blocks[owner] = job.block(owner)
        begins = job.blocks[owner].__aenter__()
        await asyncio.gather(owner.update(metadata={"role": "reader"}), begins)
        await until(lambda: job.metadata(owner) == {"role": "reader"})


@virtual
async def test_a_member_is_leaving_while_it_hands_over_its_work(network: Any) -> None:
    async with exclusive_job(network) as job:
        owner = await job.owner()
        leaving = asyncio.create_task(owner.leave())
        await until(lambda: job.metadata(owner) == {"rapid.exclusive": "off"})
        assert owner.status.state in (MemberState.LEAVING, MemberState.CLOSED)
        await leaving


@virtual
async def test_a_member_goes_on_with_its_work_when_another_of_its_exclusive_blocks_ends(network: Any) -> None:
    async with exclusive_job(network) as job:
        owner = await job.owner()
        async with rapid.singleton(owner, AsyncMock(), name="another"):
            pass
        view = await owner.update(metadata={"role": "worker"})
        member = view.member(owner.endpoint)
        assert member is not None
        assert member.metadata == {"role": "worker"}
        assert not job.began


@virtual
async def test_a_member_whose_exclusive_work_fails_does_not_wait_for_others(network: Any) -> None:
    async def fail(token: FencingToken) -> None:
        raise ValueError("the work is not possible")

    async with members(network, 3) as clusters:
        leader = led_by(clusters)
        with pytest.raises(ValueError, match="not possible"):
            async with rapid.singleton(leader, fail, name="", retry=None):
                await asyncio.Event().wait()
        assert all(member.metadata == {} for member in clusters[0].view.members)


@virtual
async def test_one_of_two_members_stops_the_singleton_when_the_other_is_silent(network: Any) -> None:
    ledger = Ledger()
    async with members(network, 2, ledger, quorum_timeout=0.2) as clusters:
        leader = led_by(clusters)
        await until(lambda: ledger.running == {leader.endpoint})
        other = next(cluster for cluster in clusters if cluster is not leader)
        await other.close()
        await until(lambda: not ledger.running)
        assert leader.view.size == 2
        await leader.close()
