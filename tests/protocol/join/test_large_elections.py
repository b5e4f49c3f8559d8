"""Elections among workers, crowds and long lists."""

from __future__ import annotations

import asyncio

import pytest

import rapid
from rapid.protocol.join.bootstrap_election import BootstrapElection
from rapid.settings import Settings
from rapid.testing import VirtualNetwork
from tests.protocol.harness import at


def launch(network, started, hosts, **options):
    async def program(address):
        async with rapid.Cluster(address, **options):
            started.add(address)
            await asyncio.Event().wait()

    for host in hosts:
        network.launch(program, host)


@pytest.mark.parametrize("expected", [2, 3])
def test_listed_workers_do_not_stand_in_for_the_expected_voters(expected):
    """Those voters may be working behind a partition."""

    async def main(network):
        hosts, started = sorted((network.address() for _ in range(5)), key=rapid.Endpoint.parse), set()
        network.isolate(*hosts[1:3])
        launch(network, started, hosts[:1], seeds=hosts, bootstrap_expect=expected)
        launch(network, started, hosts[3:], seeds=hosts, votes=False)
        await asyncio.sleep(20)
        assert not started

    VirtualNetwork().run(main)


def test_a_candidate_finds_the_expected_voters_behind_a_crowd_of_workers():
    async def main(network):
        hosts, started = [network.address() for _ in range(25)], set()
        seeds, voters, workers = hosts[:3], hosts[3:5], hosts[5:]
        launch(network, started, seeds, seeds=seeds, bootstrap_expect=5)
        launch(network, started, workers, seeds=seeds, votes=False)
        await asyncio.sleep(2)
        launch(network, started, voters, seeds=seeds, bootstrap_expect=5)
        await asyncio.sleep(5)
        assert started == {*hosts}

    VirtualNetwork(seed=1).run(main)


def test_a_candidate_still_counts_those_that_answered_before_it_waited_for_a_silent_seed():
    election = BootstrapElection(at(0), 3, Settings.lan())
    election.is_seed = True
    for number in (1, 2):
        election.on_seen(at(number), True, 0.0)
    assert election.is_candidate(7.0, patience=6.0)
    assert not election.is_candidate(10.0, patience=6.0)
