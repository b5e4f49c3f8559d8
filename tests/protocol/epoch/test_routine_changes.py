"""When one member offers its writes, and when a voter proposes writes and updates."""

from dataclasses import replace

import pytest

from rapid.detection.alert import Alert, Status
from rapid.overlay import memory_size
from rapid.overlay.agreed_values import Value
from rapid.overlay.cut import Cut
from rapid.protocol.epoch import writes
from rapid.protocol.epoch.proposer import ROUTINE_WAIT
from tests.protocol.epoch.test_epoch_alone import ALL, LAN, Alone
from tests.protocol.fakes import named
from tests.protocol.harness import at

A, B, C = (Value(name, 1, b"1") for name in "abc")
GATHER = LAN.batch_idle_window
QUIET = ROUTINE_WAIT * LAN.batch_idle_window


def turn_of(alone):
    return alone.view.voter_index(at(0)) * LAN.coordinator_stagger


def proposes_at(alone, when):
    """Return the proposal that is made at this time, and not before."""
    alone.run(when - 0.001)
    assert alone.epoch.agreement.proposal is None
    alone.run(when + 0.001)
    return alone.epoch.agreement.proposal


def test_writes_at_about_the_same_time_share_a_cut_and_are_passed_on():
    alone = Alone(5)
    assert alone.epoch.due == float("inf"), "an idle epoch does not wake"
    alone.hears(1.0, writes=(A,))
    alone.hears(1.0 + GATHER / 2, writes=(A, B))
    assert proposes_at(alone, 1.0 + 1.5 * GATHER + turn_of(alone)) == Cut.of(writes=[A, B])
    alone.run(1.9)
    assert [write for batch in alone.received_by(at(2)) for write in batch.writes] == [A, B]
    assert not any(batch.writes for batch in alone.received_by(at(1))), "it has sent them"


@pytest.mark.parametrize("asked_at", [None, 0.0, 5.0])
def test_own_writes_wait_for_the_alerts_that_the_view_change_has_discarded(asked_at):
    alone = Alone(1)
    alone.context.writes.add(A, None)
    if asked_at is None:
        alone.enter_next_epoch(0.0)
    else:
        alone.epoch.offer_writes(asked_at)
    assert proposes_at(alone, (asked_at or LAN.batch_max_delay) + GATHER) == Cut.of(writes=[A])


def test_a_voter_offers_a_write_once():
    alone = Alone(5)
    alone.context.writes.add(A, None)
    alone.epoch.offer_writes(1.0)
    alone.run(5.0)
    assert [batch.writes for batch in alone.received_by(at(1)) if batch.writes and not batch.complete] == [
        (A,)
    ]


def test_a_non_voter_resends_a_write_to_each_voter_in_turn_and_backs_off_after_each_round():
    alone = Alone(10, voters=2, me=9)
    alone.context.writes.add(A, None)
    alone.epoch.offer_writes(1.0)
    alone.run(1.5)
    alone.sent.clear()
    alone.run(14.0)
    pause, longest = LAN.join_attempt_timeout, 5 * LAN.probe_interval
    assert [when - 1.0 for when, _ in alone.sent] == [step * pause for step in (1, 2, 3, 5, 7, 11)]
    assert [sent.to for _, sent in alone.sent] in ([at(0), at(1)] * 3, [at(1), at(0)] * 3)
    batch = alone.sent[0][1].message
    assert (batch.sender, batch.cluster_id, batch.version, batch.writes) == (
        at(9),
        alone.view.cluster_id,
        7,
        (A,),
    )
    alone.run(30.0)
    assert alone.sent[-1][0] - alone.sent[-2][0] == longest
    alone.context.writes.withdraw(A)
    alone.run(40.0)
    assert alone.epoch.due == float("inf")


