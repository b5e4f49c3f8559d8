"""A member that asked for no vote keeps an inherited one only while no other member votes."""

import asyncio

import pytest

from rapid.testing import virtual


async def inherit(network, clients=1):
    """Return three stopped voters, and the client that has inherited their vote."""
    voters = await network.start(3)
    others = [await network.add(votes=False) for _ in range(clients)]
    await network.stop(*voters)
    await network.until(lambda: any(one.me.votes for one in others))
    return voters, next(one for one in others if one.me.votes)


@pytest.mark.parametrize("clients", [1, 4])
@virtual(seeds=3)
async def test_a_client_cannot_break_the_quorum_after_a_restart_of_all_voters(network, clients):
    voters, heir = await inherit(network, clients)
    first, second, third = await asyncio.gather(*map(network.restart, voters))
    await network.until(lambda: first.view.size == 3 + clients and len(first.view.voters) == 3)
    assert not first.view.member(heir.endpoint).votes
    await network.crash(heir, third, silent=True)
    await network.until(lambda: first.status.is_ready and second.view.size == 1 + clients)


@virtual(seeds=3)
async def test_updates_of_the_metadata_finish_and_do_not_keep_the_vote(network):
    voters, heir = await inherit(network)
    restart = asyncio.create_task(network.restart(voters[0]))
    while not restart.done():
        await heir.update(metadata={"at": str(network.now)})
    await heir.update(metadata={"at": "the end"})
    await network.until(lambda: not heir.me.votes)
    assert heir.me.metadata["at"] == "the end"


@virtual
async def test_an_heir_that_then_asks_for_the_vote_keeps_it(network):
    voters, heir = await inherit(network)
    await heir.update(votes=True)
    await network.restart(voters[0])
    await asyncio.sleep(10)
    assert len(heir.view.voters) == 2
