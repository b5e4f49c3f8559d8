"""What each call of a node promises, for one node without any other."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

import pytest

from rapid.detection.alert import Alert, Status
from rapid.detection.failure_detector import FailureDetector, WindowedDetector
from rapid.errors import StateError
from rapid.overlay.agreed_values import Value
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import PROTOCOL_LEVEL, ClusterId, Member
from rapid.protocol.messages import (
    PROTOCOL_VERSION,
    Admitted,
    ConfigurationRequest,
    Cuts,
    Decided,
    GossipBatch,
    JoinRequest,
    NewClusterForced,
    ObserveRequest,
    Probe,
    ProbeAck,
    header_of,
)
from rapid.protocol.node import Node
from rapid.protocol.outputs import (
    Evicted,
    ForceNewClusterRejected,
    HealthCheckRequest,
    Installed,
    JoinFailed,
    LeaseRenewed,
    Left,
    QuorumLost,
    Rejected,
    Reply,
    Save,
)
from rapid.settings import Settings
from tests.protocol.fakes import named
from tests.protocol.harness import at, view
from tests.protocol.process import Process, decide, founder, member_of, removal, state_of
from tests.protocol.situations import joining, run
from tests.support.node_ids import id_of

LAN = Settings.lan()
OTHER = id_of("other")


# -- before the start


def test_a_new_node_does_nothing() -> None:
    node = Process(metadata={"role": "cache"}).node
    assert node.member == Member(at(0), node.node_id, {"role": "cache"})
    assert (node.configuration, node.epoch, node.joining_id, node.wanted) == (None, None, None, None)
    assert not node.is_leaving
    assert node.deadline() is None
    assert node.drain() == []
    assert not node.replaced(ClusterId(b"c" * 16))


def test_a_process_speaks_the_newest_level_and_votes_unless_told_otherwise() -> None:
    assert Process().node.node_id.level == PROTOCOL_LEVEL
    assert Process().node.member.votes
    older = Process(level=1, votes=False).node
    assert (older.node_id.level, older.member.votes) == (1, False)


# -- start, join, restore


def test_a_founder_is_alone_in_the_first_version() -> None:
    process = founder()
    (installed,) = process.events(Installed)
    assert (installed.configuration.version, installed.configuration.endpoints) == (1, (at(0),))
    assert process.node.configuration is installed.configuration
    assert process.node.epoch is not None


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"expected": 2}, "cannot found .* seeds"),
        ({"cluster_id": ClusterId(b"c" * 16)}, "cannot found .* seeds"),
        ({"votes": False}, "does not vote.*"),
    ],
)
def test_not_every_process_may_found_a_cluster(options: Mapping[str, Any], reason: str) -> None:
    process = Process(**options)
    with pytest.raises(StateError, match=f"^10.0.0.1:7000 {reason}$"):
        process.node.start(0.0)
    assert process.node.configuration is None
    process.node.join([at(1)], 1.0)
    assert process.sent(JoinRequest), "it can still join"


def test_a_node_starts_once() -> None:
    process = founder()
    again = "^10.0.0.1:7000 .*already"
    with pytest.raises(StateError, match=again):
        process.node.start(1.0)
    with pytest.raises(StateError, match=again):
        process.node.join([at(1)], 1.0)
    with pytest.raises(StateError, match=again):
        process.node.restore(state_of(3), 1.0)
    assert view(process.node).size == 1


def test_a_joiner_asks_its_seeds_and_gives_up_after_its_timeout() -> None:
    process = Process(3)
    process.node.join([at(1), at(2)], 5.0)
    process.run(5.0 + LAN.join_timeout - 0.1)
    assert {to for to, _ in process.sent(JoinRequest)} == {at(1), at(2)}
    assert not process.events(JoinFailed)
    process.run(5.0 + LAN.join_timeout)
    assert len(process.events(JoinFailed)) == 1


def test_seeds_that_were_looked_up_again_replace_the_former_ones() -> None:
    process = Process(3)
    process.node.join([at(1)], 0.0)
    process.run(0.5)
    process.node.on_discovered([at(2), at(2)], 0.5)
    process.run(3.0)
    process.outputs.clear()
    process.run(8.0)
    assert {to for to, _ in process.sent(JoinRequest)} == {at(2)}


def test_a_restored_member_goes_on_in_its_view_without_a_quorum() -> None:
    process = member_of(3)
    (installed,) = process.events(Installed)
    assert installed.configuration.digest == state_of(3).configuration.digest
    assert installed.configuration.version == 7
    assert process.node.member == state_of(3).member
    assert process.node.replaced(ClusterId(b"b" * 16))
    assert len(process.events(QuorumLost)) == 1


def test_a_restored_member_asks_for_the_metadata_that_it_has_now() -> None:
    process = member_of(3, metadata={"role": "cache"})
    assert process.node.wanted == Member(at(0), process.node.node_id, {"role": "cache"})
    assert member_of(3).node.wanted is None


@pytest.mark.parametrize(("me", "k", "state_k"), [(1, 10, 10), (0, 9, 10), (0, 10, 9)])
def test_the_state_of_another_member_is_refused(me: int, k: int, state_k: int) -> None:
    process = Process(me, settings=Settings.lan(k=k, h=min(9, k)))
    expected = f"10.0.0.1:7000 with {state_k} rings.* 10.0.0.1:700{me} with {k};"
    with pytest.raises(StateError, match=expected):
        process.node.restore(state_of(3, settings=Settings.lan(k=state_k, h=9)), 0.0)
    assert process.node.configuration is None


def test_a_restored_member_looks_for_its_seeds() -> None:
    process = member_of(3)
    process.run(3.0)
    probed = {to for to, probe in process.sent(Probe)}
    assert at(1) in probed
    assert not process.node.stats["rejected:unrequested_reply"]


# -- leaving


def test_the_only_member_leaves_at_once() -> None:
    process = founder()
    process.node.leave(2.0)
    process.run(3.0)
    process.node.leave(4.0)
    assert process.events(Left) == [Left(agreed=True)]
    assert process.node.epoch is None


def test_a_member_that_nobody_hears_leaves_after_its_timeout() -> None:
    process = member_of(3)
    process.node.leave(10.0)
    assert process.node.is_leaving
    process.node.leave(12.0)
    process.run(10.0 + LAN.leave_timeout - 0.1)
    assert not process.events(Left)
    process.run(10.0 + LAN.leave_timeout)
    assert process.events(Left) == [Left(agreed=False)]


def test_a_node_that_has_ended_answers_probes_and_nothing_else() -> None:
    process = founder()
    process.node.leave(1.0)
    process.run(2.0)
    process.hears(JoinRequest(at(1), id_of(0), PROTOCOL_VERSION, LAN.k, LAN.h, LAN.l), 3.0)
    assert not any(isinstance(output, Reply) for output in process.node.drain())
    process.hears(Probe(at(1), process.node.node_id, 5, None, 0, 0), 3.0)
    (answer,) = process.node.drain()
    assert isinstance(answer, Reply)
    assert isinstance(answer.message, ProbeAck)


# -- updates


def test_an_update_of_the_only_member_is_a_new_view() -> None:
    process = founder(metadata={"role": "cache"})
    process.node.update(1.0, metadata={"role": "worker"})
    process.run(2.0)
    assert view(process.node).version == 2
    assert process.node.member.metadata == {"role": "worker"}
    assert process.node.wanted is None


def test_a_process_outside_a_cluster_joins_with_its_update() -> None:
    process = Process(3)
    process.node.update(0.0, metadata={"role": "worker"}, votes=False)
    assert process.node.update_refusal(votes=False) is None
    assert process.node.wanted == Member(at(3), process.node.node_id, {"role": "worker"}, votes=False)


def test_the_only_member_keeps_its_vote() -> None:
    process = founder()
    with pytest.raises(StateError, match="only member"):
        process.node.update(1.0, votes=False)
    assert process.node.update_refusal() is None
    assert process.node.update_refusal(votes=True) is None
    assert member_of(2).node.update_refusal(votes=False) is None


# -- leases


def test_the_only_member_has_a_lease_from_when_it_wants_one() -> None:
    process = founder()
    process.run(5.0)
    assert not process.events(LeaseRenewed)
    mine = view(process.node)
    process.node.use_lease(True, 5.0)
    process.node.release(mine.cluster_id, mine.version, 5.0)
    process.run(10.0)
    leases = process.events(LeaseRenewed)
    assert leases[-1].until > 10.0
    assert leases[-1].settled
    assert (leases[-1].cluster_id, leases[-1].version) == (mine.cluster_id, mine.version)
    process.node.use_lease(False, 10.0)
    process.run(30.0)
    assert max(lease.until for lease in process.events(LeaseRenewed)) <= 10.0 + 2 * LAN.lease


def test_a_process_may_want_leases_before_it_is_a_member() -> None:
    process = Process()
    process.node.use_lease(True, 0.0)
    process.node.release(ClusterId(b"c" * 16), 1, 0.0)
    process.node.start(1.0)
    mine = view(process.node)
    process.node.release(mine.cluster_id, mine.version, 1.0)
    process.run(8.2)
    assert process.events(LeaseRenewed)


# -- a new cluster by force


def test_a_process_that_was_never_a_member_cannot_force_a_cluster() -> None:
    process = Process()
    process.node.force_new_cluster(1.0)
    expected = "10.0.0.1:7000 is not a member"
    [rejected] = process.events(ForceNewClusterRejected)
    assert expected in rejected.reason


def test_a_member_that_leaves_cannot_force_a_cluster() -> None:
    process = member_of(3)
    process.node.leave(1.0)
    process.node.force_new_cluster(1.0)
    assert len(process.events(ForceNewClusterRejected)) == 1


def test_an_evicted_process_goes_on_alone_by_force() -> None:
    process = member_of(3)
    decide(process, removal(view(process.node), 0))
    process.node.force_new_cluster(2.0)
    process.run(20.0)
    assert view(process.node).endpoints == (at(0),)


def test_the_last_one_of_three_goes_on_alone_by_force() -> None:
    process = member_of(3)
    process.run(1.0)
    process.node.force_new_cluster(1.0)
    process.run(10.0)
    assert view(process.node).endpoints == (at(0),)
    assert process.node.replaced(ClusterId(b"c" * 16))


# -- messages


def test_a_process_with_another_cluster_name_is_ignored() -> None:
    process = founder(cluster_name="cache")
    process.hears(Probe(at(1), process.node.node_id, 5, None, 0, 0, cluster_name="other"))
    assert process.node.stats["rejected:other_cluster_name"] == 1
    process.hears(Probe(at(1), process.node.node_id, 5, None, 0, 0, cluster_name="cache"))
    assert process.node.stats["rejected:other_cluster_name"] == 1
    process.outputs += process.node.drain()
    process.outputs.clear()
    process.hears(JoinRequest(at(1), OTHER, PROTOCOL_VERSION, LAN.k, LAN.h, LAN.l, cluster_name="other"))
    (reply,) = (output for output in process.node.drain() if isinstance(output, Reply))
    assert reply.token == "a connection", "a joiner is told the name"


def test_a_message_that_is_refused_has_no_effect_and_its_reason_is_counted() -> None:
    process = member_of(3)
    stranger = GossipBatch(at(9), view(process.node).cluster_id, 7)
    assert process.node.refusal(header_of(stranger)) == "gossip_of_non_member"
    process.hears(stranger)
    assert process.node.stats["rejected:gossip_of_non_member"] == 1
    assert Rejected("gossip_of_non_member", at(9)) in process.events(Rejected)


def test_an_answer_is_accepted_for_a_while_after_the_question() -> None:
    process = member_of(3)
    mine = view(process.node)
    answer = header_of(Cuts(at(1), mine.cluster_id, 7, ()))
    assert process.node.refusal(answer) == "unrequested_cuts"
    process.hears(Decided(at(1), mine.cluster_id, 9, removal(mine, 2).digest, None), 1.0)
    assert [to for to, _ in process.sent(ConfigurationRequest)] == [at(1)]
    assert process.node.refusal(answer) is None
    process.hears(Probe(at(1), process.node.node_id, 5, None, 0, 0), 1000.0)
    assert process.node.refusal(answer) == "unrequested_cuts", "the time of the last input counts"


CALLS: dict[str, Callable[[Node, float], None]] = {
    "discovered": lambda node, now: node.on_discovered([at(1)], now),
    "force_new_cluster": lambda node, now: node.force_new_cluster(now),
    "health_checked": lambda node, now: node.on_health_checked(at(1), OTHER, 5, True, now),
    "leave": lambda node, now: node.leave(now),
    "release": lambda node, now: node.release(ClusterId(b"c" * 16), 7, now),
    "send_failed": lambda node, now: node.on_send_failed(at(1), now, refused=False),
    "update": lambda node, now: node.update(now, metadata={"role": "cache"}),
    "use_lease": lambda node, now: node.use_lease(True, now),
    "wake": lambda node, now: node.wake(now),
}


@pytest.mark.parametrize("call", CALLS)
def test_each_call_tells_the_node_the_time(call: str) -> None:
    process = member_of(3)
    mine = view(process.node)
    answer = header_of(Cuts(at(1), mine.cluster_id, 7, ()))
    process.hears(Decided(at(1), mine.cluster_id, 9, removal(mine, 2).digest, None), 1.0)
    CALLS[call](process.node, 1.1)
    assert process.node.refusal(answer) is None
    CALLS[call](process.node, 1000.0)
    assert process.node.refusal(answer) == "unrequested_cuts"


def test_who_was_not_asked_cannot_admit_a_joiner_or_replace_its_cluster() -> None:
    joiner, member = Process(3), member_of(3).node
    joiner.node.join([at(1)], 0.0)
    stranger = Admitted(at(9), ClusterId(b"c" * 16), 7)
    assert joiner.node.refusal(header_of(stranger)) == "unrequested_admission"
    assert joiner.node.refusal(header_of(replace(stranger, sender=at(1)))) is None
    notice = NewClusterForced(at(9), ClusterId(b"c" * 16), 7, view(member))
    assert member.refusal(header_of(notice)) == "new_cluster_of_non_member"
    assert member.refusal(header_of(replace(notice, sender=at(1)))) is None


def test_a_decision_is_a_new_view() -> None:
    process = member_of(3)
    decide(process, removal(view(process.node), 2))
    assert view(process.node).endpoints == state_of(2).configuration.endpoints
    assert process.events(Installed)[-1].cut is not None


def test_an_answer_on_the_same_connection_names_it() -> None:
    process = founder()
    process.hears(Probe(at(1), process.node.node_id, 5, None, 0, 0))
    process.outputs += process.node.drain()
    assert [output.token for output in process.outputs if isinstance(output, Reply)] == ["a connection"]


@pytest.mark.parametrize("rejoin", [True, False])
def test_an_evicted_process_joins_again_unless_told_otherwise(rejoin: bool) -> None:
    process = member_of(3, rejoin=rejoin)
    decide(process, removal(view(process.node), 0))
    assert len(process.events(Evicted)) == 1
    process.outputs.clear()
    process.run(30.0)
    assert bool([to for to, probe in process.sent(Probe)]) is rejoin
    assert (process.node.deadline() is not None) is rejoin


# -- connections, health checks and time


def test_a_refused_connection_shows_that_a_member_has_ended_and_a_failed_one_does_not() -> None:
    for refused in (True, False):
        process = member_of(3)
        process.run_answered(15.0)
        for attempt in range(10):
            now = 15.0 + attempt / 10
            process.node.on_send_failed(at(1), now, refused=refused)
            process.run(now)
        assert (process.reported == [at(1)]) is refused


def test_a_joiner_that_the_application_finds_unwell_is_not_admitted() -> None:
    for healthy in (True, False):
        process, joiner = founder(checks=True), named(1)
        mine = view(process.node)
        process.hears(ObserveRequest(joiner.endpoint, joiner, mine.cluster_id, mine.version, relay=True))
        process.run_answered(10.0, healthy=healthy)
        assert (joiner.endpoint in view(process.node)) is healthy


def test_a_joiner_asks_the_next_seed_when_one_cannot_be_reached() -> None:
    process = Process(3)
    process.node.join([at(1), at(2)], 0.0)
    [(first, _)] = process.sent(JoinRequest)
    process.node.on_send_failed(first, 0.01, refused=False)
    process.run(0.01)
    assert sorted(to for to, _ in process.sent(JoinRequest)) == [at(1), at(2)]


def test_each_probe_comes_with_a_health_check_where_the_application_has_one() -> None:
    for checks in (False, True):
        process = member_of(2, checks=checks)
        process.run(3.0)
        process.sent(Probe)
        requests = [output for output in process.outputs if isinstance(output, HealthCheckRequest)]
        assert bool(requests) is checks
        assert {request.member.endpoint for request in requests} <= {at(1)}


def test_a_subject_that_fails_its_health_checks_is_reported_though_it_answers() -> None:
    for healthy in (True, False):
        process = member_of(2, checks=True)
        process.run_answered(30.0, healthy=healthy)
        assert process.reported == ([] if healthy else [at(1)])


def test_a_node_that_is_woken_late_knows_that_it_lags() -> None:
    process = founder()
    due = process.node.deadline()
    assert due is not None
    process.node.wake(due + 0.3)
    assert process.node._context.delays.lag(due + 0.3) == pytest.approx(0.3)


# -- what the caller gives


def test_the_caller_may_apply_cuts_itself() -> None:
    applied: list[Cut] = []

    def apply(configuration: Configuration, cut: Cut) -> Configuration:
        applied.append(cut)
        return configuration.apply(cut)

    process = founder(apply=apply)
    process.node.update(1.0, metadata={"role": "cache"})
    process.run(2.0)
    assert len(applied) == 1


def test_the_caller_may_choose_the_failure_detector() -> None:
    made: list[FailureDetector] = []

    def make() -> FailureDetector:
        made.append(WindowedDetector(5, 2)())
        return made[-1]

    member_of(2, failure_detector=make)
    assert len(made) == 1, "it has one subject"


def test_each_alert_is_reported_to_the_caller() -> None:
    alerted: list[tuple[int, Alert]] = []
    process = founder(alerted=lambda configuration, alert: alerted.append((configuration.version, alert)))
    process.node.update(1.0, metadata={"role": "cache"})
    process.run(2.0)
    assert [(version, alert.status) for version, alert in alerted] == [(1, Status.UPDATED)]


def test_only_a_durable_node_puts_out_its_state_and_before_all_that_follows_from_it() -> None:
    assert not any(isinstance(output, Save) for output in founder().node.drain())
    node = founder(durable=True).node
    saved, *others = node.drain()
    assert isinstance(saved, Save)
    assert saved.state is not None
    assert saved.state.configuration is node.configuration
    assert others
    node.leave(1.0)
    saved, *others = node.drain()
    assert saved == Save(None), "another process must not go on as this member"
    leaving = member_of(3, durable=True).node
    leaving.drain()
    leaving.leave(1.0)
    assert Save(None) not in leaving.drain(), "the others may still need its vote"


def test_a_process_that_is_still_joining_forces_no_cluster() -> None:
    process = joining()
    process.node.force_new_cluster(0.0)
    [rejected] = process.events(ForceNewClusterRejected)
    assert "is not a member" in rejected.reason


def test_a_member_reports_the_subjects_that_have_provably_ended() -> None:
    process = member_of(5)
    subject = view(process.node).subjects(at(0))[0]
    ended = view(process.node).member(subject).node_id
    process.run_answered(5.0)
    process.node.on_ended({ended: True}, 5.0)
    process.run_answered(5.6)
    assert process.reported == [subject]
    assert process.node._context.lease.has_stopped == {ended: True}


def test_a_new_node_can_be_given_other_metadata() -> None:
    node = Process(metadata={"role": "cache"}).node
    node.start_with({"zone": "b"})
    node.start(0.0)
    assert view(node).member(at(0)).metadata == {"zone": "b"}


def test_without_a_witness_no_address_is_silent_or_unrelated() -> None:
    node = founder().node
    assert node.find_silent_replicas(1.0) == []
    assert not node.is_unrelated(at(1))


@pytest.mark.parametrize("is_withdrawn", [False, True])
def test_a_write_is_decided_unless_it_is_withdrawn_in_time(is_withdrawn: bool) -> None:
    process, write = founder(), Value("key", 1, b"x")
    process.node.write(write, None, 0.0)
    if is_withdrawn:
        process.node.withdraw_write(write)
    run(process, 2.0)
    assert bool(view(process.node).values) is not is_withdrawn


def test_a_non_seed_waits_longer_for_a_seed_that_is_busy_but_runs() -> None:
    process = Process()
    process.node.join([at(1)], 0.0)
    due = process.node.deadline()
    process.node.on_seed_runs(at(1), 0.5)
    assert process.node.deadline() > due
