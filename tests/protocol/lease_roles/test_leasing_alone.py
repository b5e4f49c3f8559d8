"""What one member does with each message about leases."""

from dataclasses import replace
from random import Random
from unittest.mock import Mock

import pytest

from rapid.overlay.agreed_values import AgreedValues, Value
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.lease.drift import at_least, at_most
from rapid.protocol.lease.offers import OFFERS
from rapid.protocol.lease.renewal import KEEPERS, MOMENT
from rapid.protocol.lease_roles.leasing import Leasing
from rapid.protocol.messages import Lease, LeaseGrant, LeaseMessage, LeaseQuery, LeaseRequest, Probe
from rapid.protocol.outputs import LeaseRenewed, Notify, Output, Rejected, Reply, Send
from tests.protocol.builders import new_context
from tests.protocol.harness import at
from tests.protocol.process import LAN, state_of
from tests.protocol.situations import HERE


class Holder:
    """A member that does exclusive work since 0 s, and has not released its view."""

    def __init__(self, size: int = 3, *, keeps: bool = False) -> None:
        self.view = mine = state_of(size).configuration
        ordered = [one.endpoint for one in sorted(mine.members, key=lambda one: one.node_id)]
        self.keeper, self.me = ordered[0], ordered[0 if keeps else -1]
        self.context = new_context(self.me, LAN, Random(1), {})
        self.context.lease.use(True, 0.0)
        self.context.lease.begin(mine, None, 0.0)
        self.epoch = Epoch(self.context, mine, 0.0)
        self.leasing = Leasing(self.context, self.epoch)

    def hears(self, message: LeaseMessage, now: float = 0.0) -> list[Output]:
        self.leasing.receive(message, now)
        return self.context.outbox.drain()

    def wake(self) -> list[Output]:
        self.leasing.wake(self.leasing.due)
        return self.context.outbox.drain()

    def request(self) -> int:
        """Have it ask the keeper; return the number of the request."""
        [output] = self.wake()
        assert isinstance(output, Send)
        assert isinstance(output.message, LeaseRequest)
        assert output.to == self.keeper
        return output.message.number

    def grant(self, now: float) -> LeaseGrant:
        """Its answer to query 5."""
        output, *_ = self.hears(LeaseQuery(self.keeper, HERE, 7, 5, LAN.lease), now)
        assert isinstance(output, Send)
        assert isinstance(output.message, LeaseGrant)
        assert output.to == self.keeper
        return output.message


def renewed(*, settled: bool, installed: bool) -> list[Output]:
    return [Notify(LeaseRenewed(HERE, 7, at_most(LAN.lease), settled, installed))]


def test_a_version_stays_settled_when_an_older_answer_comes_later() -> None:
    holder = Holder()
    number = holder.request()
    for said, told in ((False, False), (True, True), (False, True)):
        answer = Lease(holder.keeper, HERE, 7, number, 0.0, said, said)
        assert holder.hears(answer) == renewed(settled=told, installed=told)
    assert holder.hears(replace(answer, number=number + 1)) == []


def test_a_member_that_departs_neither_asks_for_a_lease_nor_takes_one() -> None:
    holder = Holder()
    number = holder.request()
    holder.leasing.departs = True
    assert (
        holder.hears(
            Lease(holder.keeper, HERE, 7, number, 0.0, version_is_settled=True, version_is_installed=True)
        )
        == []
    )
    due = holder.leasing.due
    assert holder.grant(due).request == 0
    assert holder.wake() == []
    assert holder.leasing.due == due + LAN.lease


def test_a_grant_says_how_long_former_members_may_work_and_carries_a_request_that_is_due() -> None:
    holder = Holder()
    number = holder.request()
    former = at_least(LAN.lease) - 0.01
    assert holder.grant(0.01) == LeaseGrant(holder.me, HERE, 7, 5, True, False, former, 0, former)
    assert holder.grant(9.0) == LeaseGrant(holder.me, HERE, 7, 5, True, False, 0.0, number + 1, 0.0)


def test_a_member_that_has_voted_grants_nothing() -> None:
    holder = Holder()
    holder.epoch.agreement.propose(Cut.of(), 0.0)
    holder.context.outbox.drain()
    assert not holder.grant(0.0).granted


