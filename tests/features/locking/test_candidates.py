"""A member without a vote is the lock server only while no voter offers locks."""

import asyncio

import pytest

import rapid
from rapid._member.runtime.services.survey import find_grantor
from rapid.protocol.lease.offers import is_idle
from rapid.testing import virtual

from .stage import Stage


async def add_jobs(network, stage, count):
    jobs = [await network.add(app=stage.app, votes=False) for _ in range(count)]
    await network.until(lambda: all(job.endpoint in jobs[0].view.offers for job in jobs))
    return jobs


@pytest.mark.first_case
@virtual(seeds=3)
async def test_no_view_elects_a_member_without_a_vote_beside_a_voter(network):
    stage = Stage(network)
    (voter,) = await stage.start(1)
    grantors = set()
    voter.subscribe(lambda change: grantors.add(find_grantor(voter.view, "")))
    jobs = await add_jobs(network, stage, 4)
    for job in jobs:
        await stage.finish(await stage.acquire(job, within=1))
    assert not any(map(is_idle, voter.view.members))
    await network.crash(*jobs, silent=True)
    await stage.acquire(voter, within=0.1)
    assert grantors == {voter.endpoint}
    stage.check()


@pytest.mark.first_case
@pytest.mark.parametrize("cause", ["exit", "crash", "sickness", "no vote"])
@virtual(seeds=2)
async def test_members_without_a_vote_stand_in_and_give_way_again(network, cause):
    stage, is_well = Stage(network), [True]
    await network.start(3)
    check = rapid.SelfCheck(lambda: is_well[0], interval=0.5)
    voter = await network.add(app=stage.app, self_check=check)
    await network.until(lambda: stage.grantor() is voter)
    holder, other = await add_jobs(network, stage, 2)
    hold = await stage.acquire(holder)
    if cause == "exit":
        stage.exits[voter].set()
    elif cause == "crash":
        await network.crash(voter)
        del stage.blocks[voter]
    elif cause == "sickness":
        is_well[0] = False
    else:
        await voter.update(votes=False)
    await network.until(lambda: len(holder.view.offering("singleton", "rapid.locks:").members) >= 2)
    await stage.finish(await stage.acquire(other, "y", within=10))
    waiter = stage.request(other)
    successor = await network.add(app=stage.app)
    await network.until(lambda: stage.grantor() is successor, 5)
    await asyncio.sleep(2)
    assert (hold.holds, waiter.holds) == (True, False)
    await stage.finish(hold)
    await stage.granted(waiter, within=1)
    stage.check()


@virtual(seeds=3)
async def test_all_can_stop_at_once(network):
    stage = Stage(network)
    voters = await stage.start(2)
    jobs = await add_jobs(network, stage, 2)
    began = network.now
    await network.stop(*voters, *jobs)
    assert network.now - began < 8
