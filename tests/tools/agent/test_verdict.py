"""The verdict on real members with faults, in virtual time."""

import asyncio

import rapid
from rapid._tools.agent.control import MemberControl
from rapid._tools.agent.diagnosis.verdict import judge
from rapid.testing import VirtualNetwork

from .test_diagnosis import start, status, work


async def verdict(member):
    return judge(await MemberControl(member).assess())


async def until_titled(network, member, title):
    for _ in range(1200):
        if (found := await verdict(member)).title == title:
            assert (found.level == "good") == (title == "Healthy")
            return found
        await asyncio.sleep(0.1)
    raise AssertionError(f"{found}\n{network.timeline()}")


def test_a_broken_link_is_named_until_it_is_repaired():
    async def main(network):
        a, b, c = await start(network, 3)
        network.cut(a, b)
        found = await until_titled(network, a, "Broken link")
        assert f"{a.endpoint} cannot connect to {b.endpoint}" in found.text
        assert "the processes run" not in found.text  # one member cannot know
        assert (await verdict(c)).level == "good"
        network.heal()
        await until_titled(network, a, "Healthy")

    VirtualNetwork().run(main)


def test_a_second_cluster_is_named_as_by_rapid_status():
    async def main(network):
        one, two = [network.address() for _ in range(3)], [network.address() for _ in range(2)]
        network.cut(one, two)
        for address in one:
            await network.add(address, seeds=[*one, two[0]], app=work)
        for address in two:
            outranked = await network.add(address, seeds=[*two, one[0]], app=work)
        await network.until(lambda: len(outranked.view.offers) == 2)
        network.heal()
        found = await until_titled(network, outranked, "Second cluster")
        assert (await status(network, outranked)).problems == [found.code]
        assert "moved to the other cluster" in found.remedy

    VirtualNetwork().run(main)


def test_an_evicted_member_is_rejoining():
    async def main(network):
        *_, victim = await start(network, 4, app=None)
        network.suspend(victim)
        await asyncio.sleep(30)
        network.resume(victim)
        await network.until(lambda: victim.status.state is rapid.MemberState.EVICTED)
        network.isolate(victim)
        found = await until_titled(network, victim, "Rejoining")
        assert "force" not in found.remedy
        await asyncio.sleep(60)
        assert "force" in (await verdict(victim)).remedy

    VirtualNetwork().run(main)


def test_a_present_problem_precedes_a_member_that_has_flapped():
    async def main(network):
        member, _, victim = await start(network, 3, app=None)
        for _ in range(2):
            await network.crash(victim)
            await network.until(lambda: member.view.size == 2)
            victim = await network.add(victim.endpoint)
        await until_titled(network, member, "Flapping member")
        known = await MemberControl(member).assess()
        warming = {"ready": False, "work_blocked": True, "reason": "no lease", "warming_up": True}
        assert judge(known._replace(own=known.own | warming)).title == "Not ready"

    VirtualNetwork().run(main)


def test_no_member_is_green_unless_it_is_ready():
    async def main(network):
        [member] = await start(network, 1)
        known = await MemberControl(member).assess()
        assert judge(known).level == "good"
        blocked = {"ready": False, "work_blocked": True, "reason": "no lease"}
        for changes, title in [
            ({"state": "leaving", "ready": False}, "Leaving"),
            ({"state": "merging", "ready": False}, "Merging"),
            (blocked, "Work stopped"),
            (blocked | {"warming_up": True}, "Not ready"),
            ({"network_degraded": True}, "Network degraded"),
            ({"certificates_rejected": "it is empty"}, "Certificates rejected"),
        ]:
            found = judge(known._replace(own=known.own | changes))
            assert (found.title, found.level == "good") == (title, False)

    VirtualNetwork().run(main)
