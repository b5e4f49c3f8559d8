"""Members that follow ``RingChange.copies`` restore every copy, and send none twice."""

from collections import Counter
from dataclasses import replace
from itertools import count

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rapid import Endpoint, Evicted, Member, NodeId, View, ViewChange, ViewGap, moved_keys
from rapid.overlay.member import SICK, SKIPPED_KEY
from rapid.views.ring_changes import RingFollower

KEYS = range(40)
ATTRIBUTES = st.fixed_dictionaries(
    {},
    optional={
        "weight": st.sampled_from(["0", "0.5", "3"]),
        "zone": st.sampled_from("abc"),
        "name": st.sampled_from("pqrstu"),
        "draining": st.just("yes"),
        SKIPPED_KEY: st.just(SICK),
    },
)
EVENTS = st.lists(
    st.tuples(st.integers(1, 8), st.sampled_from(["start", "update", "end"]), ATTRIBUTES), max_size=4
)
"""The events of one view. A start at a port that is in use is a restart."""


class Service:
    """Members that hold keys, and do what their ring changes say."""

    def __init__(self, replicas, identity=None):
        self.options = {"replicas": replicas, "identity": identity}
        self.members, self.followers, self.stores = {}, {}, {}
        self.serials, self.view = count(1), None

    def ring(self, view):
        return view.ring(where=lambda member: "draining" not in member.metadata, **self.options)

    def agree(self, events):
        for port, event, metadata in events:
            if event == "update" and port in self.members:
                self.members[port] = replace(self.members[port], metadata=metadata)
                continue
            if gone := self.members.pop(port, None):
                del self.followers[gone.node_id], self.stores[gone.node_id]
            if event != "end":
                node_id = NodeId(next(self.serials).to_bytes(16))
                member = self.members[port] = Member(Endpoint("10.0.0.1", port), node_id, metadata)
                self.stores[node_id] = set()
                self.followers[node_id] = RingFollower(member.endpoint, KEYS, self.ring)
        self.view = View("c" * 32, next(self.serials), "d" * 32, tuple(self.members.values()))

    def follow(self, late=(), gaps=()):
        """Give the view to all but the ``late``, and return how often each key was sent to each member."""
        sent = Counter()
        for node_id, follower in self.followers.items():
            if node_id in late:
                continue
            change = follower.follow(
                ViewGap(self.view, 1) if node_id in gaps else ViewChange(self.view, (), ())
            )
            store = self.stores[node_id]
            sent.update((key, to.node_id) for key in store for to in change.copies.get(key, ()))
            store -= set(change.lost)
        for key, node_id in sent:
            self.stores[node_id].add(key)
        return sent

    def list_wanted(self, keys=KEYS):
        ring = self.ring(self.view)
        return {(key, owner.node_id) for key in keys for owner in ring.owners(key)}

    def list_held(self):
        return {(key, node_id) for node_id, store in self.stores.items() for key in store}

    def write(self):
        for key, node_id in self.list_wanted():
            self.stores[node_id].add(key)


def start(replicas, events, identity=None):
    service = Service(replicas, identity)
    service.agree([*((port, "start", {}) for port in range(1, 5)), *events])
    service.follow()
    service.write()
    return service


@pytest.mark.parametrize("replicas", [1, 2, 3])
@settings(max_examples=40)
@given(identity=st.sampled_from([None, "name"]), views=st.lists(EVENTS, min_size=2, max_size=5))
def test_each_key_with_a_surviving_holder_gets_each_missing_copy_once(replicas, identity, views):
    service = start(replicas, views[0], identity)
    for events in views[1:]:
        wanted, before = service.list_wanted(), service.ring(service.view)
        service.agree(events)
        held = service.list_held()
        restored = service.list_wanted({key for key, _ in held})
        assert service.follow() == dict.fromkeys(restored - held, 1)
        assert service.list_held() == restored
        moved = moved_keys(KEYS, before, service.ring(service.view))
        assert moved.keys() == {key for key, _ in wanted ^ service.list_wanted()}
        service.write()


@settings(max_examples=60)
@given(replicas=st.integers(1, 3), views=st.lists(EVENTS, min_size=3, max_size=5), port=st.integers(1, 4))
def test_a_member_that_has_skipped_views_restores_the_copies_of_all_that_it_holds(replicas, views, port):
    service = start(replicas, [])
    slow = service.members[port].node_id
    for events in views:
        service.agree([event for event in events if event[0] != port or event[1] == "update"])
        service.follow(late=[slow])
    keys = set(service.stores[slow])
    service.follow(gaps=[slow])
    assert service.list_wanted(keys) <= service.list_held()


@pytest.mark.parametrize("replicas", [2, 3])
@pytest.mark.parametrize("joiners", [1, 2, 4, 40])
def test_a_crash_that_is_noticed_after_a_join_loses_no_key(replicas, joiners):
    service = start(replicas, [])
    crashed = service.members[1].node_id
    service.agree([(5 + number, "start", {}) for number in range(joiners)])
    service.follow(late=[crashed])
    service.agree([(1, "end", {})])
    service.follow()
    assert {key for key, _ in service.list_held()} == set(KEYS)


def test_a_sick_holder_sends_only_what_no_other_holds():
    service = start(2, [])
    sick = service.members[1].node_id
    service.agree([(1, "update", {SKIPPED_KEY: SICK})])
    service.follow(late=[sick])
    assert service.list_wanted() <= service.list_held()


def test_a_member_that_returns_from_an_eviction_sends_nothing():
    service = start(2, [])
    follower = service.followers[service.members[1].node_id]
    assert not follower.follow(Evicted("c" * 32, 2, rejoining=True)).copies
    service.agree([(1, "start", {})])
    change = follower.follow(ViewGap(service.view, 1))
    assert change.gained
    assert not change.copies


def test_moved_keys_names_the_owner_that_has_lost_a_key_and_its_successor():
    service = start(2, [])
    before, gone = service.ring(service.view), service.members[1]
    service.agree([(1, "end", {})])
    after = service.ring(service.view)
    assert moved_keys(KEYS, before, after) == {
        key: (gone, after.owners(key)[1]) for key in KEYS if gone in before.owners(key)
    }
