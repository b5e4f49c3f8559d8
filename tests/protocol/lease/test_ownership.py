"""The rules "count", "continue" and "begin" of docs/internals/ownership.md, for the items of one member."""

import gc
from math import inf

import pytest

from rapid.protocol.lease.drift import DRIFT
from rapid.protocol.lease.ownership import Loss, Ownership

T = 2.0
WAIT = T * (1 + DRIFT)


def settled() -> Ownership[str]:
    """Has a and b since version 5, which is settled, and a lease until 10."""
    made: Ownership[str] = Ownership(T)
    made.follow("c", 5, ["a", "b"], 0.0, skipped=False)
    made.on_renewed("c", 5, 10.0, settled=True)
    return made


@pytest.fixture
def mine() -> Ownership[str]:
    return settled()


def test_nothing_is_free_without_a_lease() -> None:
    made: Ownership[str] = Ownership(T)
    made.follow("c", 5, ["a"], 0.0, skipped=False)
    assert made.free(100.0) == []
    assert made.due(1.0) == WAIT


def test_the_items_of_a_settled_version_are_free_until_the_lease_ends(mine: Ownership[str]) -> None:
    assert mine.free(0.1) == ["a", "b"]
    assert mine.due(0.1) == 10.0
    assert mine.free(10.0) == []
    assert mine.due(10.0) == inf


def test_without_releases_a_new_owner_waits_for_a_lease_and_the_drift(mine: Ownership[str]) -> None:
    assert mine.follow("c", 6, ["a", "b", "new"], 3.0, skipped=False) == []
    mine.on_renewed("c", 6, 10.0, settled=False)
    assert mine.free(3.0 + T) == ["a", "b"]
    assert mine.due(3.0) == 3.0 + WAIT
    assert mine.free(3.0 + WAIT) == ["a", "b", "new"]


def test_the_wait_begins_with_the_first_of_the_versions_that_give_the_item(mine: Ownership[str]) -> None:
    mine.follow("c", 6, ["new"], 3.0, skipped=False)
    mine.follow("c", 7, ["new"], 4.0, skipped=False)
    assert mine.free(3.0 + WAIT) == ["new"]


def test_an_item_is_free_when_any_version_since_it_came_is_settled(mine: Ownership[str]) -> None:
    mine.follow("c", 6, ["new"], 3.0, skipped=False)
    mine.follow("c", 7, ["new", "newer"], 3.0, skipped=False)
    mine.on_renewed("c", 6, 9.0, settled=True)
    assert mine.free(3.1) == ["new"]


def test_a_settled_version_that_was_not_followed_yet_frees_nothing(mine: Ownership[str]) -> None:
    mine.follow("c", 6, ["new"], 3.0, skipped=False)
    mine.on_renewed("c", 7, 9.0, settled=True)
    assert mine.free(3.1) == []
    mine.follow("c", 7, ["new"], 3.2, skipped=False)
    assert mine.free(3.2) == ["new"]


def test_a_lease_counts_once_its_version_was_followed(mine: Ownership[str]) -> None:
    """Else it would prolong work on an item that this version takes away."""
    mine.on_renewed("c", 6, 12.0, settled=False)
    assert mine.until == 10.0
    assert mine.follow("c", 6, ["b"], 9.0, skipped=False) == ["a"]
    assert mine.until == 12.0


def test_after_skipped_versions_all_work_ends_and_begins_anew(mine: Ownership[str]) -> None:
    assert mine.follow("c", 8, ["a", "b"], 3.0, skipped=True) == ["a", "b"]
    mine.on_renewed("c", 8, 9.0, settled=False)
    assert mine.free(3.0) == []
    assert mine.free(3.0 + WAIT) == ["a", "b"]


def test_another_cluster_has_settled_nothing(mine: Ownership[str]) -> None:
    mine.on_renewed("c", 9, 9.0, settled=True)
    assert mine.follow("other", 10, ["a"], 3.0, skipped=False) == ["a", "b"]
    mine.on_renewed("other", 10, 9.0, settled=False)
    assert mine.free(3.0) == []


def test_an_evicted_member_owns_nothing(mine: Ownership[str]) -> None:
    assert mine.lose_all() == ["a", "b"]
    assert mine.free(1.0) == []


def test_later_leases_extend_lost_work_by_the_granted_time_at_most() -> None:
    mine = settled()
    assert mine.follow("c", 6, ["b"], 9.0, skipped=False, granted=5.0) == ["a"]
    loss = mine.loss
    assert loss.until == 10.0
    mine.on_renewed("c", 6, 12.0, settled=False)
    assert loss.until == 12.0
    mine.follow("c", 7, ["b"], 11.0, skipped=False, granted=5.0)
    mine.on_renewed("c", 7, 20.0, settled=False)
    assert (loss.until, mine.until) == (15.0, 20.0)


def test_an_extension_stops_with_a_view_that_does_not_announce_it() -> None:
    for version, skipped, granted in ((7, False, 0.0), (9, True, 5.0)):
        mine = settled()
        mine.follow("c", 6, [], 9.0, skipped=False, granted=5.0)
        loss = mine.loss
        mine.on_renewed("c", version, 12.0, settled=False)
        mine.follow("c", version, [], 9.5, skipped=skipped, granted=granted)
        assert loss.until == 10.0


def test_a_new_owner_waits_for_the_announced_hand_off_time_too(mine: Ownership[str]) -> None:
    mine.follow("c", 6, ["new"], 3.0, skipped=False, handoffs={"p": 9.0})
    mine.on_renewed("c", 6, 99.0, settled=False)
    assert mine.due(3.0) == pytest.approx(3.0 + WAIT + 11.0)


