"""Large rings sort their blocks on demand, with the same result as a sort of everything."""

import copy
import pickle
from random import Random

import pytest

from rapid.overlay import ring_storage, rings
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import Endpoint, Member, NodeId
from tests.overlay.naive import CLUSTER, assert_matches

ADDRESSES = {
    "one host": lambda number: Endpoint("127.0.0.1", 1 + number),
    "one port": lambda number: Endpoint(f"10.0.{number // 250}.{number % 250}", 7400),
    "mixed": lambda number: Endpoint(f"h%dü{number % 7}", 1 + number),
}


def make_members(numbers, address=ADDRESSES["mixed"]):
    rng = Random(1)
    return [
        Member(address(n), NodeId.draw(rng), {"a": "b"} if n % 9 == 0 else {}, n % 5 > 0) for n in numbers
    ]


@pytest.mark.parametrize(("address", "block"), list(zip(ADDRESSES, [1, 32, 200], strict=True)))
def test_cuts_of_unsorted_rings_equal_a_recomputation(address, block, monkeypatch):
    monkeypatch.setattr(ring_storage, "BLOCK", block)  # 1 leaves ranges of keys without an endpoint
    members = make_members(range(340), ADDRESSES[address])
    before = Configuration.of(CLUSTER, 1, members[:300], 4)
    after = before.apply(Cut.of([Removal(one.endpoint, one.node_id) for one in members[:40]], members[300:]))
    assert_matches(after, members[40:], version=2, sample=7)
    assert_matches(before, members[:300], version=1, sample=7)


def test_the_first_query_of_an_unsorted_ring_finds_the_neighbours():
    members = make_members(range(300))
    endpoints, strangers = [one.endpoint for one in members], make_members(range(300, 310))
    orders = rings.rings_of(endpoints, 3)
    ends = [ring.endpoints[at] for ring in orders for at in (0, -1)]
    for endpoint in (*ends, *endpoints[:10], *(one.endpoint for one in strangers)):
        everyone = {*endpoints, endpoint}
        expected = [sorted(everyone, key=lambda one, n=n: rings.ring_keys(one, 3)[n]) for n in range(3)]
        found = Configuration.of(CLUSTER, 1, members, 3).subjects(endpoint)
        assert found == tuple(order[order.index(endpoint) - 1] for order in expected)


def test_equal_keys_are_ordered_by_endpoint():
    endpoints = [Endpoint("h", port) for port in range(400, 0, -1)]
    assert ring_storage.Ring.unsorted([0] * 400, endpoints).endpoints == endpoints[::-1]


def test_a_member_sorts_only_the_blocks_around_itself(monkeypatch):
    members, sizes, sort = make_members(range(2000)), [], ring_storage.sort_by_keys
    for home in (rings, ring_storage):
        monkeypatch.setattr(home, "sort_by_keys", lambda *given: sizes.append(len(given[2])) or sort(*given))
    configuration = Configuration.of(CLUSTER, 1, members, 10)
    me = members[0].endpoint
    assert len(configuration.subjects(me)) == len(configuration.observers(me)) == 10
    assert sum(sizes) < 2 * len(members)


@pytest.mark.parametrize("duplicate", [copy.deepcopy, lambda ring: pickle.loads(pickle.dumps(ring))])
def test_an_unsorted_ring_can_be_copied(duplicate):
    ring = rings.rings_of([one.endpoint for one in make_members(range(300))], 2)[1]
    assert duplicate(ring).endpoints == ring.endpoints
