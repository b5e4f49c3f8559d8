"""Exclusive work begins, on one member, although some listed replicas are faulty or misnamed."""

import asyncio

import pytest

from rapid.protocol.admission import cluster_name
from rapid.protocol.recovery.rivals import Rivals
from rapid.testing import VirtualNetwork, virtual
from tests.support.markers import SLOW
from tests.virtual.connections.replicas import Replicas

SHORT, LONG = 5, 23


async def expect_one_owner(replicas, within):
    await replicas.network.until(lambda: replicas.owners, within)
    await asyncio.sleep(1)
    assert len(replicas.owners) == 1
    assert not replicas.was_doubled


async def start_beside_a_deaf_founder(network):
    """Return whether the others soon work if the first seed accepts no connections and founds alone."""
    replicas = Replicas(network, 24)
    first, *rest = replicas.addresses
    network.firewall(rest, first)
    replicas.launch(replicas.addresses, works=True, bootstrap_expect=13)
    await replicas.until_formed(rest, 20)
    deadline = network.now + 8
    await network.until(lambda: replicas.owners or network.now > deadline, 30)
    assert not replicas.was_doubled
    return bool(replicas.owners)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_the_others_work_beside_a_founder_that_accepts_no_connections(seed):
    assert VirtualNetwork(seed=seed).run(start_beside_a_deaf_founder)


@pytest.mark.slow
def test_work_is_delayed_if_a_founder_that_yields_restarts_the_embargo(monkeypatch):
    monkeypatch.setattr(Rivals, "_has_yielded", lambda self, theirs: False)
    assert not all(VirtualNetwork(seed=seed).run(start_beside_a_deaf_founder) for seed in range(2))


@pytest.mark.parametrize("size", [SHORT, pytest.param(LONG, marks=SLOW)])
@pytest.mark.parametrize("can_send", [False, True], ids=["cannot send", "cannot receive"])
@virtual
async def test_the_others_work_beside_a_first_seed_that_is_cut_off_one_way(network, can_send, size):
    replicas = Replicas(network, size)
    first, *rest = replicas.addresses
    network.cut(*((rest, first) if can_send else (first, rest)))
    replicas.launch(replicas.addresses, works=True, bootstrap_expect=3)
    await replicas.until_formed(rest, 6)
    await expect_one_owner(replicas, 8)


@pytest.mark.slow
@virtual
async def test_another_member_takes_the_census_if_the_first_cannot_reach_a_replica(network):
    replicas = Replicas(network, LONG)
    replicas.launch(members := replicas.addresses[:-1], has_witness=True, works=True)
    network.firewall(members[0], replicas.addresses[-1])  # its port is closed, which only the others see
    await replicas.until_formed(members, 15)
    await expect_one_owner(replicas, 25)


@pytest.mark.parametrize("size", [SHORT, pytest.param(LONG, marks=SLOW)])
@pytest.mark.parametrize("misnamed", [(0, 1), pytest.param((-2, -1), marks=SLOW)], ids=["first", "last"])
@virtual
async def test_misnamed_replicas_that_were_never_in_a_cluster_block_nobody(network, misnamed, size):
    replicas = Replicas(network, size)
    wrong = [replicas.addresses[number] for number in misnamed]
    right = [one for one in replicas.addresses if one not in wrong]
    replicas.launch(wrong, has_witness=True, works=True, bootstrap_expect=3, cluster_name="shpo")
    replicas.launch(right, has_witness=True, works=True, bootstrap_expect=3)
    await replicas.until_formed(right, 15)
    await expect_one_owner(replicas, 20)
    assert set(replicas.members) == set(right)


@pytest.mark.parametrize("size", [SHORT, pytest.param(LONG, marks=SLOW)])
@virtual
async def test_two_names_that_start_together_have_one_owner(network, size):
    replicas = Replicas(network, size)
    for name, addresses in ("shop", replicas.addresses[::2]), ("store", replicas.addresses[1::2]):
        replicas.launch(addresses, has_witness=True, works=True, cluster_name=name)
    await asyncio.sleep(25)
    assert len(replicas.owners) == 1
    assert not replicas.was_doubled


async def rename_a_replica(network, size):
    """Return whether a renamed replica, which founds a cluster in a partition, works beside the old ones."""
    replicas = Replicas(network, size)
    new, *old = replicas.addresses
    replicas.listed = old
    replicas.launch(old, has_witness=True, works=True)
    await expect_one_owner(replicas, 20)
    replicas.listed = replicas.addresses
    with network.isolate(new):
        replicas.launch([new], has_witness=True, works=True, cluster_name="store")
        await replicas.until_formed([new], 30)
    await asyncio.sleep(18)
    assert replicas.owners
    return replicas.was_doubled


@pytest.mark.parametrize("size", [SHORT, pytest.param(LONG, marks=SLOW)])
def test_a_renamed_replica_does_not_work_beside_a_running_cluster(size):
    assert not VirtualNetwork().run(lambda network: rename_a_replica(network, size))


def test_a_renamed_replica_works_too_if_members_claim_that_they_were_never_in_a_cluster(monkeypatch):
    answer = cluster_name.answer
    monkeypatch.setattr(cluster_name, "answer", lambda *arguments, is_new: answer(*arguments, is_new=True))
    assert VirtualNetwork().run(lambda network: rename_a_replica(network, SHORT))
