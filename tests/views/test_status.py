"""The status of a member follows from its changes."""

import pytest

from rapid import (
    Change,
    Endpoint,
    Evicted,
    OtherClusterFound,
    QuorumLost,
    QuorumRestored,
    RejoinDelayed,
    RejoinFailed,
    View,
    ViewChange,
    ViewGap,
)
from rapid.views.status import MemberState, MemberStatus

VIEW = View("c" * 32, 3, "0" * 32, ())
FIRST = ViewChange(VIEW, (), ())
LATER = ViewGap(VIEW, 2)
LOST, RESTORED = QuorumLost(3), QuorumRestored(3)
GONE = Evicted("c" * 32, 4, rejoining=True)
LONG, OVER = RejoinDelayed(30.0, "nobody answers"), RejoinFailed("nobody answers")
LARGER = OtherClusterFound(Endpoint("b", 1), "d" * 32, 7, merging=True)
SMALLER = OtherClusterFound(Endpoint("b", 1), "d" * 32, 1, merging=False)


@pytest.mark.parametrize(
    ("changes", "state"),
    [
        ([], MemberState.JOINING),
        ([SMALLER], MemberState.JOINING),
        ([FIRST], MemberState.HEALTHY),
        ([FIRST, SMALLER], MemberState.HEALTHY),
        ([FIRST, LOST], MemberState.QUORUM_LOST),
        ([FIRST, LOST, SMALLER], MemberState.QUORUM_LOST),
        ([FIRST, LOST, RESTORED], MemberState.HEALTHY),
        ([FIRST, LOST, FIRST], MemberState.HEALTHY),
        ([FIRST, LOST, GONE], MemberState.EVICTED),
        ([FIRST, GONE, LOST], MemberState.EVICTED),
        ([FIRST, GONE, LATER], MemberState.HEALTHY),
        ([FIRST, GONE, LONG], MemberState.EVICTED),
        ([FIRST, GONE, LONG, LATER], MemberState.HEALTHY),
        ([FIRST, GONE, LONG, OVER], MemberState.CLOSED),
        ([FIRST, LOST, GONE, LATER, RESTORED], MemberState.HEALTHY),
        ([FIRST, LARGER], MemberState.MERGING),
        ([FIRST, LARGER, LOST], MemberState.MERGING),
        ([FIRST, LARGER, LATER], MemberState.HEALTHY),
    ],
)
def test_each_sequence_of_changes_gives_its_state(changes: list[Change], state: MemberState) -> None:
    found = MemberState.JOINING
    for change in changes:
        found = found.after(change)
    assert found is state


@pytest.mark.parametrize("state", [MemberState.LEAVING, MemberState.CLOSED])
@pytest.mark.parametrize("change", [FIRST, LATER, LOST, RESTORED, GONE, LONG, OVER, LARGER])
def test_a_member_that_leaves_or_has_ended_keeps_that_state(state: MemberState, change: Change) -> None:
    assert state.after(change) is state


def test_the_status_has_the_newest_reason() -> None:
    assert MemberStatus.after(None, []) == MemberStatus(MemberState.JOINING, None)
    assert MemberStatus.after(VIEW, [FIRST, GONE, LONG]) == MemberStatus(
        MemberState.EVICTED, VIEW, LONG.reason
    )


def test_only_a_member_is_ready_and_only_a_closed_one_is_not_live() -> None:
    assert {state for state in MemberState if state.is_ready} == {MemberState.HEALTHY}
    assert {state for state in MemberState if not state.is_live} == {MemberState.CLOSED}