def test_a_hand_off_frees_only_the_claim_that_its_version_names() -> None:
    mine = settled()
    mine.follow("c", 6, ["x", "y"], 3.0, skipped=False)
    assert not mine.receive("c", 5, "x"), "it was meant for an earlier term"
    assert not mine.receive("c", 7, "x")
    assert not mine.receive("other", 6, "x")
    assert not mine.receive("c", 6, "a")
    assert mine.free(3.0) == []
    assert mine.receive("c", 6, "x")
    assert mine.free(3.0) == ["x"]
    mine.follow("c", 9, ["x"], 4.0, skipped=True)
    assert not mine.receive("c", 6, "x"), "it has worked on it since"
    assert mine.receive("c", 9, "x"), "skipped views do not matter"


def test_no_hand_off_is_taken_for_a_version_in_which_an_earlier_block_may_have_worked() -> None:
    mine = Ownership(T, ("c", 5))
    mine.follow("c", 5, ["x"], 0.0, skipped=False)
    assert not mine.receive("c", 5, "x")
    mine.follow("c", 6, ["x"], 0.0, skipped=False)
    assert mine.receive("c", 6, "x")


def waiting(losers=("p",)) -> Ownership[str]:
    """Has x and y since version 6, at time 3. The members p and q may keep items for 9 s."""
    mine = settled()
    mine.follow("c", 6, ["x", "y"], 3.0, skipped=False, handoffs={"p": 9.0, "q": 9.0}, losers=losers)
    mine.on_renewed("c", 6, 99.0, settled=False)
    return mine


def test_only_members_that_have_lost_items_are_awaited() -> None:
    assert waiting().awaited(3.0) == {"p": 3.0 + WAIT}
    assert list(waiting(None).awaited(3.0)) == ["p", "q"]
    assert waiting(["crashed"]).free(3.0 + WAIT) == ["x", "y"]


def test_a_former_loser_is_awaited_until_a_version_is_settled() -> None:
    for is_settled, awaited in ((False, ["p"]), (True, [])):
        mine = waiting()
        mine.on_renewed("c", 6, 99.0, settled=is_settled)
        mine.follow("c", 7, ["z"], 4.0, skipped=False, handoffs={"p": 9.0}, losers=["crashed"])
        assert list(mine.awaited(4.0)) == awaited


def test_after_skipped_versions_everybody_is_awaited() -> None:
    mine = settled()
    mine.follow("c", 9, ["x"], 3.0, skipped=True, handoffs={"p": 9.0}, losers=[])
    assert list(mine.awaited(3.0)) == ["p"]


def test_an_answer_frees_the_items_that_it_does_not_name_after_one_lease() -> None:
    mine = waiting()
    mine.holds_only("p", "c", 6, ["y"])
    assert mine.free(3.0 + T) == []
    assert mine.free(3.0 + WAIT) == ["x"]
    mine.holds_only("p", "c", 6, [])
    assert (mine.free(3.0 + WAIT), mine.awaited(3.0)) == (["x", "y"], {})


@pytest.mark.parametrize("answer", [("p", "c", 5), ("p", "c", 7), ("p", "other", 6), ("q", "c", 6)])
def test_an_answer_counts_only_for_the_versions_of_the_claim(answer) -> None:
    """In an earlier version it still had the item. In a later one it may have passed it to another owner."""
    mine = waiting()
    mine.holds_only(*answer, [])
    assert mine.free(3.0 + WAIT) == []


def test_a_holder_is_awaited_for_one_lease_after_its_removal() -> None:
    mine = waiting()
    mine.follow("c", 7, ["x", "y"], 5.0, skipped=False, handoffs={"q": 9.0}, losers=[])
    assert mine.free(5.0 + T) == []
    assert mine.free(5.0 + WAIT) == ["x", "y"]


def test_a_hand_off_skips_an_owner_only_while_that_cannot_begin() -> None:
    mine = settled()
    mine.follow("c", 6, [], 9.0, skipped=False, granted=5.0)
    loss = mine.loss
    assert mine.may_hand_off(loss, 99.0), "nobody is skipped"
    mine.follow("c", 7, [], 9.0, skipped=False, granted=5.0)
    assert mine.may_hand_off(loss, 15.0 - WAIT - 0.01)
    assert not mine.may_hand_off(loss, 15.0 - WAIT + 0.01)


def test_items_that_are_lost_over_a_gap_get_no_extension(mine: Ownership[str]) -> None:
    mine.follow("c", 9, [], 9.0, skipped=True, granted=5.0)
    mine.on_renewed("c", 9, 12.0, settled=False)
    assert (mine.loss.until, mine.loss.limit) == (10.0, 10.0)


def test_a_version_that_another_cluster_has_settled_clears_no_holder(mine: Ownership[str]) -> None:
    mine.follow("other", 1, ["x"], 3.0, skipped=False, handoffs={"p": 9.0})
    assert list(mine.awaited(3.0)) == ["p"]


def test_received_items_keep_the_versions_of_their_own_claims(mine: Ownership[str]) -> None:
    mine.follow("c", 6, ["x"], 3.0, skipped=False)
    mine.follow("c", 7, ["x", "y"], 3.0, skipped=False)
    assert mine.receive("c", 6, "x")
    assert mine.receive("c", 7, "y")
    assert not mine.receive("c", 6, "y")


def test_views_leave_nothing_behind_although_a_hand_off_may_take_a_day():
    def count_losses():
        gc.collect()
        return sum(type(one) is Loss for one in gc.get_objects())

    ownership, before = Ownership(4.0), count_losses()
    for version in range(1, 100):
        ownership.follow("cluster", version, ["job"], version, skipped=False, granted=86_400.0)
        ownership.on_renewed("cluster", version, version + 4.0, settled=True)
    assert count_losses() <= before + 1