def test_stale_writes_are_rejected_and_only_those_of_others_are_dropped_for_lack_of_room(monkeypatch):
    monkeypatch.setattr(writes, "WRITES_ROOM", 2 * memory_size.of_value(A))
    alone, mine = Alone(5), Value("m", 1, b"1")
    alone.hears(writes=(Value("a", 2, b""), Value("b", 2, b""), A, B, C, C))
    assert (alone.stats["rejected:inapplicable_write"], alone.stats["dropped:write"]) == (2, 2)
    alone.context.writes.add(mine, None)
    alone.epoch.offer_writes(1.0)
    assert proposes_at(alone, 1.0 + GATHER + turn_of(alone)) == Cut.of(writes=[A, B, mine])


# -- beside an unstable member


def blocked(**options):
    alone = Alone(**options) if options else Alone.first_voter()
    alone.hears(0.0, alerts=(alone.down(3, ALL >> 5),))
    return alone


def update(alone, number=2):
    return Alert(None, replace(alone.member(number), metadata={"role": "cache"}), Status.UPDATED, ALL)


@pytest.mark.parametrize("lag", [0.0, 0.01])
def test_a_write_or_an_update_passes_when_alerts_have_stopped(lag):
    for change in ({"writes": (A,)}, {"alerts": (update(Alone()),)}):
        alone = blocked()
        alone.context.delays.on_timer(0.5 - lag, 0.5)
        delay = alone.context.delays.gossip_pause(0.5)
        alone.hears(0.5, **change)
        assert proposes_at(alone, 0.5 + QUIET + delay).is_routine


def test_a_stream_of_alerts_delays_a_write_for_one_batch_at_most():
    alone, now = blocked(), 0.1
    alone.hears(now, writes=(A,))
    while (now := now + QUIET / 2) < 0.09 + LAN.batch_max_delay:
        alone.run(now)
        alone.hears(now, alerts=(Alert(None, named(round(1000 * now)), Status.UP, 1),))
    assert proposes_at(alone, 0.1 + LAN.batch_max_delay) == Cut.of(writes=[A])


@pytest.mark.parametrize("is_routine", [True, False])
def test_a_voter_stops_waiting_when_another_has_proposed_a_routine_cut(is_routine):
    alone = blocked()
    alone.hears(0.5, alerts=(update(alone),))
    cut = Cut.of(updated=[update(alone).subject]) if is_routine else Cut.of((), [named(1)])
    alone.hears(0.5, proposals=(cut,))
    assert alone.epoch.agreement.proposal == (cut if is_routine else None)


def test_non_voters_do_not_hurry():
    alone = blocked(voters=5, me=9)
    alone.hears(0.1, writes=(A,))
    alone.run(0.2 + LAN.batch_max_delay)
    assert not alone.epoch.detector.routine.is_hurried


def test_a_failure_alone_hurries_nothing():
    alone = blocked()
    alone.run(0.2 + LAN.batch_max_delay)
    assert not alone.epoch.detector.routine.is_hurried


def test_in_a_large_cluster_a_member_leaves_the_hurried_cut_to_the_root_at_first():
    alone = Alone(60, me=9)
    alone.hears(0.0, alerts=(alone.down(3, ALL >> 5), update(alone)), collected=True)
    alone.run(QUIET + LAN.fast_round_timeout - 0.01)
    assert not alone.epoch.detector.routine.is_hurried
    alone.hears(QUIET + LAN.fast_round_timeout, alerts=(update(alone),))  # the root's observers flood
    alone.run(QUIET + 3 * LAN.fast_round_timeout)
    assert alone.epoch.detector.routine.is_hurried


def test_two_members_wait_for_each_others_writes_too():
    alone = Alone(2)
    alone.hears(1.0, writes=(A,))
    assert proposes_at(alone, 1.0 + GATHER + turn_of(alone)) == Cut.of(writes=[A])


def test_non_voters_begin_to_resend_at_different_voters():
    first = set()
    for me in range(3, 10):
        alone = Alone(10, voters=3, me=me)
        alone.context.writes.add(A, None)
        alone.epoch.offer_writes(1.0)
        alone.run(1.0 + LAN.join_attempt_timeout)
        first.add(alone.sent[-1][1].to)
    assert len(first) > 1
