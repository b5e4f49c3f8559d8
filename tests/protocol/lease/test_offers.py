"""Offers survive the metadata, and the leases that they announce decide what members hold and wait for."""

from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.protocol.lease.drift import at_least
from rapid.protocol.lease.durations import Durations
from rapid.protocol.lease.offers import OFFERS, Offer, encode_offers, read_offers
from rapid.protocol.lease.own_lease import OwnLease
from rapid.protocol.messages import Lease


def test_offers_are_read_as_they_were_written():
    offers = (
        Offer("shards", 'a"\n€', 2.0, "ab", "cd", 20.0, True, False, (1, 2)),
        Offer("singleton", "", 0.5),
    )
    assert read_offers({OFFERS: encode_offers(offers)}) == offers
    assert encode_offers(offers[1:]) == '[["singleton","",0.5]]'


@pytest.mark.parametrize(
    "text",
    ["", "7", "[7]", '[["a"]]', '[["a",1,2]]', '[["a","b",NaN]]', '[["a","b",-1]]', "[{}]", "[" * 9000],
    ids=lambda text: text[:16],
)
def test_an_invalid_value_offers_nothing(text):
    assert read_offers({OFFERS: text}) == ()


def member(port, lease=None, level=3):
    metadata = {} if lease is None else {OFFERS: encode_offers([Offer("shards", "", lease)])}
    return Member(Endpoint("host", port), NodeId.draw(Random(port), level), metadata)


def configuration(*members):
    return Configuration.of(ClusterId(bytes(16)), 1, members, 10)


def test_members_hold_the_shortest_lease_and_remember_the_longest_until_it_has_ended():
    voter, short, long = member(1), member(2, 4.0), member(3, 24.0)
    durations = Durations(2.0)
    durations.follow(configuration(voter, long), 0.0)
    assert (durations.held, durations.longest) == (24.0, 24.0)
    durations.follow(configuration(voter, short, long), 1.0)
    assert (durations.held, durations.longest) == (4.0, 24.0)
    rest = configuration(voter, short)
    durations.follow(rest, 100.0)
    durations.follow(rest, 100.0 + 24.0)
    assert durations.longest == 24.0
    durations.follow(rest, 100.0 + at_least(24.0))
    assert (durations.held, durations.longest) == (4.0, 4.0)


def test_beside_an_older_release_a_member_holds_its_own_lease():
    durations = Durations(2.0)
    durations.follow(configuration(member(1, level=2), member(2, 1.0)), 0.0)
    assert durations.held == 2.0


def test_a_voter_with_a_short_lease_vouches_only_after_the_longest_one():
    voter, worker = member(1), member(2, 24.0)
    lease = OwnLease(voter.endpoint, 2.0, Random(1))
    lease.begin(configuration(voter, worker), None, 0.0)
    lease.begin(configuration(voter), Cut.of(removed=(Removal(worker.endpoint, worker.node_id),)), 100.0)
    assert lease.former_until == 100.0 + at_least(24.0)


def test_a_shortened_lease_is_renewed_in_time_while_the_long_one_runs_out():
    worker, joiner = member(1, 24.0), member(2, 2.0)
    lease, now = OwnLease(worker.endpoint, 24.0, Random(1)), 0.0
    lease.use(True, now)
    for view in (configuration(worker), configuration(worker, joiner)):
        lease.begin(view, None, now)
        for _ in range(1 if view.size == 1 else 40):
            now = lease.due
            assert now == 0.0 or lease.until - now > 0.3
            keeper, request = lease.ask(now)
            lease.answered(Lease(keeper, view.cluster_id, 1, request.number, 0.0, False, False), now)
    assert now > 24.0
