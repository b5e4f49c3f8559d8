"""A healthy cluster logs no warning, and one that recovers by itself asks nothing of its operator."""

import asyncio
import logging

import pytest

import rapid
from rapid.testing import virtual
from tests.support.markers import slow_for

OPTIONS = {
    "seeds": lambda folder: {},
    "name": lambda folder: {"cluster_name": "shop"},
    "election": lambda folder: {"cluster_name": "shop", "bootstrap_expect": 2},
    "directory": lambda folder: {"cluster_name": "shop", "seeds": rapid.discovery.directory(folder)},
}
SYMPTOMS = {
    "quorum lost",
    "waiting for voters",
    "a member cannot be reached",
    "another cluster outranks this one, which does no exclusive work",
    "exclusive work is interrupted until its lease is renewed",
    "seeds cannot be looked up",
}
"""The warnings that are true during an outage."""


class Service:
    """Voters and one client. Each member runs shards if the service ``works``."""

    def __init__(self, network, folder, voters, options, works):
        self.network, self._folder, self._options, self._works = network, folder, OPTIONS[options], works
        self.voters = [network.address() for _ in range(voters)]
        self.addresses = [*self.voters, network.address()]
        self.members = {}

    async def start(self, addresses, within):
        await asyncio.gather(*(self._add(one, within * self.network.random.random()) for one in addresses))
        await self.network.until(self._is_whole, 90)
        await asyncio.sleep(6)

    async def _add(self, address, delay):
        await asyncio.sleep(delay)
        options = {"seeds": self.voters, "votes": address in self.voters} | self._options(self._folder)
        if "bootstrap_expect" in options:  # it counts only voters
            options["bootstrap_expect"] = min(options["bootstrap_expect"], len(self.voters))
        member = self.members[address] = await self.network.add(address, **options)
        if self._works:
            self.network.spawn(address, self._work(member))

    async def _work(self, member):
        async with rapid.shards(member, 4, lambda *_: asyncio.Future(), name=""):
            await asyncio.Future()

    def _is_whole(self):
        views = {(one.view.cluster_id, one.view.size, one.status.is_ready) for one in self.members.values()}
        return [view[1:] for view in views] == [(len(self.addresses), True)]

    async def stop(self):
        """Stop all members together, and return the warnings so far."""
        await asyncio.gather(*(member.leave() for member in self.members.values()))
        return [entry for entry in self.network.events if entry.level >= logging.WARNING]


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("works", [False, True])
@pytest.mark.parametrize("options", slow_for(OPTIONS, "directory"))
@virtual
async def test_starts_restarts_and_stops_log_no_warning(network, tmp_path, options, works):
    service = Service(network, tmp_path, 3, options, works)
    await service.start(service.addresses, within=3)
    for address in network.random.sample(service.addresses, 4):
        await service.members[address].leave()
        await network.crash(address)
        await service.start([address], within=1)
    assert not await service.stop()


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("works", [False, True])
@pytest.mark.parametrize("pause", [0.2, 3])
@pytest.mark.parametrize("options", OPTIONS)
@pytest.mark.parametrize(("voters", "crashed"), [(3, 1), (3, 3), (1, 1)])
@virtual
async def test_a_recovery_gives_no_advice(network, tmp_path, voters, crashed, options, pause, works):
    service = Service(network, tmp_path, voters, options, works)
    await service.start(service.addresses, within=0)
    await network.crash(*(victims := network.random.sample(service.voters, crashed)))
    await asyncio.sleep(pause)
    await service.start(victims, within=0.3)
    warnings = await service.stop()
    assert {entry.event for entry in warnings} <= (SYMPTOMS if 2 * crashed > voters else set())
    assert all(entry.fields.get("remedy", "none").startswith("none") for entry in warnings)
