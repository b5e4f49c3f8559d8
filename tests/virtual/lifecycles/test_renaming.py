"""A rollout that changes ``cluster_name`` stalls if there is a witness, and warns if there is none."""

import asyncio
from contextlib import suppress

import pytest

import rapid
from rapid.protocol.clearance.witness import Witness
from rapid.testing import VirtualNetwork

SHARDS = 4
WARNING = "a seed is shared with another cluster name"


class Rollout:
    """Replicas of several releases. ``running`` has the release and the number of each running shard."""

    def __init__(self, network, *, has_witness=True, **options):
        self.network, self.listed, self.running, self.was_doubled = network, [], [], False
        self._has_witness, self._options = has_witness, options

    async def look_up(self):
        return sorted(self.listed)

    def launch(self, name, *addresses):
        async def work(shard, token):
            self.was_doubled |= any(shard == other for _, other in self.running)
            self.running.append((name, shard))
            try:
                await asyncio.Event().wait()
            finally:
                self.running.remove((name, shard))

        async def main(address):
            seeds = rapid.discovery.witness(self.look_up, wait=14) if self._has_witness else self.look_up
            cluster = rapid.Cluster(
                address, seeds=seeds, cluster_name=name, bootstrap_expect=1, **self._options
            )
            with suppress(rapid.JoinError):
                async with cluster, rapid.shards(cluster, SHARDS, work, name=""):
                    await asyncio.Event().wait()

        for address in addresses:
            self.network.launch(main, address)

    async def until_working(self, name):
        wanted = [(name, shard) for shard in range(SHARDS)]
        await self.network.until(lambda: sorted(self.running) == wanted, timeout=120)


async def roll_out(network, old_name, *, is_hidden=False, **options):
    """Start a renamed replica at the lowest address, and later remove the old ones."""
    rollout = Rollout(network, **options)
    new, *old = (network.address() for _ in range(4))
    rollout.listed += old
    rollout.launch(old_name, *old)
    await rollout.until_working(old_name)
    rollout.listed.append(new)
    fault = network.isolate(new) if is_hidden else None
    rollout.launch("new", new)
    await asyncio.sleep(15)
    if fault is not None:
        fault.end()
    await asyncio.sleep(25)
    status = network.status(new)
    if not rollout.was_doubled:
        assert not status.is_ready
        assert "name" in status.reason
        await rollout.until_working(old_name)
        rollout.listed[:] = [new]  # a platform unlists a replica before it has stopped
        await asyncio.sleep(3)
        await network.stop(*old)
        await rollout.until_working("new")
    return rollout.was_doubled


@pytest.mark.parametrize(("old_name", "is_hidden"), [("", False), ("old", False), ("old", True)])
def test_with_a_witness_a_renamed_replica_works_only_after_the_old_ones(old_name, is_hidden):
    assert not VirtualNetwork().run(lambda network: roll_out(network, old_name, is_hidden=is_hidden))


@pytest.mark.slow
def test_a_replica_that_founded_in_a_partition_works_too_if_its_census_ignores_names(monkeypatch):
    monkeypatch.setattr(Witness, "_find_renamed", lambda self: [])
    assert VirtualNetwork().run(lambda network: roll_out(network, "old", is_hidden=True))


def test_the_old_cluster_recovers_from_an_outage_while_a_renamed_replica_waits():
    async def main(network):
        rollout = Rollout(network)
        new, *old = (network.address() for _ in range(4))
        rollout.listed += old
        rollout.launch("old", *old)
        await rollout.until_working("old")
        rollout.listed.append(new)
        rollout.launch("new", new)
        listed, rollout.listed = rollout.listed, [new]
        await network.until(lambda: not rollout.running)
        rollout.listed = listed
        await rollout.until_working("old")
        assert not rollout.was_doubled

    VirtualNetwork().run(main)


@pytest.mark.first_case
@pytest.mark.parametrize("seeds", [1, 3])
@pytest.mark.parametrize("name", ["old", "new"])
def test_with_fixed_seeds_both_sides_warn_once_of_the_other_name(seeds, name):
    async def main(network):
        rollout = Rollout(network, has_witness=False)
        addresses = [network.address() for _ in range(3)]
        rollout.listed += addresses[:seeds]
        rollout.launch("old", *addresses)
        await rollout.until_working("old")
        await network.stop(addresses[0])
        rollout.launch(name, addresses[0])
        await asyncio.sleep(40)
        warned = [entry.fields["local"] for entry in network.events if entry.event == WARNING]
        assert sorted(warned) == (sorted(addresses) if name == "new" else [])

    VirtualNetwork().run(main)
