"""Users test their own work on an in-process network."""

import asyncio
import socket
from collections import defaultdict
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import rapid
import rapid.blocking
from rapid._member.transport.virtual import virtual_hosts
from rapid.testing import Network
from tests.member.transport.authority import CertificateAuthority


@pytest.mark.slow
async def test_shards_move_to_the_majority_and_back_without_overlap(
    rapid_network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(socket.socket, "connect", lambda *_: pytest.fail("a real connection was opened"))
    a, b, c = await rapid_network.start(3)
    workers: defaultdict[int, set[rapid.Cluster]] = defaultdict(set)
    overlaps: list[rapid.Cluster] = []

    async def run(cluster: rapid.Cluster, shard: int, token: rapid.FencingToken) -> None:
        overlaps.extend(workers[shard])
        workers[shard].add(cluster)
        try:
            await asyncio.Event().wait()
        finally:
            workers[shard].discard(cluster)

    def run_on(*clusters: rapid.Cluster) -> bool:
        return all(workers[shard] for shard in range(64)) and set().union(*workers.values()) == set(clusters)

    async with AsyncExitStack() as blocks:
        for cluster in (a, b, c):
            await blocks.enter_async_context(rapid.shards(cluster, range(64), partial(run, cluster), name=""))
        await rapid_network.until(lambda: run_on(a, b, c))
        rapid_network.partition(a)
        await rapid_network.until(lambda: run_on(b, c))
        rapid_network.heal()
        await rapid_network.until(lambda: run_on(a, b, c))
    assert not overlaps


async def test_a_crashed_member_is_removed_as_failed_and_can_restart(rapid_network: Network) -> None:
    a, b, c = await rapid_network.start(3)
    removals: list[rapid.Removal] = []
    a.subscribe(lambda change: removals.extend(getattr(change, "removed", ())))
    await rapid_network.crash(c)
    await rapid_network.until(lambda: removals)
    assert [(removal.endpoint, removal.left) for removal in removals] == [(c.endpoint, False)]
    assert rapid_network.members == (a, b)
    again = await rapid_network.add(c.endpoint, metadata={"role": "new"})
    assert again.view.size == 3
    assert again.node_id != c.node_id


def test_any_member_at_an_address_of_the_network_is_on_it() -> None:
    with Network() as network:
        seed, other = network.address(), network.address()
        with (
            rapid.blocking.Cluster(seed, settings=network.settings, bootstrap_expect=1) as a,
            rapid.blocking.Cluster(other, seeds=[seed], settings=network.settings),
        ):
            assert a.wait_for(2, timeout=30).size == 2
            network.partition(a, [other])
            network.heal()
    assert seed.partition(":")[0] not in virtual_hosts


async def test_networks_are_separate_and_close_their_members() -> None:
    async with Network() as one, Network(rapid.Settings.local(join_timeout=0.2)) as other:
        a = await one.add()
        with pytest.raises(rapid.JoinError, match="no route to host"):
            await other.add(seeds=[a.endpoint])
        with pytest.raises(rapid.SettingsError, match="not on this network"):
            other.partition(a)
    assert a.status.state is rapid.MemberState.CLOSED
    with pytest.raises(rapid.StateError, match="the network is closed"):
        await one.add()


async def test_mistakes_are_named(rapid_network: Network, tmp_path: Path) -> None:
    a = await rapid_network.add()
    with pytest.raises(rapid.SettingsError, match="on two sides"):
        rapid_network.partition([a], [a])
    with pytest.raises(rapid.BindError, match="in use"):
        await rapid_network.add(a.endpoint)
    with pytest.raises(rapid.TLSError, match="does not encrypt"):
        await rapid_network.add(tls=CertificateAuthority(tmp_path).tls())
    with pytest.raises(rapid.WaitTimeout, match=str(a.endpoint)):
        await rapid_network.until(lambda: False, timeout=0.01)

    never: Any = partial(asyncio.sleep, 0, False)
    with pytest.raises(rapid.SettingsError, match="returned a coroutine"):
        await rapid_network.until(never)


def test_a_secret_is_derived_in_virtual_time_too() -> None:
    async def main(network: rapid.testing.VirtualNetwork) -> None:
        tls = rapid.TLS.from_secret("9f3c71e08ab4d25c6e1f70b39a48cd52e7061bf9843a5dc2079e6b1f48d3a5c0")
        with pytest.raises(rapid.TLSError, match="does not encrypt"):
            await network.add(tls=tls)

    rapid.testing.VirtualNetwork().run(main)
