"""Agents that vote beside workers that do not."""

import signal

import pytest

from rapid._tools.agent.fleet import AgentProcess, Fleet
from tests.support.markers import SLOW

from .waiting import LOCAL, differences, form, until_all_see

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
    """Two members that vote by themselves cannot agree on that."""
    voters, [worker, victim] = await ensemble(fleet, 3, 2)
    victim.send(number)
    await until_all_see(fleet, 4, [*voters, worker])
    assert worker.views[-1]["removed"] == [str(victim)]
    assert differences(fleet) == []
