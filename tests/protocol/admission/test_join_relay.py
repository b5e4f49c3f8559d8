"""Joiners whose requests a member has passed on, and who wait for the result."""

import pytest

from rapid.overlay import memory_size
from rapid.overlay.member import Member
from rapid.protocol.admission import join_relay
from rapid.protocol.admission.join_relay import JoinRelay, RelayedJoiner
from tests.protocol.harness import at
from tests.support.node_ids import id_of


def relayed(number: int, version: int = 1, life: int = 0) -> RelayedJoiner:
    return RelayedJoiner(Member(at(number), id_of(life)), version, f"way to {number}")


def test_relayed_joiners_are_released_with_the_next_epoch_in_order_of_arrival() -> None:
    sponsorship = JoinRelay()
    for number, version in ((3, 1), (1, 2), (2, 1)):
        assert sponsorship.add(relayed(number, version), 0.0)
    assert [taken.member.endpoint for taken in sponsorship.take(2)] == [at(3), at(2)]
    assert [taken.member.endpoint for taken in sponsorship.take(2)] == []
    assert [taken.member.endpoint for taken in sponsorship.take(3)] == [at(1)]


def test_a_newer_process_replaces_the_older() -> None:
    sponsorship = JoinRelay()
    older, newer = relayed(1), relayed(1, life=1)
    assert sponsorship.add(older, 0.0)
    assert sponsorship.add(newer, 0.0)
    assert sponsorship.relayed(at(1), older.member.node_id) is None
    assert sponsorship.relayed(at(1), newer.member.node_id) == newer
    assert sponsorship.take(2) == [newer]


def test_the_number_of_relayed_joiners_is_limited_until_some_are_released() -> None:
    sponsorship = JoinRelay(room=3 * memory_size.JOINER)
    for _ in range(3):
        assert all(sponsorship.add(relayed(number), 0.0) for number in range(3))
        assert not sponsorship.add(relayed(3), 0.0)
        assert sponsorship.add(relayed(2, life=1), 0.0), "it takes no more than the one before it"
        assert len(sponsorship.take(2)) == 3


def test_the_memory_of_relayed_joiners_is_counted_to_the_byte() -> None:
    sponsorship = JoinRelay(room=memory_size.JOINER + memory_size.METADATA + memory_size.ENTRY + 7)
    joiner = relayed(1).member
    assert not sponsorship.add(RelayedJoiner(Member(at(2), joiner.node_id, {"four": "four"}), 1, None), 0.0)
    assert sponsorship.add(RelayedJoiner(Member(at(1), joiner.node_id, {"four": "for"}), 1, None), 0.0)
    assert not sponsorship.add(RelayedJoiner(Member(at(1), joiner.node_id, {"four": "four"}), 1, None), 0.0)


def test_the_number_of_requests_relayed_in_a_second_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(join_relay, "RELAYS", 2)
    sponsorship = JoinRelay(room=3 * memory_size.JOINER)
    assert [sponsorship.add(relayed(number), 5.0) for number in range(3)] == [True, True, False]
    assert not sponsorship.add(relayed(2), 5.999)
    assert sponsorship.add(relayed(2), 6.0)
    assert not sponsorship.add(relayed(3), 6.0), "there is no room, and that costs nothing of the second"
    assert sponsorship.add(relayed(2), 6.0)
    assert not sponsorship.add(relayed(2), 6.999)
    assert sponsorship.add(relayed(2), 7.0)


def test_requests_that_go_to_no_other_member_are_limited_by_memory_only(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(join_relay, "RELAYS", 1)
    relay = JoinRelay(room=3 * memory_size.JOINER)
    assert relay.add(relayed(0), 5.0, forwarded=False)
    assert relay.add(relayed(1), 5.0)
    assert not relay.add(relayed(2), 5.0)
    assert relay.add(relayed(2), 5.0, forwarded=False)
    assert not relay.add(relayed(3), 5.0, forwarded=False)
