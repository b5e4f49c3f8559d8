"""What a member does with decisions, gossip, and the wishes of itself and others."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.detection.subject_reports import ring_bits
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.epoch import audience
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.membership import EARLY_REQUESTS_LIMIT, Membership
from rapid.protocol.messages import (
    Admitted,
    ConfigurationRequest,
    Decided,
    GossipBatch,
    JoinReply,
    JoinStatus,
    Lease,
    LeaseGrant,
    LeaseQuery,
    LeaseRequest,
    Leaving,
    Message,
    ObserveRequest,
    Probe,
    ProbeAck,
    Snapshot,
    UpdateRequest,
)
from rapid.protocol.outputs import LeaseRenewed, QuorumLost, QuorumRestored, Rejected, Reply, VotersMissing
from tests.protocol.harness import at
from tests.protocol.process import LAN, Process, decide, member_of, removal, state_of
from tests.protocol.situations import ELSEWHERE, HERE, OTHER, answers, merging, move

ALL_RINGS = (1 << LAN.k) - 1
ZONE = {"zone": "b"}


def view_of(size: int, voters: Sequence[int] | None = None) -> Configuration:
    members = state_of(size).configuration.members
    voting = [replace(one, votes=voters is None or one.endpoint in map(at, voters)) for one in members]
    return Configuration.of(HERE, 7, voting, LAN.k)


class Insider(Process):
    """Member 0, which was admitted to this view at 0 s."""

    def __init__(self, mine: Configuration, **options: Any) -> None:
        super().__init__(**options)
        self.node.join([at(1)], 0.0)
        self.hears(JoinReply(at(1), JoinStatus.SAFE_TO_JOIN, HERE, 6, (at(1),), attempt=1), 0.0)
        others = [one for one in mine.members if one.endpoint != at(0)]
        me = replace(self.node.member, votes=mine.votes(at(0)))
        self.hears(Snapshot(at(1), Configuration.of(HERE, 7, [me, *others], LAN.k)), 0.0)
        self.node.drain()

    @property
    def state(self) -> Membership:
        assert isinstance(self.node._parts.state, Membership)
        return self.node._parts.state

    def peer(self, number: int) -> Member:
        member = self.state.configuration.member(at(number))
        assert member is not None
        return member

    def reports(self) -> list[tuple[Member, Status, int]]:
        """What it was about to report."""
        return [(alert.subject, alert.status, alert.rings) for alert in self.state.epoch.batch.take()]

    def requests(self) -> list[tuple[Member, Status, int]]:
        """What it has reported in this epoch, or was about to."""
        return [
            (alert.subject, alert.status, alert.rings) for alert in self.state.epoch.gossip.alerts
        ] + self.reports()

    def get_lease(self) -> float:
        """Return the end of a lease that it has asked for at 0 s."""
        self.node.use_lease(True, 0.0)
        self.state.wake(0.0)
        [(keeper, request)] = self.sent(LeaseRequest)
        self.hears(
            Lease(keeper, HERE, 7, request.number, 0.0, version_is_settled=True, version_is_installed=True),
            0.0,
        )
        return self.events(LeaseRenewed)[0].until


# -- decisions and gossip


def test_a_decision_goes_without_its_contents_only_to_voters_that_have_them() -> None:
    insider = Insider(view_of(9, (0, 1, 2)))
    mine, cut = insider.state.configuration, Cut.of(joined=[Member(at(20), OTHER)])
    insider.hears(GossipBatch(at(1), HERE, 7, proposals=(cut,)))
    insider.state.announce(cut)
    whole, fleet = Decided(at(0), HERE, 7, cut.digest, cut), audience.notified(mine, cut, at(0))
    assert fleet
    assert dict(insider.sent(Decided)) == {
        at(1): replace(whole, cut=None),
        **dict.fromkeys((at(2), *fleet), whole),
    }


def test_a_member_without_a_vote_announces_nothing() -> None:
    insider = Insider(view_of(3, (1, 2)))
    decide(insider, Cut.of())
    assert insider.state.configuration.version == 8
    assert not insider.sent(Decided)


@pytest.mark.parametrize(
    ("version", "known", "installs", "asks"),
    [(6, True, False, False), (7, True, True, False), (7, False, False, True), (8, True, False, True)],
)
def test_a_decision_without_contents_is_installed_or_asked_for(
    version: int, known: bool, installs: bool, asks: bool
) -> None:
    insider, cut = Insider(view_of(5)), removal(view_of(5), 4)
    insider.hears(GossipBatch(at(1), HERE, 7, proposals=(cut,) if known else ()))
    for _ in range(2):
        insider.hears(Decided(at(2), HERE, version, cut.digest, None))
    request = ConfigurationRequest(at(0), HERE, 7, insider.node.node_id)
    assert insider.state.configuration.version == 7 + installs
    assert insider.sent(ConfigurationRequest) == [(at(2), request)] * asks
    assert not insider.events(Rejected)


def test_a_decision_whose_digest_is_not_that_of_its_cut_is_rejected() -> None:
    insider = Insider(view_of(3))
    insider.hears(Decided(at(1), HERE, 7, Cut.of().digest, removal(view_of(3), 2)))
    assert insider.events(Rejected) == [Rejected("contradicting_decision", at(1))]
    assert insider.state.configuration.version == 7


def test_gossip_of_the_next_epoch_is_kept_and_its_sender_asked_for_the_cut() -> None:
    insider, cut = Insider(view_of(5)), removal(view_of(5), 4)
    for _ in range(2):
        insider.hears(GossipBatch(at(3), HERE, 8, proposals=(cut,)))
    assert [to for to, _ in insider.sent(ConfigurationRequest)] == [at(3)]
    decide(insider, Cut.of())
    assert cut.digest in insider.state.epoch.agreement.proposals


def test_gossip_of_the_cluster_that_a_member_merges_into_is_kept_until_it_is_there() -> None:
    insider = Insider(view_of(3), merge=True)
    arrival, cut = merging(insider), Cut.of()
    insider.hears(GossipBatch(at(1), ELSEWHERE, 9, proposals=(cut,)))
    assert not insider.sent(ConfigurationRequest)
    move(insider, arrival)
    assert cut.digest in insider.state.epoch.agreement.proposals


def test_an_observer_probes_a_joiner_that_only_others_have_reported() -> None:
    insider, joiner = Insider(view_of(3)), Member(at(9), OTHER)
    own = ring_bits(insider.state.configuration.subjects(at(9)), at(0))
    insider.hears(GossipBatch(at(1), HERE, 7, (Alert(None, joiner, Status.UP, ALL_RINGS & ~own),)), 0.0)
    insider.run(LAN.reinforcement_timeout + 0.1)
    assert at(9) in dict(insider.sent(Probe))


def test_a_full_state_is_answered_by_one_that_asks_for_no_answer() -> None:
    insider = Insider(view_of(3))
    insider.hears(GossipBatch(at(1), HERE, 7, complete=True))
    assert insider.sent(GossipBatch) == [(at(1), GossipBatch(at(0), HERE, 7))]


def test_gossip_of_a_joiner_is_rejected() -> None:
    insider = Insider(view_of(3))
    insider.state.on_gossip(GossipBatch(at(9), HERE, 7), 1.0)
    assert insider.events(Rejected) == [Rejected("gossip_of_non_member", at(9))]


@pytest.mark.parametrize(("size", "asked"), [(1, []), (2, [at(1)])])
def test_a_member_is_asked_in_place_of_a_stranger_that_is_ahead(size: int, asked: list[Endpoint]) -> None:
    insider = Insider(view_of(size))
    insider.state.catch_up(at(9), 1.0)
    assert [to for to, _ in insider.sent(ConfigurationRequest)] == asked


@pytest.mark.parametrize(
    ("message", "counter"),
    [
        (GossipBatch(at(1), HERE, 6), "late_gossip"),
        (UpdateRequest(at(1), state_of(3, 1).member, HERE, 6), "late_update_requests"),
        (LeaseQuery(at(1), HERE, 6, 1, LAN.lease), "late_lease"),
        (Lease(at(1), HERE, 8, 1, 0.0, version_is_settled=True, version_is_installed=True), "late_lease"),
    ],
)
def test_a_message_of_another_epoch_is_only_counted(message: Message, counter: str) -> None:
    insider = Insider(view_of(3))
    insider.hears(message)
    insider.hears(message)
    assert insider.node.stats[counter] == 2
    assert insider.node.drain() == []


def test_the_application_is_told_when_the_quorum_is_lost_and_when_it_is_back() -> None:
    process = member_of(3)
    process.run_answered(2.0)
    process.outputs.clear()
    assert process.node.epoch is not None
    process.node.epoch.await_majority(2.0)
    process.node.wake(2.0)
    assert (process.events(QuorumLost), process.events(QuorumRestored)) == ([QuorumLost(7)], [])
    process.hears(ProbeAck(at(1), state_of(3, 1).member.node_id, 0, HERE, 7, 0, 3), 2.0)
    assert process.events(QuorumRestored) == [QuorumRestored(7)]


@pytest.mark.parametrize("healthy", [True, False])
def test_a_subject_is_probed_and_checked_and_reported_with_the_reason(healthy: bool) -> None:
    alerts: list[Alert] = []
    insider = Insider(view_of(3), checks=True, alerted=lambda _, alert: alerts.append(alert))
    insider.run_answered(7.0, healthy=healthy)
    assert {alert.reason for alert in alerts} == (set() if healthy else {AlertReason.UNHEALTHY})


# -- the wishes of others


@pytest.mark.parametrize("version", [7, 8])
@pytest.mark.parametrize("voters", [None, (0, 1), (1,)])
def test_a_wish_is_reported_in_its_epoch_by_observers_or_on_all_rings_by_one_of_few_voters(
    voters: tuple[int, ...] | None, version: int
) -> None:
    insider = Insider(view_of(3, voters))
    peer, observers = insider.peer(2), insider.state.configuration.observers(at(2))
    own = sum(1 << ring for ring, observer in enumerate(observers) if observer == at(0))
    insider.hears(Leaving(at(2), peer.node_id, HERE, version))
    insider.hears(UpdateRequest(at(2), wanted := replace(peer, metadata=ZONE), HERE, version))
    if version == 8:
        assert insider.reports() == []
        decide(insider, Cut.of())
    rings = ALL_RINGS if voters == (0, 1) else own
    leaver = Member(at(2), peer.node_id)
    assert insider.reports() == [(leaver, Status.LEAVING, rings), (wanted, Status.UPDATED, rings)]
    assert not [output for output in insider.node.drain() if isinstance(output, Reply)]


def test_only_the_newest_wishes_for_the_next_epoch_are_kept() -> None:
    insider = Insider(view_of(3))
    for number in (1, *[2] * EARLY_REQUESTS_LIMIT):
        insider.hears(Leaving(at(number), insider.peer(number).node_id, HERE, 8))
    decide(insider, Cut.of())
    assert [subject.endpoint for subject, _, _ in insider.reports()] == [at(2)]


@pytest.mark.parametrize("token", [None, "a connection"])
def test_a_joiner_that_gives_up_too_late_is_told_that_it_is_a_member(token: str | None) -> None:
    insider = Insider(view_of(3))
    leaving = Leaving(at(2), insider.peer(2).node_id, HERE, 6)
    assert answers(insider, leaving, token) == [Admitted(at(0), HERE, 7)]


def test_a_joiner_that_gives_up_in_time_is_answered_on_its_connection() -> None:
    insider = Insider(view_of(3))
    insider.hears(ObserveRequest(at(9), Member(at(9), OTHER), HERE, 7))
    [reply] = answers(insider, Leaving(at(9), OTHER, HERE, 7), "a connection")
    assert isinstance(reply, JoinReply)


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        (Leaving(at(2), OTHER, HERE, 7), "leave_of_earlier_process"),
        (UpdateRequest(at(2), Member(at(2), OTHER), HERE, 7), "update_of_other_process"),
        (UpdateRequest(at(2), state_of(3, 1).member, HERE, 7), "update_of_other_process"),
    ],
)
def test_a_request_for_another_process_is_not_reported(message: Message, reason: str | None) -> None:
    insider = Insider(view_of(3))
    insider.hears(message)
    assert insider.events(Rejected) == ([Rejected(reason, at(2))] if reason else [])
    assert insider.reports() == []


# -- its own wishes


@pytest.mark.parametrize("voters", [(0,), (1,), (0, 1), (0, 1, 2)])
def test_a_voter_reports_its_own_wishes(voters: tuple[int, ...]) -> None:
    insider = Insider(view_of(3, voters))
    me = insider.node.member
    insider.node.update(1.0, metadata=ZONE)
    insider.node.leave(1.0)
    own = [(replace(me, metadata=ZONE), Status.UPDATED, ALL_RINGS), (me, Status.LEAVING, ALL_RINGS)]
    assert insider.requests() == (own if 0 in voters else [])


def test_updates_are_asked_for_one_after_the_other_until_a_view_has_the_last() -> None:
    insider = Insider(view_of(2))
    first, second = (replace(insider.node.member, metadata={"turn": turn}) for turn in "12")
    for wanted in (first, second):
        insider.node.update(1.0, metadata=wanted.metadata)
    for wanted in (first, second):
        assert insider.requests() == [(wanted, Status.UPDATED, ALL_RINGS)]
        decide(insider, Cut.of(updated=[wanted]))
    assert (insider.node.member, insider.node.wanted) == (second, None)


@pytest.mark.parametrize(
    ("updated", "joiner_votes", "gives_up"),
    [((0, 1), False, True), ((0, 1), True, False), ((1,), False, False)],
)
def test_a_member_keeps_its_vote_when_nobody_else_wants_one(
    updated: tuple[int, ...], joiner_votes: bool, gives_up: bool
) -> None:
    insider = Insider(view_of(2))
    insider.node.update(1.0, votes=False)
    joiner = replace(state_of(3, 2).member, votes=joiner_votes)
    decide(insider, Cut.of((), [joiner], [replace(insider.peer(one), votes=one == 0) for one in updated]))
    assert insider.state.configuration.version == 8
    assert (insider.node.wanted is None) is gives_up


# -- leases


@pytest.mark.parametrize("ends_work", [True, False])
def test_a_member_asks_for_its_removal_only_when_its_lease_or_its_work_has_ended(ends_work: bool) -> None:
    insider = Insider(view_of(3, (1,)))
    until = insider.get_lease()
    insider.node.leave(0.5)
    insider.node.release(HERE, 7, 0.5)
    insider.run(now := until - 0.01)
    assert not insider.sent(GossipBatch)
    if ends_work:
        insider.node.use_lease(False, now)
    else:
        insider.run(now := until)
    [(voter, batch)] = insider.sent(GossipBatch)
    assert (voter, [alert.status for alert in batch.alerts]) == (at(1), [Status.LEAVING])
    assert insider.state.announce_leave_at == now + LAN.join_attempt_timeout
    assert len(insider.sent(LeaseRequest)) == 1


def test_a_lease_that_arrives_after_the_wish_to_leave_is_not_taken() -> None:
    insider = Insider(view_of(3, (1,)))
    insider.get_lease()
    insider.node.leave(0.0)
    [(keeper, request)] = insider.sent(LeaseRequest)
    insider.hears(
        Lease(keeper, HERE, 7, request.number, 0.0, version_is_settled=True, version_is_installed=True)
    )
    assert len(insider.events(LeaseRenewed)) == 1


def test_a_query_for_the_next_version_is_answered_once_that_is_installed() -> None:
    insider = Insider(view_of(3))
    insider.hears(LeaseQuery(at(1), HERE, 8, 5, LAN.lease))
    assert not insider.sent(LeaseGrant)
    insider.node._context.now = 9.0  # a leap past its timers would count as a suspension
    decide(insider, Cut.of(), 9.0)
    grant = LeaseGrant(at(0), HERE, 8, 5, granted=True, sender_has_released=True, former=0.0, recalled=0.0)
    assert insider.sent(LeaseGrant) == [(at(1), grant)]


def test_a_keeper_that_waits_is_told_when_the_application_has_released_the_view() -> None:
    insider = Insider(view_of(3))
    insider.node.use_lease(True, 0.0)
    decide(insider, Cut.of())
    insider.node.receive(LeaseQuery(at(1), HERE, 8, 5, LAN.lease), 1.0, None)
    insider.node.release(HERE, 8, 1.0)
    assert [grant.sender_has_released for _, grant in insider.sent(LeaseGrant)] == [False, True]


@pytest.mark.parametrize(("waits", "queries", "asks"), [(False, 1, False), (False, 2, True), (True, 1, True)])
def test_a_member_fetches_the_version_of_a_keeper_when_the_decision_is_overdue(waits, queries, asks) -> None:
    insider = Insider(view_of(3))
    if waits:
        insider.node._context.lease.use(True, 0.0)
        insider.node._context.lease.ask(1.0)
    insider.hears(LeaseRequest(at(2), HERE, 8, 5, LAN.lease))
    for _ in range(queries):
        insider.hears(LeaseQuery(at(1), HERE, 8, 5, LAN.lease))
    insider.run(1.5)
    assert {to for to, _ in insider.sent(ConfigurationRequest)} == ({at(1)} if asks else set())


@pytest.mark.parametrize("ends_by", ["answer", "view"])
def test_missing_voters_are_reported_once_and_then_withdrawn(ends_by, monkeypatch) -> None:
    insider, missing = Insider(view_of(3)), VotersMissing((at(1), at(2)), 1)
    state = insider.state
    state.epoch.await_majority(0.0)
    monkeypatch.setattr(Epoch, "missing_voters", lambda *_: missing)
    for _ in range(2):
        state.settle(state.epoch.due)
        state.report_quorum()
    assert insider.events(VotersMissing) == [missing]
    monkeypatch.setattr(Epoch, "missing_voters", lambda *_: None)
    for _ in range(2):
        if ends_by == "view":
            state.report_quorum(after_view=True)
        else:
            state.settle(state.epoch.due)
    assert insider.events(VotersMissing) == [missing, VotersMissing((), 0)]
