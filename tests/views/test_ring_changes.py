"""What moves to a member and from it with each view."""

import pickle
import random

import pytest

from rapid import Endpoint, Evicted, Member, NodeId, PlacementError, QuorumLost, View, ViewChange, ViewGap
from rapid.views.hashing import HashRing
from rapid.views.ring_changes import RingChange, RingFollower

KEYS = [f"key {n}" for n in range(300)]


def member(number: int) -> Member:
    return Member(Endpoint("10.0.0.1", number), NodeId(random.Random(number).randbytes(16)))


ME = member(1)


def view(version: int, *numbers: int) -> View:
    return View("c" * 32, version, "d" * 32, tuple(map(member, numbers)))


def change(version: int, *numbers: int) -> ViewChange:
    return ViewChange(view(version, *numbers), (), ())


def moved(follower: RingFollower[str], what: ViewChange | ViewGap | Evicted) -> RingChange[str]:
    found = follower.follow(what)
    assert found is not None
    return found


def mine(*numbers: int) -> set[str]:
    ring = view(1, *numbers).ring()
    return {key for key in KEYS if ring.owner(key) == ME}


def test_what_is_gained_and_lost_adds_up_to_what_is_owned() -> None:
    follower, owned = RingFollower(ME.endpoint, KEYS, View.ring), set[str]()
    for version, numbers in enumerate([(1,), (1, 2), (1, 2, 3, 4), (1, 4), (1, 4, 5)], start=1):
        found = moved(follower, change(version, *numbers))
        assert not owned & set(found.gained)
        assert set(found.lost) <= owned
        owned = owned - set(found.lost) | set(found.gained)
        assert owned == mine(*numbers)
        assert all(found.ring.owner(key) != ME for key in found.lost)
        assert all(found.before.owner(key) != ME for key in found.gained if version > 1)


def test_keys_move_with_a_view_that_updates_a_member() -> None:
    follower = RingFollower(ME.endpoint, KEYS, View.ring)
    moved(follower, change(1, 1, 2))
    heavy = Member(ME.endpoint, ME.node_id, {"weight": "3"})
    found = moved(follower, ViewChange(View("c" * 32, 2, "d" * 32, (heavy, member(2))), (), (), (heavy,)))
    assert len(found.gained) > 50
    assert not found.lost


def test_after_a_gap_all_keys_are_gained_since_others_may_have_owned_them() -> None:
    follower = RingFollower(ME.endpoint, KEYS, View.ring)
    moved(follower, change(1, 1, 2))
    found = moved(follower, ViewGap(view(5, 1, 2, 3), 3))
    assert set(found.gained) == mine(1, 2, 3)
    assert set(found.lost) == mine(1, 2) - mine(1, 2, 3)
    assert not found.before.members


def test_an_evicted_member_owns_nothing() -> None:
    follower = RingFollower(ME.endpoint, KEYS, View.ring)
    assert follower.follow(Evicted("c" * 32, 1)) is None
    moved(follower, change(1, 1, 2))
    assert follower.follow(QuorumLost(1)) is None
    assert set(moved(follower, Evicted("c" * 32, 2, rejoining=True)).lost) == mine(1, 2)
    assert set(moved(follower, ViewGap(view(3, 1, 2), 1)).gained) == mine(1, 2)


def test_with_replicas_a_member_owns_what_it_has_a_copy_of() -> None:
    follower = RingFollower(ME.endpoint, KEYS, lambda view: view.ring(replicas=2))
    assert len(moved(follower, change(1, 1, 2)).gained) == len(KEYS)
    assert 0 < len(moved(follower, change(2, 1, 2, 3)).lost) < len(KEYS)


def test_the_keys_may_be_those_of_the_time() -> None:
    keys: list[str] = []
    follower = RingFollower(ME.endpoint, lambda: keys, View.ring)
    assert moved(follower, change(1, 1)).gained == ()
    keys += KEYS
    assert moved(follower, change(2, 1, 2)).gained == ()
    assert set(moved(follower, change(3, 1, 3)).gained) == mine(1, 3) - mine(1, 2)


def test_an_empty_ring_tells_an_eviction_from_an_unseen_view() -> None:
    follower = RingFollower(ME.endpoint, KEYS, View.ring)
    with pytest.raises(PlacementError, match="previous view"):
        moved(follower, change(1, 1, 2)).before.owner("key")
    with pytest.raises(PlacementError, match="evicted"):
        moved(follower, Evicted("c" * 32, 2, True)).ring.owner("key")


def test_a_view_that_moves_no_key_hashes_none() -> None:
    reads = []
    follower = RingFollower(ME.endpoint, lambda: reads.append(1) or KEYS, View.ring)
    first, second = moved(follower, change(1, 1, 2)), moved(follower, change(2, 1, 2))
    assert (second.gained, second.lost, second.before, len(reads)) == ((), (), first.ring, 1)
    assert set(moved(follower, ViewGap(view(5, 1, 2), 2)).gained) == mine(1, 2)


def test_the_same_members_move_keys_with_other_replicas_or_another_kind_of_ring() -> None:
    class Mine(HashRing):
        def owner(self, key):
            return ME

    members = view(1, 1, 2).members
    for other in (HashRing(members, replicas=2), Mine(members)):
        rings = {1: HashRing(members), 2: other}
        follower = RingFollower(ME.endpoint, KEYS, lambda view, rings=rings: rings[view.version])
        moved(follower, change(1, 1, 2))
        assert set(moved(follower, change(2, 1, 2)).gained) == set(KEYS) - mine(1, 2)


def test_copies_are_gone_but_a_stored_change_keeps_them() -> None:
    change = RingChange(view := View("c" * 32, 1, "d" * 32, ()), view.ring(), view.ring(), (), ("key",))
    assert not hasattr(change, "copies")
    vars(change)["copies"] = frozendict(key=())  # as in a pickle of 0.15.0
    assert pickle.loads(pickle.dumps(change)).copies == {"key": ()}
