"""The steps by which one member leaves, without the node around them."""

from dataclasses import replace
from math import inf
from random import Random

import pytest

from rapid.detection.alert import Status
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import Endpoint
from rapid.protocol.epoch.audience import VOTERS_TOLD, asked
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.lease.offers import OFFERS
from rapid.protocol.leave_procedure import LINGER, LeaveProcedure, announce
from rapid.protocol.messages import GossipBatch, Leaving
from rapid.protocol.outputs import Send
from rapid.settings import Settings
from tests.protocol.builders import new_context

from .fakes import CLUSTER, named

LAN = Settings.lan(probe_interval=1.5)
HERE = Configuration.of(CLUSTER, 7, map(named, range(5)), LAN.k)
ME = named(0)
WITHOUT_ME = HERE.apply(Cut.of([Removal(ME.endpoint, ME.node_id, left=True)]))


class Leaver:
    """A member that leaves at 100 s, and what it sends."""

    def __init__(self, timeout: float | None = None) -> None:
        self.context = context = new_context(ME.endpoint, LAN, Random(1), {})
        self.outbox = context.outbox
        self.departure = LeaveProcedure(context, 100.0, timeout)

    def asked(self) -> set[Endpoint]:
        """Whom it has asked lately."""
        return {output.to for output in self.outbox.drain() if isinstance(output, Send)}


def test_each_observer_is_asked_once_to_report_the_departure() -> None:
    leaver = Leaver()
    leaver.departure.announce(HERE, ME.node_id)
    sent = leaver.outbox.drain()
    asked = [output.to for output in sent if isinstance(output, Send)]
    assert len(asked) == len(sent) == len(set(asked))
    assert set(asked) == set(HERE.observers(ME.endpoint))
    word = Leaving(ME.endpoint, ME.node_id, CLUSTER, 7)
    assert all(isinstance(output, Send) and output.message == word for output in sent)


def test_each_attempt_asks_other_voters_where_few_members_vote() -> None:
    """The first ones may have failed."""
    voters = [named(number) for number in range(1, 3 * VOTERS_TOLD + 1)]
    few_vote = Configuration.of(CLUSTER, 7, [replace(ME, votes=False), *voters], LAN.k)
    assert few_vote.asks_voters
    leaver, told = Leaver(), list[set[Endpoint]]()
    for attempt in range(4):
        leaver.departure.announce(few_vote, ME.node_id)
        told.append(leaver.asked())
        assert told[-1] == set(asked(few_vote, ME.endpoint, attempt))
    assert set.union(*told[:3]) == set(few_vote.voters)
    assert told[3] == told[0] | set(few_vote.observers(ME.endpoint)), "it may be cut off from the voters"
    announce(ME.endpoint, ME.node_id, few_vote, leaver.outbox)
    assert leaver.asked() == told[0]


def test_the_caller_may_give_it_less_time() -> None:
    assert Leaver(timeout=3.0).departure.due == 103.0


def test_without_agreement_the_procedure_ends_at_the_timeout() -> None:
    leaver = Leaver()
    assert leaver.departure.due == 100.0 + LAN.leave_timeout
    assert not leaver.departure.agreed
    assert not leaver.departure.on_heard(8)
    assert leaver.departure.due == 100.0 + LAN.leave_timeout


def test_after_the_decision_the_leaver_waits_two_probe_intervals_for_another_to_know() -> None:
    leaver = Leaver()
    leaver.departure.on_decided(WITHOUT_ME, 101.0)
    assert leaver.departure.agreed
    assert leaver.departure.due == 101.0 + 2 * LAN.probe_interval
    late = Leaver()
    late.departure.on_decided(WITHOUT_ME, 104.0)
    assert late.departure.due == 100.0 + LAN.leave_timeout, "and no longer than the timeout"


def test_a_member_at_a_version_without_the_leaver_knows_of_the_decision() -> None:
    leaver = Leaver()
    leaver.departure.on_decided(WITHOUT_ME, 101.0)
    assert not leaver.departure.on_heard(7)
    assert leaver.departure.due < inf
    assert leaver.departure.on_heard(8)
    assert leaver.departure.due == inf
    assert leaver.departure.on_heard(9)


def test_a_voter_probes_the_remaining_voters_until_one_of_them_knows_the_decision() -> None:
    leaver = Leaver()
    departure = leaver.departure
    departure.on_decided(WITHOUT_ME, 101.0)
    assert departure.probe_at == inf
    departure.hand_over(WITHOUT_ME, 101.0)
    departure.remind(101.0)
    assert not leaver.asked()
    departure.remind(now := 101.0 + LAN.gossip_interval)
    assert leaver.asked() == set(WITHOUT_ME.voters)
    assert departure.probe_at == now + LAN.probe_timeout / 2
    other_leaver = named(9).endpoint
    assert not departure.on_heard(8, other_leaver)
    assert departure.on_heard(9, other_leaver)
    assert departure.on_heard(8, named(1).endpoint)


