"""An agent takes no keys and no lead while a member of the application could serve."""

import asyncio

import pytest

import rapid
from rapid import Endpoint, Member, NodeId, View
from rapid._tools.agent.agent_config import AgentConfig
from rapid.overlay.member import SICK, SKIPPED_KEY
from rapid.protocol.lease.offers import IDLE
from rapid.testing import virtual

NAMES = [str(number) for number in range(50)]


def view_of(*metadata):
    members = (
        Member(Endpoint("host", at), NodeId(bytes([at]) * 16), one) for at, one in enumerate(metadata, 1)
    )
    return View("ab" * 16, 1, "", tuple(members), follows_offers=True)


def find_ports(view, **arguments):
    """Return the ports of the members that own keys, and of those that lead."""
    ring = view.ring(**arguments)
    leaders = {view.leader(name=name, **arguments).endpoint.port for name in NAMES}
    return {ring.owner(key).endpoint.port for key in NAMES}, leaders


@pytest.mark.parametrize(
    ("other", "arguments", "owners", "leaders"),
    [
        ({}, {}, {2}, {2}),
        (IDLE, {}, {1, 2}, {1, 2}),
        ({SKIPPED_KEY: SICK}, {}, {1}, {1}),
        ({"weight": "0"}, {}, {1}, {2}),
        ({"role": "cache"}, {"role": "cache"}, {1, 2}, {1, 2}),
        ({}, {"where": lambda member: True}, {1, 2}, {1, 2}),
    ],
)
def test_an_agent_is_chosen_only_on_request_or_as_the_last_resort(other, arguments, owners, leaders):
    assert find_ports(view_of(IDLE | {"role": "cache"}, other), **arguments) == (owners, leaders)


@pytest.mark.parametrize("other", [{}, IDLE, {"role": "web"}, {"role": "web", SKIPPED_KEY: SICK}, None])
@pytest.mark.parametrize("role", [None, "web", "absent"])
@pytest.mark.parametrize("where", [None, lambda member: True, lambda member: member.endpoint.port > 1])
def test_a_view_selects_the_members_of_the_ring_with_the_same_arguments(other, role, where):
    view = view_of(IDLE | {"role": "web"}, *([] if other is None else [other]))
    assert view.select(role=role, where=where) == view.ring(role=role, where=where).members


def test_a_selection_keeps_the_order_of_the_view_and_ignores_weights():
    view = view_of({"weight": "2"}, {"weight": "0"}, {})
    assert view.select() == view.members


@pytest.mark.parametrize("arguments", [{"role": 1}, {"where": "web"}, {"where": asyncio.sleep}])
def test_a_selection_refuses_what_a_ring_refuses(arguments):
    with pytest.raises(rapid.SettingsError) as raised:
        view_of({}).select(**arguments)
    assert raised.value.field in arguments


@virtual
async def test_an_application_keeps_its_keys_after_its_exclusive_work_has_ended(network):
    seed = network.address()

    async def run_agent(address):
        async with AgentConfig(listen=address, bootstrap_expect=1).cluster():
            await asyncio.Event().wait()

    network.launch(run_agent, seed)
    first, second = [await network.add(seeds=[seed], bootstrap_expect=1) for _ in range(2)]
    async with rapid.singleton(first, lambda token: asyncio.Event().wait(), name="") as block:
        await network.until(lambda: block.token)
    await network.until(lambda: not first.view.offers.get(first.endpoint))
    assert first.view.size == 3
    assert set(first.view.ring().members) == {first.me, second.me}
    assert {first.view.leader(name=name) for name in NAMES} == {first.me, second.me}
