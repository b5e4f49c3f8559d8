"""A dead connection is not a dead member, and an accepted connection is not a living one."""

import asyncio
from contextlib import AsyncExitStack
from functools import partial

import pytest

import rapid
from rapid.testing import virtual
from tests.support.markers import SLOW
from tests.virtual.connections.service import Service, list_removed


@pytest.mark.parametrize(
    "whose", [pytest.param("of one", marks=SLOW), "to one", pytest.param("of all", marks=SLOW)]
)
@virtual(strict=True)
async def test_nobody_is_removed_when_open_connections_die(network, whose) -> None:
    members = await (service := Service(network)).start(4)
    network.sever(None, None if whose == "of all" else members[1], both=whose == "of one")
    await asyncio.sleep(8)
    assert service.runs_on(members)
    await service.lock(members[1], 20)
    await asyncio.sleep(15)
    assert not list_removed(network)
    assert members[0].stats["streams_replaced"]


@pytest.mark.first_case
@pytest.mark.parametrize(
    "options",
    [
        {"settings": rapid.Settings.lan(detector_failures=1)},
        {"settings": rapid.Settings.wan()},
        {"failure_detector": rapid.ConsecutiveDetector(2)},
        {"failure_detector": rapid.PhiAccrualDetector},
    ],
)
@virtual
async def test_the_new_connection_comes_before_any_detectors_verdict(network, options) -> None:
    members = await network.start(3, **options)
    for _ in range(3):
        await asyncio.sleep(25)
        network.sever(members[1], both=True)
    await asyncio.sleep(40)
    assert not list_removed(network)


@virtual
async def test_a_paused_member_keeps_its_connections(network) -> None:
    a, b, _ = await network.start(3)
    await asyncio.sleep(8)
    with network.suspend(b):
        await network.until(lambda: a.stats["streams_doubted"])
    await asyncio.sleep(20)
    assert not list_removed(network)
    assert not a.stats["streams_replaced"]


@pytest.mark.parametrize("reject", [False, True])
@virtual
async def test_a_firewall_spares_open_connections_and_stops_new_ones(network, reject) -> None:
    a, b, _ = await network.start(3)
    await asyncio.sleep(8)
    with network.firewall(None, b, reject=reject):
        await asyncio.sleep(20)
        assert not list_removed(network)
        network.sever(None, b)
        await network.until(lambda: a.view.size == 2, 6)
    await network.until(lambda: a.view.size == 3)


@virtual
async def test_a_process_behind_a_proxy_is_removed_like_a_silent_one(network) -> None:
    a, b, _ = await network.start(3)
    await asyncio.sleep(8)
    network.proxy(b)
    await network.crash(b)
    await asyncio.sleep(2)
    assert a.view.size == 3
    await network.until(lambda: a.view.size == 2, 4)


@virtual(strict=True)
async def test_a_call_never_runs_on_another_member_that_its_address_leads_to(network) -> None:
    async def name(member, sender, payload):
        return network.name(member).encode()

    a, b, c = members = await network.start(3)
    await asyncio.sleep(8)
    async with AsyncExitStack() as stack:
        with network.balance(b, [c]):
            blocks = [rapid.messages(one, "names", partial(name, one)) for one in members]
            peers, *_ = [await stack.enter_async_context(block) for block in blocks]
            with pytest.raises(rapid.NotExecuted):
                await peers.call(a.view.member(b.endpoint), b"", timeout=2)
        assert await peers.call(a.view.member(b.endpoint), b"") == network.name(b).encode()


@pytest.mark.parametrize("hosts", [[], 3, True])
@virtual
async def test_a_fault_without_a_host_is_refused(network, hosts) -> None:
    for fault in (network.firewall, network.sever, network.limit_packets, network.balance):
        with pytest.raises(rapid.SettingsError) as raised:
            fault(network.address(), hosts)
        assert raised.value.field in ("target", "members")
