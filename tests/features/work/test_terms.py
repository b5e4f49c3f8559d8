"""When the singleton's function begins and ends, and with which token."""

from dataclasses import replace

import pytest

import rapid
from rapid import (
    Change,
    Endpoint,
    Evicted,
    Member,
    NodeId,
    OtherClusterFound,
    QuorumLost,
    QuorumRestored,
    View,
    ViewChange,
    ViewGap,
)
from tests.support.waiting import until

from .fakes import CLUSTER, LOSER, ME, OTHER, WINNER, Job, Stage, change, following, token, view


async def test_the_function_is_called_with_the_token_of_the_leaders_view(stage: Stage, job: Job) -> None:
    stage.tell(change(7, LOSER))
    async with rapid.singleton(stage, job, name="", exclusive=False) as single:
        await until(lambda: job.running)
        assert job.tokens == [token(7)]
        assert single.token == token(7)
    assert not job.running
    assert single.token is None


async def test_the_function_does_not_run_on_a_member_that_is_not_the_leader(stage: Stage, job: Job) -> None:
    stage.tell(change(1, WINNER))
    async with rapid.singleton(stage, job, name="", exclusive=False), following(stage) as told:
        stage.tell(change(2, WINNER, LOSER))
        await until(lambda: change(2, WINNER, LOSER) in told)
        assert job.tokens == []


async def test_one_call_goes_on_as_long_as_this_member_leads(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    async with rapid.singleton(stage, job, name="", exclusive=False) as single, following(stage) as told:
        stage.tell(change(2, LOSER), change(3))
        await until(lambda: change(3) in told and job.running)
        assert job.tokens == [token(1)]
        assert single.token == token(1)


async def test_a_new_term_calls_the_function_with_a_new_token(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    async with rapid.singleton(stage, job, name="", exclusive=False):
        await until(lambda: job.running)
        stage.tell(change(2, WINNER))
        await until(lambda: not job.running)
        stage.tell(change(3))
        await until(lambda: job.running)
    assert job.tokens == [token(1), token(3)]


async def test_a_leader_that_is_no_longer_eligible_is_replaced(stage: Stage, job: Job) -> None:
    draining = replace(ME, metadata={"draining": "yes"})
    updated = View(CLUSTER, 2, "e" * 32, (draining, LOSER))
    stage.tell(change(1, LOSER))
    async with rapid.singleton(
        stage, job, name="", exclusive=False, where=lambda member: "draining" not in member.metadata
    ):
        await until(lambda: job.running)
        stage.tell(ViewChange(updated, (), (), (draining,)))
        await until(lambda: not job.running)
    assert job.tokens == [token(1)]


async def test_a_gap_in_the_views_starts_a_new_term(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    async with rapid.singleton(stage, job, name="", exclusive=False):
        await until(lambda: job.running)
        stage.tell(ViewGap(view(4), 2))
        await until(lambda: len(job.tokens) == 2)
        stage.tell(ViewGap(view(5, cluster_id=OTHER), 0))
        await until(lambda: len(job.tokens) == 3)
    assert job.tokens == [token(1), token(4), token(5, OTHER)]


async def test_the_function_stops_while_the_quorum_is_lost(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    async with rapid.singleton(stage, job, name="", exclusive=False):
        await until(lambda: job.running)
        stage.tell(QuorumLost(1))
        await until(lambda: not job.running)
        stage.tell(change(2, LOSER), QuorumRestored(2))
        await until(lambda: job.running)
        stage.tell(QuorumLost(2))
        await until(lambda: not job.running)
        stage.tell(QuorumRestored(2))
        await until(lambda: job.running)
    assert job.tokens == [token(1), token(2), token(2)]


async def test_the_function_does_not_begin_without_a_quorum(stage: Stage, job: Job) -> None:
    stage.tell(change(1), QuorumLost(1))
    async with rapid.singleton(stage, job, name="", exclusive=False), following(stage) as told:
        await until(lambda: QuorumLost(1) in told)
        assert not job.running
        stage.tell(change(2), QuorumRestored(2))
        await until(lambda: job.running)
    assert job.tokens[-1] == token(2)


async def test_the_function_can_be_allowed_to_run_without_a_quorum(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    async with (
        rapid.singleton(stage, job, name="", exclusive=False, stop_on_quorum_lost=False),
        following(stage) as told,
    ):
        await until(lambda: job.running)
        stage.tell(QuorumLost(1))
        await until(lambda: QuorumLost(1) in told)
        assert job.running
        assert len(job.tokens) == 1


@pytest.mark.parametrize(
    "end",
    [
        Evicted(CLUSTER, 2, rejoining=True),
        Evicted(CLUSTER, 2),
        OtherClusterFound(Endpoint("b", 1), OTHER, 9, merging=True),
    ],
)
async def test_the_function_stops_when_the_member_is_evicted(stage: Stage, job: Job, end: Change) -> None:
    stage.tell(change(1))
    async with rapid.singleton(stage, job, name="", exclusive=False):
        await until(lambda: job.running)
        stage.driver.node_id = NodeId(b"b" * 16)  # it comes back as a new one
        stage.tell(end)
        await until(lambda: not job.running)
        stage.tell(ViewGap(View(OTHER, 9, "e" * 32, (Member(ME.endpoint, stage.driver.node_id),)), 0))
        await until(lambda: job.running)
    assert job.tokens == [token(1), token(9, OTHER)]


async def test_finding_another_cluster_does_not_end_a_term(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    other = OtherClusterFound(Endpoint("b", 1), OTHER, 9, merging=False)
    async with rapid.singleton(stage, job, name="", exclusive=False), following(stage) as told:
        stage.tell(other)
        await until(lambda: other in told)
        assert job.running


async def test_the_function_ends_with_the_member_and_the_block_goes_on(stage: Stage, job: Job) -> None:
    stage.tell(change(1))
    async with rapid.singleton(stage, job, name="", exclusive=False):
        await until(lambda: job.running)
        stage.feed.close(None)
        await until(lambda: not job.running)


async def test_a_function_that_has_returned_is_not_called_again_in_the_same_term(
    stage: Stage, job: Job
) -> None:
    stage.tell(change(1))
    job.returns.set()
    async with rapid.singleton(stage, job, name="", exclusive=False) as single, following(stage) as told:
        stage.tell(change(2, LOSER))
        await until(lambda: change(2, LOSER) in told)
        assert job.tokens == [token(1)]
        assert single.token is None
        stage.tell(change(3, WINNER), change(4))
        await until(lambda: len(job.tokens) == 2)
    assert job.tokens == [token(1), token(4)]


async def test_roles_and_names_choose_the_leader(job: Job) -> None:
    stage = Stage()
    mine = Member(ME.endpoint, ME.node_id, {"role": "db"})
    stage.tell(ViewChange(View(CLUSTER, 1, "", (mine, WINNER)), (), ()))
    async with rapid.singleton(stage, job, name="", exclusive=False, role="db"):
        await until(lambda: job.running)
    async with rapid.singleton(stage, job, name="", exclusive=False, where=lambda m: m == mine):
        await until(lambda: len(job.tokens) == 2)
    name = next(n for n in map(str, range(99)) if View(CLUSTER, 1, "", (ME, WINNER)).leader(name=n) == ME)
    async with rapid.singleton(stage, job, exclusive=False, name=name):
        await until(lambda: len(job.tokens) == 3)
    stage.feed.close(None)
