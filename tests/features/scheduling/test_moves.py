"""A healthy owner finishes a running job, whoever joins; an owner that stops or is sick does not."""

import asyncio
from functools import partial

import pytest

import rapid
from rapid.testing import virtual

LONG = 90
"""Seconds for a job: longer than every timeout of a hand-off."""


class Export:
    """A long job, with the times at which its runs began and ended."""

    def __init__(self, network):
        self.network, self.runs, self.ends = network, [], []

    async def job(self, cluster, tick, token):
        self.runs.append((cluster, self.network.now))
        outcome = "cancelled"
        try:
            await asyncio.sleep(LONG)
            outcome = "finished"
        finally:
            self.ends.append((outcome, self.network.now))

    async def app(self, cluster):
        job = partial(self.job, cluster)
        async with rapid.schedule(cluster, job, name="export", every=5, max_lateness=600) as self.block:
            await asyncio.Event().wait()

    async def start(self, **options):
        await self.network.start(3)
        self.owner = await self.network.add(app=self.app, votes=False, **options)
        await self.network.until(lambda: self.runs)

    async def displace(self):
        """Add members until one of them is to own the schedule, and return it."""
        while True:
            member = await self.network.add(app=self.app, votes=False)
            await asyncio.sleep(1)
            if self.block.owner() == member.me:
                return member
            await member.leave()
            assert not self.ends, "the job has ended before any member displaced its owner"

    async def expect(self, outcome, by):
        """Check how the first job ends, and that the next one starts afterwards and by that time."""
        await self.network.until(lambda: len(self.runs) > 1, timeout=200)
        assert self.ends[0][0] == outcome
        assert self.ends[0][1] <= self.runs[1][1] <= by


@virtual(seeds=2)
async def test_a_join_waits_for_the_job_and_the_members_own_lease_stays_valid(network):
    await (export := Export(network)).start()
    with export.owner.lease as lease:
        heir = await export.displace()
        while not export.ends:
            assert lease.valid
            await asyncio.sleep(0.5)
    await export.expect("finished", export.runs[0][1] + LONG + 1)
    assert export.runs[1][0] is heir


@virtual
async def test_the_job_goes_on_when_the_schedule_moves_back(network):
    await (export := Export(network)).start()
    await (await export.displace()).leave()
    await export.expect("finished", export.runs[0][1] + LONG + 5)


@pytest.mark.first_case
@pytest.mark.parametrize("has_moved", [True, False])
@pytest.mark.parametrize("fault", ["partition", "leave", "stop", "sickness"])
@virtual
async def test_an_owner_that_ends_or_is_sick_does_not_keep_the_schedule(network, fault, has_moved):
    healthy = [True]

    async def check():
        return bool(healthy)

    await (export := Export(network)).start(self_check=rapid.SelfCheck(check, interval=0.5))
    if has_moved:
        await export.displace()
    else:
        await network.add(app=export.app, votes=False)
    began = network.now
    if fault == "partition":
        network.partition(export.owner)
    elif fault == "sickness":
        healthy.clear()
    else:
        await (export.owner.leave() if fault == "leave" else network.stop(export.owner))
    await export.expect("cancelled", began + 20)
    assert fault not in ("leave", "stop") or export.ends[0][1] >= began + 10


@pytest.mark.first_case
@pytest.mark.parametrize("directions", ["to the new owner", "to the old owner", "both"])
@virtual
async def test_a_schedule_moves_between_owners_that_cannot_reach_each_other(network, directions):
    export = Export(network)
    await export.start()
    old, new = export.owner, await export.displace()
    if directions != "to the old owner":
        network.cut(old, new)
    if directions != "to the new owner":
        network.cut(new, old)
    await network.until(lambda: len(export.runs) == 2, timeout=LONG + 40)
    [(outcome, ended)], (member, began) = export.ends, export.runs[1]
    assert (outcome, member) == ("finished", new)
    assert old.me in new.view
    assert 0 <= began - ended < 3 * network.settings.lease


@virtual(settings=rapid.Settings(lease=4))  # an int, unlike the default
async def test_behind_a_broken_link_a_schedule_does_not_wait_for_the_job_of_another(network):
    export, reporters = Export(network), []

    async def app(cluster):
        async def report(tick, token):
            reporters.append(cluster)

        async with (
            rapid.schedule(cluster, report, name="report", every=1, role="owner"),
            rapid.schedule(cluster, partial(export.job, cluster), name="export", every=1, role="owner"),
        ):
            await asyncio.Event().wait()

    await network.start(3)
    old = await network.add(app=app, votes=False, metadata={"role": "owner"})
    new = await network.add(app=app, votes=False)
    await network.until(lambda: export.runs and reporters)
    network.cut(old, new)
    network.cut(new, old)
    await asyncio.gather(old.update(metadata={}), new.update(metadata={"role": "owner"}))
    await network.until(lambda: new in reporters, timeout=LONG / 3)
    assert old.me in new.view
    assert not export.ends