def test_a_keeper_that_waits_is_told_of_the_release_once_and_that_is_no_grant() -> None:
    holder = Holder()
    holder.grant(9.0)
    holder.leasing.on_released(9.0)
    holder.context.lease.release(HERE, 7)
    holder.leasing.on_released(9.0)
    holder.leasing.on_released(9.0)
    told = LeaseGrant(
        holder.me, HERE, 7, 5, granted=False, sender_has_released=True, former=0.0, recalled=0.0
    )
    assert holder.context.outbox.drain() == [Send(holder.keeper, told)]


@pytest.mark.parametrize("kind", [LeaseRequest, LeaseQuery])
def test_a_lease_of_another_duration_is_rejected(kind: type[LeaseRequest | LeaseQuery]) -> None:
    assert Holder().hears(kind(at(1), HERE, 7, 5, 9.0)) == [
        Notify(Rejected("lease_of_other_duration", at(1)))
    ]


def test_a_grant_that_nobody_asked_for_has_no_effect() -> None:
    assert (
        Holder().hears(LeaseGrant(at(1), HERE, 7, 5, granted=True, sender_has_released=True, former=0.0))
        == []
    )


def test_the_only_member_is_its_own_keeper_and_voter() -> None:
    holder = Holder(1)
    assert holder.wake() == renewed(settled=False, installed=True)
    holder.context.lease.release(HERE, 7)
    holder.leasing.on_released(0.0)
    outputs = [output for _ in range(12) for output in holder.wake()]
    events = [output.event for output in outputs if isinstance(output, Notify)]
    assert len(events) == len(outputs)
    assert any(isinstance(event, LeaseRenewed) and event.settled for event in events)


def test_a_keeper_asks_silent_voters_again_when_that_is_due() -> None:
    holder = Holder(keeps=True)
    queries = holder.wake()
    assert len(queries) == 2
    holder.context.lease.postpone(0.0)  # it asks no other keeper meanwhile
    assert holder.wake() == [], "there is no further voter"
    holder.leasing.wake(holder.leasing.due - 0.01)
    assert holder.context.outbox.drain() == []
    assert sorted(map(repr, holder.wake())) == sorted(map(repr, queries))


def test_a_voter_grants_nothing_during_an_embargo() -> None:
    holder = Holder()
    holder.context.embargo.until = 5.0
    assert [holder.grant(now).granted for now in (4.9, 5.0)] == [False, True]


def test_a_voter_that_was_suspended_grants_nothing_until_it_has_dealt_with_that() -> None:
    holder = Holder()
    holder.context.gossip = holder.epoch.gossip
    holder.context.install(holder.view)
    holder.context.absence.on_late_input(0.0, 30.0)
    assert not holder.grant(30.0).granted


@pytest.mark.parametrize("reason", [None, "restored", "gap"])
def test_a_member_takes_no_lease_while_it_needs_a_new_view(reason: str | None) -> None:
    holder = Holder()
    number = holder.request()
    if reason == "restored":
        holder.context.restored_in = holder.view
    if reason == "gap":  # its agreed values may be outdated
        holder.context.install(
            Configuration.of(HERE, 7, holder.view.members, LAN.k, AgreedValues([Value("a", 1, b"x")]))
        )
        holder.context.absence.begin_era()
    holder.hears(
        Lease(holder.keeper, HERE, 7, number, 0.0, version_is_settled=True, version_is_installed=True), 0.1
    )
    assert (holder.context.lease.until > 0.1) == (reason is None)


@pytest.mark.parametrize(
    ("keeps", "is_request", "tells"), [(False, True, True), (True, True, False), (False, False, False)]
)
def test_a_further_keeper_tells_its_version_to_a_member_that_is_behind(keeps, is_request, tells) -> None:
    holder = Holder(keeps=keeps)
    holder.context.install(holder.view)
    holder.context.gossip = holder.epoch.gossip
    behind = next(one for one in holder.view.endpoints if one != holder.me)
    for sender in (behind, at(99)):
        holder.leasing.on_late((LeaseRequest if is_request else LeaseQuery)(sender, HERE, 6, 5, LAN.lease))
    sent = [(one.to, type(one.message)) for one in holder.context.outbox.drain()]
    assert sent == [(behind, Probe)] * tells


