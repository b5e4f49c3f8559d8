"""In each set-up of the manual, a member's connections at a start do not grow with the cluster."""

import asyncio
from tempfile import TemporaryDirectory
from unittest.mock import patch

import pytest

import rapid
from rapid.protocol.lease.keeper import LeaseKeeper
from rapid.testing import VirtualNetwork
from tests.support.markers import SLOW
from tests.virtual.connections.replicas import Replicas, count_connections

FORMED_WITHIN = 5.0
MOST = 14
"""Connections for each member. The overlay needs 9 with 24 members, and 11 with 48."""


async def one_seed(replicas):
    replicas.launch(seeds := replicas.addresses[:1], seeds=seeds)
    await replicas.until_formed(seeds, FORMED_WITHIN)
    replicas.launch(replicas.addresses[1:], seeds=seeds)


async def three_running_seeds(replicas):
    replicas.launch(seeds := replicas.addresses[:3], seeds=seeds, bootstrap_expect=3)
    await replicas.until_formed(seeds, FORMED_WITHIN)
    replicas.launch(replicas.addresses[3:], seeds=seeds, bootstrap_expect=3)


async def three_starting_seeds(replicas):
    replicas.launch(replicas.addresses, seeds=replicas.addresses[:3], bootstrap_expect=3)


async def all_listed(replicas):
    replicas.launch(replicas.addresses, bootstrap_expect=3)


async def all_listed_without_an_election(replicas):
    replicas.launch(replicas.addresses)


async def all_listed_and_the_first_starts_last(replicas):
    for address in reversed(replicas.addresses):
        replicas.launch([address], bootstrap_expect=3)
        await asyncio.sleep(0.02)


async def witness(replicas):
    replicas.launch(replicas.addresses, has_witness=True)
    await asyncio.sleep(13)  # the census follows the witness's wait


async def directory(replicas):
    replicas.launch(replicas.addresses, seeds=rapid.discovery.directory(replicas.folder))
    await asyncio.sleep(6)  # after a mass join, the members connect to their subjects slowly


async def scale_up(replicas):
    replicas.listed = old = replicas.addresses[-6:]
    replicas.launch(old, bootstrap_expect=3)
    await replicas.until_formed(old, FORMED_WITHIN)
    replicas.listed = replicas.addresses
    replicas.launch(replicas.addresses[:-6], bootstrap_expect=3)


async def restart_of_all(replicas):
    await all_listed(replicas)
    await replicas.until_formed(replicas.addresses, FORMED_WITHIN)
    await replicas.network.crash(*replicas.addresses)
    replicas.connections.reset_mock()
    await all_listed(replicas)


def measure(set_up, size):
    """Return the connections for each member, from the start until a second after the cluster has formed."""

    async def main(network):
        replicas = Replicas(network, size)
        replicas.folder = folder
        with count_connections() as replicas.connections:
            await set_up(replicas)
            await replicas.until_formed(replicas.addresses, FORMED_WITHIN)
            await asyncio.sleep(1)
            return replicas.connections.call_count / size

    with TemporaryDirectory() as folder:
        return VirtualNetwork().run(main)


@pytest.mark.parametrize(
    "set_up",
    [
        pytest.param(one_seed, marks=SLOW),
        pytest.param(three_running_seeds, marks=SLOW),
        pytest.param(three_starting_seeds, marks=SLOW),
        all_listed,
        pytest.param(all_listed_without_an_election, marks=SLOW),
        pytest.param(all_listed_and_the_first_starts_last, marks=SLOW),
        pytest.param(witness, marks=SLOW),
        pytest.param(directory, marks=SLOW),
        pytest.param(scale_up, marks=SLOW),
        pytest.param(restart_of_all, marks=SLOW),
    ],
)
def test_a_member_needs_hardly_more_connections_in_a_cluster_of_twice_the_size(set_up):
    small, large = measure(set_up, 24), measure(set_up, 48)
    assert min(small, large) > 5, "the count misses connections"
    assert large <= min(1.3 * small, MOST)


@pytest.mark.slow
def test_members_that_await_their_witness_do_not_ask_one_keeper_after_another():
    async def main(network):
        replicas = Replicas(network, 30)
        replicas.launch(replicas.addresses, has_witness=True, works=True)
        await asyncio.sleep(4)
        with (
            count_connections() as connections,
            patch.object(LeaseKeeper, "request", autospec=True, side_effect=LeaseKeeper.request) as asked,
        ):
            await asyncio.sleep(9)
        assert not replicas.owners
        assert len({call.args[0] for call in asked.call_args_list}) == 1, "only one keeper is asked"
        await network.until(lambda: replicas.owners, 8)
        return connections.call_count

    # the keeper and its members connect to each other
    assert VirtualNetwork().run(main) <= 2 * 30