@pytest.mark.parametrize(
    ("lease_until", "limit", "due", "probe_at"),
    [(-inf, inf, 102, 101.1), (102, inf, 103, 102.1), (102, 2.5, 102.5, 104.1), (120, inf, 102, 101.1)],
)
def test_the_wait_for_the_lease_leaves_time_for_the_request_within_the_limit(
    lease_until, limit, due, probe_at
):
    leaver = Leaver()
    leaver.context.lease.until = lease_until
    leaver.departure.shorten(100.0, 2.0, limit)
    leaver.departure.shorten(100.0, inf, inf)
    assert (leaver.departure.due, leaver.departure.probe_at) == pytest.approx((due, probe_at))


def test_the_voters_are_probed_twice_per_probe_timeout_before_the_leave_times_out() -> None:
    leaver = Leaver()
    leaver.departure.wake(Epoch(leaver.context, HERE, 100.0), now := leaver.departure.probe_at)
    assert leaver.asked() == set(WITHOUT_ME.voters)
    assert leaver.departure.probe_at == now + LAN.probe_timeout / 2


# -- among many voters

MANY = Configuration.of(CLUSTER, 7, map(named, range(60)), LAN.k)


def list_reminded(view: Configuration) -> set[Endpoint]:
    leaver, successor = Leaver(), view.apply(Cut.of([Removal(ME.endpoint, ME.node_id, left=True)]))
    leaver.departure.hand_over(successor, 101.0)
    leaver.departure.spare_others(view, successor, 101.0)
    for _ in range(9):
        leaver.departure.remind(leaver.departure.probe_at)
    return leaver.asked()


def test_a_leaver_reminds_only_the_voters_that_it_is_connected_to() -> None:
    assert list_reminded(MANY) == set(MANY.subjects(ME.endpoint))


def test_one_of_few_voters_reminds_all_others_since_its_only_voting_subject_may_have_failed() -> None:
    subject = MANY.subjects(ME.endpoint)[0]
    voters = {subject, *sorted(set(MANY.endpoints) - {ME.endpoint, *MANY.subjects(ME.endpoint)})[:3]}
    members = [replace(member, votes=member == ME or member.endpoint in voters) for member in MANY.members]
    assert list_reminded(Configuration.of(CLUSTER, 7, members, LAN.k)) == voters


def test_a_busy_leaver_probes_later_and_less_often() -> None:
    leaver = Leaver()
    departure = leaver.departure
    leaver.context.delays.on_timer(103.5, 104.0)
    departure.wake(Epoch(leaver.context, HERE, 100.0), now := departure.probe_at)
    assert departure.probe_at > now + LAN.probe_timeout
    departure.hand_over(WITHOUT_ME, now)
    assert departure.probe_at > now + LAN.probe_timeout
    departure.remind(now := departure.probe_at)
    assert departure.probe_at > now + LAN.probe_timeout


@pytest.mark.parametrize("has_flooded", [False, True])
def test_a_leaver_counts_as_spare_only_when_it_would_know_of_other_leavers(has_flooded: bool) -> None:
    leaver = Leaver()
    epoch = Epoch(leaver.context, MANY, 0.0)
    epoch.request(ME, Status.LEAVING, 100.0, is_repeated=False)
    epoch.wake(100.2)
    if has_flooded:
        epoch.receive(GossipBatch(named(1).endpoint, CLUSTER, 7), 100.3)
    due = leaver.departure.due
    leaver.departure.check.list_silent = lambda *_: []
    leaver.departure.wake(epoch, due)
    assert (leaver.departure.due == due) is has_flooded


@pytest.mark.parametrize(("left", "works", "lingers"), [(9, True, True), (8, True, False), (9, False, False)])
def test_many_leavers_end_at_different_times_if_the_others_work(left, works, lingers) -> None:
    view = Configuration.of(
        CLUSTER, 7, [*map(named, range(left)), named(20, **{OFFERS: "[]"} if works else {})], LAN.k
    )
    successor = view.apply(
        Cut.of(Removal(one.endpoint, one.node_id, left=True) for one in map(named, range(left)))
    )
    departure = Leaver().departure
    departure.spare_others(view, successor, 100.0)
    departure.on_decided(successor, 100.0)
    assert departure.on_heard(successor.version) is not lingers
    assert (100.0 + LINGER[0] * LAN.lease <= departure.due <= 100.0 + LINGER[1] * LAN.lease) is lingers
