"""Clusters in which only some members have a ``health_check``."""

import asyncio
from random import Random

import pytest

from rapid import ClusterId, Endpoint, Member, MemberState, NodeId
from rapid.overlay.configuration import Configuration
from rapid.protocol.context import Context
from rapid.protocol.join.rejoin_check import FIRST_SEQUENCE, ROUNDS, RejoinCheck
from rapid.protocol.options import NodeOptions
from rapid.testing import VirtualNetwork, virtual


async def is_well(member):
    return "broken" not in member.metadata


async def hangs_if_broken(member):
    return await is_well(member) or await asyncio.Event().wait()


async def count_returns(network, check=is_well):
    """Break a member beside clients without the check, count its returns, and see it return once repaired."""
    first, _, victim = await network.start(3, health_check=check)
    for _ in range(3):
        await network.add(votes=False)
    await victim.update(metadata={"broken": "yes"})
    gone = await first.wait_for(predicate=lambda view: victim.endpoint not in view, timeout=60)
    await asyncio.sleep(30)
    if returns := first.view.version - gone.version:
        return returns
    assert victim.status.state is MemberState.EVICTED
    await victim.update(metadata={}, timeout=10)
    return 0


@pytest.mark.slow
@pytest.mark.parametrize("check", [is_well, hangs_if_broken])
def test_an_unhealthy_member_stays_out_until_it_is_repaired(check):
    assert VirtualNetwork(seed=0).run(lambda network: count_returns(network, check)) == 0


@pytest.mark.slow
def test_planted_a_member_that_ignores_its_observers_is_readmitted(monkeypatch):
    monkeypatch.setattr(RejoinCheck, "on_examined", lambda *_: None)
    assert VirtualNetwork(seed=0).run(count_returns) > 0


@pytest.mark.parametrize(("ours", "theirs"), [(is_well, None), (is_well, is_well), (None, None)])
@virtual
async def test_members_say_whether_they_differ(network, ours, theirs):
    backend = await network.add(health_check=ours)
    client = await network.add(votes=False, health_check=theirs)
    await asyncio.sleep(5)
    differ = ours is not theirs
    assert backend.status.health_check_differs == (client.endpoint,) * differ
    assert client.status.health_check_differs == (backend.endpoint,) * differ
    assert sum(one.event == "only some members have a health check" for one in network.events) == 2 * differ
    await client.leave()
    await asyncio.sleep(2)
    assert not backend.status.health_check_differs


@pytest.mark.parametrize(("objectors", "returns"), [(1, True), (2, False)])
def test_one_faulty_observer_keeps_nobody_out(objectors, returns):
    me, *others = (Endpoint("10.0.0.1", port) for port in (1, 2, 3))
    context = Context(me, rng := Random(0), NodeOptions())
    members = [Member(other, NodeId.draw(rng)) for other in others]
    context.install(Configuration.of(ClusterId(bytes(16)), 2, members, context.settings.k))
    context.observer_checks.on_probed(others[0], context.configuration, checks=True)
    check = RejoinCheck(context, (), 0.0, 0.0)
    for _ in range(ROUNDS):
        check.wake(check.due)
    for number in range(2 * ROUNDS):
        check.on_answered(FIRST_SEQUENCE + 1 + number)
    for at, other in enumerate(others):
        check.on_examined(other, at >= objectors)
    assert check.wake(check.due) is returns


@virtual
async def test_a_member_whose_check_never_ends_has_no_other_removed(network):
    members = await network.start(5)
    await network.add(health_check=lambda _: asyncio.Event().wait())
    joined = await members[0].wait_for(6)
    await asyncio.sleep(40)
    assert {member.view.version for member in members} == {joined.version}
