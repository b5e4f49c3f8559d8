"""Agents that vote beside workers that do not."""

import signal

import pytest

from rapid._tools.agent.fleet import AgentProcess, Fleet
from tests.support.markers import SLOW

from .waiting import LOCAL, differences, form, until, until_all_see

WORKER = (*LOCAL, "--no-vote")


async def ensemble(fleet: Fleet, voters: int, workers: int) -> tuple[list[AgentProcess], list[AgentProcess]]:
    """These voters, and these workers that joined through one of them."""
    deciding = await form(fleet, voters)
    seeds = [option for voter in deciding for option in ("--seed", str(voter))]
    others = [await fleet.start(*WORKER, *seeds) for _ in range(workers)]
    await until_all_see(fleet, voters + workers, [*deciding, *others])
    return deciding, others


@pytest.mark.parametrize("number", [signal.SIGKILL, pytest.param(signal.SIGSTOP, marks=SLOW)])
async def test_either_of_two_workers_survives_the_other(fleet: Fleet, number: signal.Signals) -> None:
    """Two members that vote by themselves cannot agree on that; see ``test_agents.py``."""
    voters, [worker, victim] = await ensemble(fleet, 3, 2)
    victim.send(number)
    await until_all_see(fleet, 4, [*voters, worker])
    assert worker.views[-1]["removed"] == [str(victim)]
    assert differences(fleet) == []


@pytest.mark.slow
async def test_all_workers_can_be_killed_at_once(fleet: Fleet) -> None:
    voters, workers = await ensemble(fleet, 3, 8)
    for worker in workers:
        worker.kill()
    await until_all_see(fleet, 3, voters)
    assert not any(voter.events("quorum lost") for voter in voters)


@pytest.mark.slow
async def test_workers_learn_that_the_voters_have_lost_their_quorum(fleet: Fleet) -> None:
    voters, workers = await ensemble(fleet, 3, 3)
    for voter in voters[1:]:
        voter.kill()
    await until(fleet, lambda: all(worker.events("quorum lost") for worker in workers))
    assert all(worker.size == 6 for worker in workers)


@pytest.mark.slow
async def test_workers_go_on_with_a_voter_that_replaces_a_killed_one(fleet: Fleet) -> None:
    voters, workers = await ensemble(fleet, 3, 2)
    voters[0].kill()
    await until_all_see(fleet, 4, [*voters[1:], *workers])
    new = await fleet.start(*LOCAL, "--seed", str(workers[0]))  # a worker is a seed as well
    await until_all_see(fleet, 5, [*voters[1:], *workers, new])
    voters[1].kill()
    await until_all_see(fleet, 4, [voters[2], *workers, new])
    assert differences(fleet) == []
