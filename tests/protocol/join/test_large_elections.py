"""Elections among workers, crowds and long lists."""

import asyncio

import pytest

import rapid
from rapid.overlay.member import Endpoint
from rapid.protocol.join.bootstrap_election import BootstrapElection
from rapid.protocol.messages import JoinReply, JoinRequest
from rapid.settings import Settings
from rapid.testing import VirtualNetwork
from tests.protocol.harness import at
from tests.protocol.join.test_join_steps import GRANTED, OUTSIDE, WAIT, Joiner
from tests.protocol.situations import OTHER


def launch(network, started, hosts, **options):
    async def program(address):
        async with rapid.Cluster(address, **options):
            started.add(address)
            await asyncio.Event().wait()

    for host in hosts:
        network.launch(program, host)


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize("expected", [2, 3])
def test_listed_workers_do_not_stand_in_for_the_expected_voters(expected, is_shared):
    """Those voters may be working behind a partition. A shared configuration gives workers the number too."""

    async def main(network):
        hosts, started = sorted((network.address() for _ in range(5)), key=rapid.Endpoint.parse), set()
        network.isolate(*hosts[1:3])
        launch(network, started, hosts[:1], seeds=hosts, bootstrap_expect=expected)
        launch(
            network,
            started,
            hosts[3:],
            seeds=hosts,
            votes=False,
            bootstrap_expect=expected if is_shared else None,
        )
        await asyncio.sleep(20)
        assert not started

    VirtualNetwork().run(main)


@pytest.mark.parametrize(("voters", "is_elected"), [(3, False), (4, True)])
def test_listed_workers_do_not_make_a_minority_of_seven_voters_a_majority(voters, is_elected):
    election = BootstrapElection(at(0), 3, Settings.lan())
    election.is_seed, election.seeds = True, 9
    for number in (7, 8, *range(1, voters)):
        election.on_seen(at(number), True, 0.0)
        has_won = election.on_granted(at(number), 0.0, 0.0, is_expected=number < 7)
    assert has_won == is_elected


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


@pytest.mark.parametrize(("down", "workers", "delay"), [(0, 0, 8), (1, 0, 0), (0, 1, 8), (0, 7, 0)])
def test_seeds_that_the_candidate_does_not_list_take_part_in_its_election(down, workers, delay):
    """The host file has grown, but only on the new hosts. The lowest hosts may be down, or be workers."""

    async def main(network):
        hosts, started = sorted((network.address() for _ in range(22)), key=rapid.Endpoint.parse), set()
        old, new, expected = hosts[:18], hosts[18:], len(hosts) - down - workers
        launch(network, started, new, seeds=hosts, bootstrap_expect=expected)
        await asyncio.sleep(delay)
        launch(network, started, old[:workers], seeds=old, bootstrap_expect=expected, votes=False)
        launch(network, started, old[down + workers :], seeds=old, bootstrap_expect=expected)
        async with asyncio.timeout(20):
            await network.until(lambda: len(started) == expected + workers)

    VirtualNetwork(seed=1).run(main)


def test_a_candidate_still_counts_those_that_answered_before_it_waited_for_a_silent_seed():
    election = BootstrapElection(at(0), 3, Settings.lan())
    election.is_seed, election.patience = True, 6.0
    for number in (1, 2):
        election.on_seen(at(number), True, 0.0)
    assert election.is_candidate(7.0)
    assert not election.is_candidate(10.0)


@pytest.mark.parametrize(
    ("crowd", "is_heard", "votes_again"), [(0, False, True), (250, False, False), (250, True, True)]
)
def test_a_vote_lasts_while_a_crowd_may_keep_its_candidate_from_answering(crowd, is_heard, votes_again):
    joiner, expired = Joiner(0, 1, 2, founds=True, expected=2), 3 * WAIT + 1
    joiner.attempt.on_replied(JoinReply(at(0), OUTSIDE, None, 0, attempt=1, crowd=crowd), 0.0)
    assert joiner.is_asked(0, 0.0, candidate=True) is GRANTED
    if is_heard:
        joiner.is_asked(0, expired)
    rival = JoinRequest(Endpoint("0", 1), OTHER, 1, 10, 9, 3, sender_is_candidate=True)
    assert (joiner.attempt.on_requested(rival, expired) is GRANTED) == votes_again
    assert joiner.attempt.on_requested(rival, expired + 8 * WAIT) is GRANTED
