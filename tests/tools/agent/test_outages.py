"""The history of any process names who was down in an outage, although no page is open."""

import asyncio

import pytest

import rapid
from rapid._tools.agent.recorder import Recorder
from rapid.testing import VirtualNetwork

pytestmark = pytest.mark.first_case


def names(members):
    return sorted(str(member.endpoint) for member in members)


def record(member):
    recorder = Recorder(member)
    recorder.follow(member)
    return recorder.history


def list_named(history):
    return [sorted(one["endpoint"] for one in outage["suspects"]) for outage in history.list_outages()]


class Scene:
    """Five voters, a non-voter and a client, and the histories of one process in each role."""

    async def start(self, network, *, durable=False):
        self.network, self.durable = network, durable
        self.seeds = [network.address() for _ in range(5)]
        self.voters = await self.add(self.seeds)
        self.worker = await network.add(votes=False, seeds=self.seeds)
        self.client = await network.add(client=True, seeds=self.seeds)
        await asyncio.sleep(5)
        self.histories = [record(member) for member in (self.voters[0], self.worker, self.client)]
        return self

    async def add(self, addresses):
        adding = (self.network.add(address, seeds=self.seeds, durable=self.durable) for address in addresses)
        return await asyncio.gather(*adding)

    async def restart(self, down, seconds, back=None):
        await self.network.crash(*down)
        await asyncio.sleep(seconds)
        await self.add(names(back or down))
        await asyncio.sleep(25)


@pytest.mark.parametrize("seconds", [2, 7, 40])
def test_after_a_new_cluster_the_dead_have_failed_and_the_survivors_have_moved(seconds):
    async def main(network):
        scene = await Scene().start(network)
        dead = scene.voters[1:4]
        await scene.restart(dead, seconds)
        for history in scene.histories:
            assert list_named(history) == [names(dead)]
            outcomes = {removal["endpoint"]: removal["outcome"] for removal in history.list_removals()}
            assert [outcomes.pop(name) for name in names(dead)] == ["failed"] * 3
            assert "failed" not in outcomes.values()
        for history in scene.histories[1:]:
            assert [one["outcome"] for one in history.list_removals()].count("moved") == 3

    VirtualNetwork().run(main)


@pytest.mark.parametrize(("seconds", "returning"), [(7, 3), (20, 3), (7, 1)])
def test_voters_with_state_files_are_named_although_no_view_removes_them(seconds, returning):
    async def main(network):
        scene = await Scene().start(network, durable=True)
        dead = scene.voters[1:4]
        await scene.restart(dead, seconds, dead[:returning])
        assert list(map(list_named, scene.histories)) == [[names(dead)]] * 3

    VirtualNetwork().run(main)


@pytest.mark.parametrize("seconds", [9, 30])
def test_frozen_voters_are_named(seconds):
    async def main(network):
        scene = await Scene().start(network)
        frozen = scene.voters[1:4]
        network.suspend(*frozen)
        await asyncio.sleep(seconds)
        network.resume(*frozen)
        await asyncio.sleep(25)
        assert list(map(list_named, scene.histories)) == [[names(frozen)]] * 3

    VirtualNetwork().run(main)


def test_a_reader_learns_of_an_outage_that_caused_no_change():
    async def main(network):
        scene = await Scene().start(network)
        recorder = Recorder(scene.worker)
        recorder.follow(scene.worker)
        scene.worker._feed.listeners.clear()  # as if no change had reached it
        frozen = scene.voters[1:4]
        network.suspend(*frozen)
        await asyncio.sleep(9)
        network.resume(*frozen)
        await asyncio.sleep(25)
        assert list_named(recorder.history) != [names(frozen)]
        before = scene.voters[0].stats["status_requests"]
        for _ in range(5):
            recorder.refresh()
            await asyncio.sleep(4)
        assert list_named(recorder.history) == [names(frozen)]
        assert scene.voters[0].stats["status_requests"] == before + 1

    VirtualNetwork().run(main)


def test_a_voter_that_was_cut_off_does_not_speak_for_the_others():
    async def main(network):
        scene = await Scene().start(network)
        network.isolate(scene.voters[0])
        await network.until(lambda: scene.client.view.size == 5 and scene.histories[0].list_outages())
        network.heal()  # in time to answer the client
        await asyncio.sleep(15)
        own, _, of_client = map(list_named, scene.histories)
        assert (len(own), of_client) == (1, [])
        assert scene.voters[0].stats["status_requests"] > 0

    VirtualNetwork().run(main)


def test_a_history_costs_no_message_while_the_voters_run():
    async def job(*_):
        pass

    async def main(network):
        scene = await Scene().start(network)
        async with rapid.schedule(scene.voters[0], job, every=5, name="report"):
            other = await network.add(votes=False)
            await other.update(set={"zone": "a"})
            await network.crash(other)
            await scene.voters.pop().leave()
            await asyncio.sleep(40)
        assert [voter.stats["status_requests"] for voter in scene.voters] == [0] * 4
        assert list(map(list_named, scene.histories)) == [[]] * 3

    VirtualNetwork().run(main)
