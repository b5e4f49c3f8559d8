"""Processes never work on the same item at the same time, whatever the network does."""

import asyncio
import signal
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from random import Random

import pytest

from benchmarks.exclusive.intervals import overlaps
from benchmarks.exclusive.record import JOB
from benchmarks.exclusive.workers import MEMBER, Workers
from rapid._tools.bench.network import NamespaceHost, Network, between, inbound, outbound

pytestmark = [pytest.mark.network, pytest.mark.timeout(300)]

MEMBERS = 5
SHARDS = 20
ITEMS = (JOB, *(f"shard{number}" for number in range(SHARDS)))
AGAIN = 20.0
"""Seconds within which others must work on each item: to detect the failure, and to wait for the lease."""
RETURN = 60.0
"""Seconds within which a member must be back after a fault."""
STOP = 10.0
TURNS = 5


@pytest.fixture
async def network(rights: None) -> AsyncIterator[Network]:
    """A host for each member."""
    with Network(MEMBERS) as network:
        yield network


@pytest.fixture
async def workers(network: Network, tmp_path: Path) -> AsyncIterator[Workers]:
    """All members but the last one, which share the items."""
    async with Workers(
        [f"{host.address}:7400" for host in network.hosts],
        tmp_path / "record",
        (*MEMBER, "--shards", str(SHARDS)),
        place=lambda number, command: network.hosts[number].command(*command),
    ) as workers:
        await workers.start(*range(MEMBERS - 1))
        await at_work(workers)
        yield workers


async def at_work(workers: Workers, *without: int) -> None:
    """Wait until each item has a worker, other than these."""
    await workers.until(lambda: workers.are_at_work(ITEMS, without), AGAIN, "nobody works on some item")


async def back(workers: Workers) -> None:
    """Wait until all are in one view and at work, and compare what they have done."""
    await workers.until(lambda: workers.is_whole, RETURN, "not all are back")
    await at_work(workers)
    assert overlaps(workers.reader.entries) == {}


async def leader(workers: Workers) -> int:
    """The number of the worker that has the job, once all items have one."""
    await at_work(workers)
    number = workers.working_on(JOB)
    assert number is not None, "it is at work"
    return number


Cut = Callable[[list[NamespaceHost], list[NamespaceHost]], tuple[str, ...]]
CUTS: dict[str, Cut] = {
    "both": between,
    "inbound": lambda struck, _: (inbound(*struck),),
    "outbound": lambda struck, _: (outbound(*struck),),
}


@pytest.mark.parametrize("cut", CUTS.values(), ids=CUTS)
async def test_a_member_that_is_cut_off_ends_its_work_before_others_begin(
    network: Network, workers: Workers, cut: Cut
) -> None:
    await workers.start(MEMBERS - 1)
    struck = await leader(workers)
    others = [host for number, host in enumerate(network.hosts) if number != struck]
    network.drop(*cut([network.hosts[struck]], others))
    await at_work(workers, struck)
    network.heal()
    await back(workers)


async def test_a_minority_ends_its_work_before_the_others_begin(network: Network, workers: Workers) -> None:
    await workers.start(MEMBERS - 1)
    first = await leader(workers)
    struck = [first, (first + 1) % MEMBERS]
    minority = [network.hosts[number] for number in struck]
    network.drop(*between(minority, [host for host in network.hosts if host not in minority]))
    await at_work(workers, *struck)
    network.heal()
    await back(workers)


async def test_a_member_that_was_stopped_does_not_go_on_with_what_others_have(workers: Workers) -> None:
    struck = await leader(workers)
    workers.agents[struck].send(signal.SIGSTOP)
    await asyncio.sleep(STOP)
    await at_work(workers, struck)
    workers.agents[struck].send(signal.SIGCONT)
    await back(workers)


async def test_others_continue_the_work_of_a_killed_member(workers: Workers) -> None:
    await workers.end(await leader(workers), signal.SIGKILL)
    await at_work(workers)
    await back(workers)


async def test_work_moves_with_each_join_leave_and_restart(workers: Workers) -> None:
    await workers.start(MEMBERS - 1)
    for number in range(MEMBERS):
        await workers.end(number)
        await at_work(workers)
        await workers.start(number)
    await back(workers)


@pytest.mark.parametrize("seed", range(2))
async def test_faults_that_strike_while_members_leave_and_join_never_make_two_work_on_an_item(
    network: Network, workers: Workers, seed: int
) -> None:
    await workers.start(MEMBERS - 1)
    rng = Random(seed)
    for _ in range(TURNS):
        struck, leaver = rng.sample(range(MEMBERS), 2)
        change = asyncio.create_task(restart(workers, leaver))
        await asyncio.sleep(rng.uniform(0.0, 2.0))
        host = network.hosts[struck]
        rules = rng.choice(([], [inbound(host)], [outbound(host)], [inbound(host), outbound(host)]))
        if rules:
            network.drop(*rules)
        else:
            workers.agents[struck].send(signal.SIGSTOP)
        await asyncio.sleep(rng.uniform(0.5, 10.0))
        network.heal()
        workers.agents[struck].send(signal.SIGCONT)
        await change
        await back(workers)


async def restart(workers: Workers, number: int) -> None:
    """End a worker in order, and start it again."""
    await workers.end(number)
    await workers.start(number)
