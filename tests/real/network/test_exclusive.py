"""Processes never work on the same item at the same time, whatever the network does."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from benchmarks.exclusive.intervals import overlaps
from benchmarks.exclusive.record import JOB
from benchmarks.exclusive.workers import MEMBER, Workers
from rapid._tools.bench.network import Network, between, inbound, outbound

pytestmark = [pytest.mark.network, pytest.mark.timeout(300)]

MEMBERS = 5
SHARDS = 20
ITEMS = (JOB, *(f"shard{number}" for number in range(SHARDS)))
AGAIN = 20.0
"""Seconds within which others must work on each item: to detect the failure, and to wait for the lease."""
RETURN = 60.0
"""Seconds within which a member must be back after a fault."""


@pytest.fixture
async def network(rights: None) -> AsyncIterator[Network]:
    """A host for each member."""
    with Network(MEMBERS) as network:
        yield network


@pytest.fixture
async def workers(network: Network, tmp_path: Path) -> AsyncIterator[Workers]:
    """The members, which share the items."""
    async with Workers(
        [f"{host.address}:7400" for host in network.hosts],
        tmp_path / "record",
        (*MEMBER, "--shards", str(SHARDS)),
        place=lambda number, command: network.hosts[number].command(*command),
    ) as workers:
        await workers.start(*range(MEMBERS))
        yield workers


async def at_work(workers: Workers, *without: int) -> None:
    """Wait until each item has a worker, other than these."""
    await workers.until(lambda: workers.are_at_work(ITEMS, without), AGAIN, "nobody works on some item")


CUTS = {
    "both": between,
    "inbound": lambda struck, _: (inbound(*struck),),
    "outbound": lambda struck, _: (outbound(*struck),),
}


@pytest.mark.parametrize(("cut", "count"), [*((cut, 1) for cut in CUTS), ("both", 2)])
async def test_members_that_are_cut_off_end_their_work_before_others_begin(
    network: Network, workers: Workers, cut: str, count: int
) -> None:
    await at_work(workers)
    struck = [(workers.working_on(JOB) + offset) % MEMBERS for offset in range(count)]
    hosts = [network.hosts[number] for number in struck]
    network.drop(*CUTS[cut](hosts, [host for host in network.hosts if host not in hosts]))
    await at_work(workers, *struck)
    network.heal()
    await workers.until(lambda: workers.is_whole, RETURN, "not all are back")
    await at_work(workers)
    assert overlaps(workers.reader.entries) == {}