def test_a_member_asks_a_little_after_the_embargo_since_the_voters_learned_of_it_later() -> None:
    holder = Holder()
    holder.context.embargo.restart(0.0)
    assert holder.wake() == []
    assert holder.leasing.due == holder.context.embargo.until + MOMENT * LAN.lease
    holder.request()


def test_a_query_shows_that_leases_are_needed() -> None:
    holder = Holder()
    holder.context.lease.use(False, 0.0)
    holder.grant(5.0)
    assert holder.context.lease.is_needed(5.0)


def test_a_member_takes_a_lease_from_the_end_of_the_embargo_on() -> None:
    holder = Holder()
    answer = Lease(
        holder.keeper, HERE, 7, holder.request(), 0.0, version_is_settled=True, version_is_installed=True
    )
    holder.context.embargo.until = 0.5
    assert holder.hears(answer, 0.4) == []
    assert holder.hears(answer, 0.5) == renewed(settled=True, installed=True)


@pytest.mark.parametrize(("has_voted", "keepers"), [(False, 1), (True, 0)])
def test_a_member_that_has_voted_adds_no_keeper(has_voted: bool, keepers: int) -> None:
    holder = Holder(5)
    holder.hears(
        Lease(
            holder.keeper, HERE, 7, holder.request(), 0.0, version_is_settled=True, version_is_installed=True
        )
    )
    if has_voted:
        holder.epoch.agreement.propose(Cut.of(), 0.0)
        holder.context.outbox.drain()
    holder.request()
    assert len([one for one in holder.wake() if not one.message.relay]) == keepers


def test_a_further_keeper_is_answered_on_its_own_connection_and_the_first_voter_is_still_asked() -> None:
    holder = Holder()
    [other] = set(holder.view.endpoints) - {holder.me, holder.keeper}
    holder.leasing.receive(LeaseQuery(other, HERE, 7, 5, LAN.lease), 0.0, "connection")
    grant, request = holder.context.outbox.drain()
    assert (type(grant), grant.message.request) == (Reply, 0)
    assert (request.to, type(request.message)) == (holder.keeper, LeaseRequest)
    holder.leasing.receive(LeaseQuery(holder.keeper, HERE, 7, 5, LAN.lease), 0.0, "connection")
    assert [type(one) for one in holder.context.outbox.drain()] == [Send]


@pytest.mark.parametrize(("votes", "relay"), [(True, True), (False, False)])
def test_a_lease_is_passed_on_until_it_is_due_for_renewal_and_then_the_next_one(votes, relay) -> None:
    holder = Holder()
    holder.epoch.votes = votes  # up to eight members of 0.12.0 ask a member without a vote like a keeper
    first = Lease(
        holder.keeper, HERE, 7, holder.request(), 0.0, version_is_settled=True, version_is_installed=True
    )
    holder.hears(first)
    request = LeaseRequest(at(1), HERE, 7, 5, LAN.lease, relay)
    assert holder.hears(request, 0.5) == [Send(at(1), replace(first, sender=holder.me, number=5, age=0.5))]
    due = holder.leasing.due
    second = replace(first, number=holder.request())
    assert holder.hears(request, due) == []
    assert Send(at(1), replace(first, sender=holder.me, number=5)) in holder.hears(second, due)
    holder.hears(first, due)
    assert holder.hears(request, due) == [Send(at(1), replace(first, sender=holder.me, number=5))]


def test_a_member_without_work_fetches_one_lease_for_all_neighbours_that_ask() -> None:
    holder = Holder()
    holder.context.lease.use(False, 0.0)
    [fetch] = holder.hears(LeaseRequest(at(1), HERE, 7, 5, LAN.lease, relay=True))
    assert (fetch.message.sender, fetch.message.relay) == (holder.context.me, False)
    assert holder.hears(LeaseRequest(at(9), HERE, 7, 6, LAN.lease, relay=True), 0.1) == []
    answer = Lease(
        fetch.to, HERE, 7, fetch.message.number, 0.0, version_is_settled=True, version_is_installed=True
    )
    assert holder.hears(replace(answer, number=answer.number + 1), 0.2) == []
    assert [(one.to, one.message.age) for one in holder.hears(answer, 0.2)] == [(at(1), 0.0), (at(9), 0.1)]
    assert holder.context.stats["leases_relayed"] == 2


@pytest.mark.parametrize(("has_claim", "keepers"), [(True, 1), (False, 0)])
def test_a_member_that_awaits_its_witness_adds_no_keeper(has_claim, keepers) -> None:
    holder = Holder(5)
    holder.context.witness = Mock(has_claim=has_claim)
    holder.request()
    assert len([one for one in holder.wake() if not one.message.relay]) == keepers


def test_a_member_that_the_first_voter_queries_asks_only_the_first_keepers() -> None:
    holder, asked = Holder(12), set()
    for _ in range(12):
        outputs = holder.hears(LeaseQuery(holder.keeper, HERE, 7, 5, LAN.lease), holder.leasing.due)
        asked |= {one.to for one in outputs if not getattr(one.message, "relay", False)}
    assert len(asked) == KEEPERS


@pytest.mark.parametrize("reason", [None, "no offer", "in the view", "has had a lease", "overdue"])
def test_the_first_request_waits_for_the_view_with_the_first_offer(reason) -> None:
    holder = Holder()
    identity, own = holder.context.identity, holder.context.lease
    if reason == "has had a lease":
        holder.hears(
            Lease(
                holder.keeper,
                HERE,
                7,
                holder.request(),
                0.0,
                version_is_settled=True,
                version_is_installed=True,
            )
        )
    identity.wanted = replace(identity.member, metadata={"a" if reason == "no offer" else OFFERS: "[]"})
    if reason == "in the view":
        identity.member = identity.wanted
    if reason == "overdue":
        own.due = LAN.quorum_timeout
    assert bool(holder.wake()) == (reason is not None)


def test_a_member_asks_for_no_lease_beside_members_that_may_follow_other_rules(monkeypatch) -> None:
    holder = Holder()
    monkeypatch.setattr("rapid.overlay.levels.LOWEST_LEVEL", holder.view.level + 1)
    assert holder.wake() == []


def test_a_keeper_without_offers_states_its_true_duration() -> None:
    assert {query.message.duration for query in Holder(keeps=True).wake()} == {LAN.lease}


def test_a_keeper_queries_a_silent_joiner_again_when_that_asks_for_its_first_lease() -> None:
    holder = Holder(keeps=True)
    joiner, other = holder.context.lease.joined = [one for one in holder.view.endpoints if one != holder.me]
    holder.context.lease.joined.remove(other)
    holder.wake()
    assert holder.hears(LeaseRequest(other, HERE, 7, 5, LAN.lease)) == []
    [query] = holder.hears(LeaseRequest(joiner, HERE, 7, 5, LAN.lease))
    assert (query.to, type(query.message)) == (joiner, LeaseQuery)


def test_a_neighbour_is_answered_on_its_own_connection() -> None:
    holder = Holder()
    holder.hears(
        Lease(
            holder.keeper, HERE, 7, holder.request(), 0.0, version_is_settled=True, version_is_installed=True
        )
    )
    holder.leasing.receive(LeaseRequest(at(1), HERE, 7, 5, LAN.lease, relay=True), 0.0, "connection")
    assert [type(one) for one in holder.context.outbox.drain()] == [Reply]


def test_a_relay_keeps_the_lease_with_the_newest_grants() -> None:
    holder = Holder()
    answer = Lease(
        holder.keeper, HERE, 7, holder.request(), 0.25, version_is_settled=True, version_is_installed=True
    )
    for age in (0.25, 0.125, 0.5):
        holder.hears(replace(answer, age=age))
    [passed] = holder.hears(LeaseRequest(at(1), HERE, 7, 5, LAN.lease, relay=True))
    assert passed.message.age == 0.125


def test_a_member_without_work_fetches_nothing_while_its_last_lease_serves() -> None:
    holder, request = Holder(), LeaseRequest(at(1), HERE, 7, 5, LAN.lease, relay=True)
    holder.context.lease.use(False, 0.0)
    [fetch] = holder.hears(request)
    holder.hears(
        Lease(
            fetch.to, HERE, 7, fetch.message.number, 0.0, version_is_settled=True, version_is_installed=True
        )
    )
    assert [type(one.message) for one in holder.hears(request, 0.2 * LAN.lease)] == [Lease]
