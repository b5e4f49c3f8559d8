"""What a node does with each kind of message, for one node without any other."""

import pytest

from rapid.detection.alert import Alert, Status
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import ClusterId, Member
from rapid.protocol.messages import (
    PROTOCOL_VERSION,
    Admitted,
    ConfigurationRequest,
    Cuts,
    Decided,
    GossipBatch,
    JoinReply,
    JoinRequest,
    JoinStatus,
    Leaving,
    NewClusterForced,
    ObserveRequest,
    Probe,
    ProbeAck,
    Restarted,
    Snapshot,
    UpdateRequest,
)
from rapid.protocol.node import Node
from rapid.protocol.outputs import (
    Evicted,
    ForceNewClusterRejected,
    Installed,
    JoinFailed,
    Left,
    OtherClusterFound,
    QuorumLost,
    QuorumRestored,
    Reply,
)
from rapid.settings import Settings
from tests.protocol.fakes import named
from tests.protocol.harness import at, view
from tests.protocol.process import Process, decide, founder, member_of, removal, state_of
from tests.support.node_ids import id_of

LAN = Settings.lan()
HERE, ELSEWHERE = ClusterId(b"c" * 16), ClusterId(b"e" * 16)
OTHER = id_of("other")


def replies(process: Process, kind: type) -> list[object]:
    """What it has answered on the connections of the messages."""
    process.outputs += process.node.drain()
    answers = [output.message for output in process.outputs if isinstance(output, Reply)]
    return [message for message in answers if isinstance(message, kind)]


def joiner(*seeds: int) -> Process:
    process = Process(9)
    process.node.join([at(seed) for seed in seeds or (1,)], 0.0)
    return process


def view_with(node: Node, version: int = 3, size: int = 3) -> Configuration:
    """A view of some members and this process."""
    others = state_of(size).configuration.members
    return Configuration.of(HERE, version, [*others, node.member], LAN.k)


def admit(process: Process, version: int = 3) -> Configuration:
    """Its seed tells it the observers, and one of them sends the view."""
    node = process.node
    attempt = process.sent(JoinRequest)[-1][1].attempt
    reply = JoinReply(at(1), JoinStatus.SAFE_TO_JOIN, HERE, version - 1, (at(1), at(2)), attempt=attempt)
    process.hears(reply, 0.1)
    admitted = view_with(node, version)
    process.hears(Snapshot(at(2), admitted), 0.2)
    return admitted


# -- probes


def test_an_answer_to_a_probe_says_where_this_process_stands() -> None:
    process = founder()
    process.hears(Probe(at(1), process.node.node_id, 5, None, 0, 0))
    mine = view(process.node)
    (ack,) = replies(process, ProbeAck)
    assert isinstance(ack, ProbeAck)
    assert (ack.sender, ack.node_id, ack.sequence) == (at(0), process.node.node_id, 5)
    assert (ack.cluster_id, ack.version, ack.size) == (mine.cluster_id, 1, 1)


@pytest.mark.parametrize(("ahead", "asks"), [(0, False), (1, True), (1 << 33, False)])
def test_a_member_that_is_behind_asks_the_peer_for_what_it_has_missed(ahead: int, asks: bool) -> None:
    process = member_of(3)
    process.hears(Probe(at(1), process.node.node_id, 5, HERE, 7 + ahead, 0, 3))
    assert [to for to, _ in process.sent(ConfigurationRequest)] == ([at(1)] if asks else [])


def test_another_cluster_at_a_seed_is_reported() -> None:
    process = joiner()
    admit(process)
    process.hears(Probe(at(1), process.node.node_id, 5, ELSEWHERE, 1, 0, 2))
    assert process.events(OtherClusterFound) == [OtherClusterFound(at(1), str(ELSEWHERE), 2, merging=False)]


def test_a_restarted_process_has_the_earlier_one_probed_at_once() -> None:
    process = member_of(3)
    process.run_answered(20.0)
    process.sent(Probe)
    process.outputs.clear()
    process.hears(Restarted(at(1), OTHER), 20.0)
    process.run(20.2)
    assert at(1) in [to for to, _ in process.sent(Probe)]


# -- joining


def test_a_joiner_is_a_member_when_a_view_has_it() -> None:
    process = joiner()
    admitted = admit(process)
    assert view(process.node) is admitted
    assert [event.configuration for event in process.events(Installed)] == [admitted]
    process.run(LAN.join_timeout + 1.0)
    assert not process.events(JoinFailed)


def test_a_view_without_the_joiner_is_rejected() -> None:
    process = joiner()
    attempt = process.sent(JoinRequest)[-1][1].attempt
    process.hears(JoinReply(at(1), JoinStatus.SAFE_TO_JOIN, HERE, 7, (at(2),), attempt=attempt), 0.1)
    process.hears(Snapshot(at(1), state_of(3).configuration), 0.2)
    assert process.node.configuration is None
    assert process.node.stats["rejected:snapshot_without_member"] == 1


def test_a_joiner_that_was_admitted_asks_for_its_view() -> None:
    process = joiner()
    attempt = process.sent(JoinRequest)[-1][1].attempt
    process.hears(JoinReply(at(1), JoinStatus.SAFE_TO_JOIN, HERE, 7, (at(2),), attempt=attempt), 0.1)
    process.hears(Admitted(at(2), HERE, 8), 0.2)
    process.run(2.0)
    assert at(2) in [to for to, _ in process.sent(ConfigurationRequest)]


def test_what_reaches_a_joiner_early_counts_in_its_first_view() -> None:
    """Other members may have the view with this process before it has."""
    process, late = joiner(), named(1)
    attempt = process.sent(JoinRequest)[-1][1].attempt
    process.hears(JoinReply(at(1), JoinStatus.SAFE_TO_JOIN, HERE, 2, (at(1), at(2)), attempt=attempt), 0.1)
    process.hears(ObserveRequest(late.endpoint, late, HERE, 3), 0.15)
    admitted = view_with(process.node)
    alert = Alert(None, late, Status.UP, 1)
    process.hears(GossipBatch(at(1), HERE, 3, alerts=(alert,)), 0.15)
    assert not replies(process, JoinReply)
    process.hears(Snapshot(at(2), admitted), 0.2)
    assert process.node.epoch is not None
    assert process.node.epoch.detector.expects(late.endpoint)
    process.run(1.0)
    assert late.endpoint in [to for to, _ in process.sent(Probe)], "it observes that joiner"


@pytest.mark.parametrize("state", ["joining", "evicted", "closed"])
def test_a_process_outside_a_cluster_says_so_to_a_joiner(state: str) -> None:
    process = joiner() if state == "joining" else member_of(3, rejoin=state == "evicted")
    if state != "joining":
        decide(process, removal(view(process.node), 0))
    process.hears(JoinRequest(at(8), OTHER, PROTOCOL_VERSION, LAN.k, LAN.h, LAN.l, attempt=4), 2.0)
    answers = replies(process, JoinReply)
    if state == "closed":
        assert not answers
        return
    (reply,) = answers
    assert isinstance(reply, JoinReply)
    assert (reply.status, reply.cluster_id, reply.attempt) == (JoinStatus.NOT_A_MEMBER, None, 4)
    if state == "joining":
        assert (reply.detail, reply.observers) == ("not in a cluster yet", ())
    else:
        assert reply.detail == "evicted from its cluster"
        assert set(reply.observers) == {at(1), at(2)}, "it names those who are still in it"


# -- views


def test_missed_cuts_are_installed_one_after_another() -> None:
    process = member_of(4)
    mine = view(process.node)
    first, second = removal(mine, 2), removal(mine, 3)
    process.hears(Decided(at(1), HERE, 8, second.digest, second), 1.0)
    process.hears(Cuts(at(1), HERE, 7, (first, second)), 1.1)
    assert [event.configuration.version for event in process.events(Installed)] == [7, 8, 9]
    assert process.node.stats["cuts_caught_up"] == 2


def test_a_member_that_is_far_behind_installs_a_whole_view() -> None:
    process = member_of(3)
    mine = view(process.node)
    process.hears(Decided(at(1), HERE, 20, removal(mine, 2).digest, None), 1.0)
    process.hears(Snapshot(at(1), Configuration.of(HERE, 20, mine.members, LAN.k)), 1.1)
    installed = process.events(Installed)[-1]
    assert (installed.configuration.version, installed.cut, installed.skipped) == (20, None, 12)


def test_a_restarted_member_trusts_no_single_member() -> None:
    """That one may have been restarted from an old state, too."""
    process = member_of(5)
    decide(process, removal(view(process.node), 4))
    assert view(process.node).version == 8
    assert process.node.epoch is not None
    assert process.node.epoch.awaits_majority
    process.run_answered(20.0)
    assert not process.node.epoch.awaits_majority
    assert len(process.events(QuorumLost)) == len(process.events(QuorumRestored))


def test_an_epoch_reset_is_a_version_with_the_same_members() -> None:
    process = member_of(5)
    process.run_answered(20.0)
    members = view(process.node).members
    decide(process, Cut.of(), 20.0)
    assert view(process.node).version == 8
    assert view(process.node).members == members


# -- leaving, and other wishes of members


def test_an_observer_reports_a_member_that_leaves() -> None:
    process = member_of(3)
    member = view(process.node).member(at(1))
    assert member is not None
    process.hears(Leaving(at(1), member.node_id, HERE, 7))
    process.run(1.2)
    assert process.node.epoch is not None
    (reports,) = process.node.epoch.detector._subjects.values()
    assert reports.leaving
    process.hears(Leaving(at(2), OTHER, HERE, 7), 1.2)
    assert process.node.stats["rejected:leave_of_earlier_process"] == 1


def test_a_member_that_learns_of_its_departure_ends_when_another_one_knows_it() -> None:
    process = member_of(3)
    process.node.leave(1.0)
    mine = view(process.node)
    me = process.node.member
    cut = Cut.of([Removal(me.endpoint, me.node_id, left=True)])
    process.hears(Decided(at(1), HERE, 7, cut.digest, cut), 1.1)
    assert process.events(Left) == [Left(agreed=True)], "that one has told it"
    assert process.node.epoch is None
    assert mine.version == 7


def test_a_member_is_updated_as_it_asks_itself() -> None:
    process = member_of(3)
    member = view(process.node).member(at(1))
    assert member is not None
    wanted = Member(member.endpoint, member.node_id, {"role": "cache"})
    process.hears(UpdateRequest(at(2), wanted, HERE, 7))
    assert process.node.stats["rejected:update_of_other_process"] == 1
    process.hears(UpdateRequest(at(1), wanted, HERE, 6))
    assert process.node.stats["late_update_requests"] == 1
    process.hears(UpdateRequest(at(1), wanted, HERE, 8))  # for the next view
    process.run(1.5)
    assert process.node.epoch is not None
    assert process.node.epoch.detector.empty
    decide(process, removal(view(process.node), 2), 1.5)
    process.run(3.0)
    proposal = process.node.epoch.agreement.proposal
    assert proposal is not None
    assert proposal.updated == (wanted,)


# -- forced clusters


def test_a_member_follows_its_cluster_into_the_one_that_replaces_it() -> None:
    process = member_of(3)
    mine = view(process.node)
    successor = Configuration.of(ELSEWHERE, 8, [one for one in mine.members if one.endpoint != at(2)], LAN.k)
    process.hears(NewClusterForced(at(1), HERE, 7, successor))
    assert view(process.node) is successor
    assert process.node.replaced(HERE)
    assert process.events(Installed)[-1].skipped == 0


def test_a_member_that_is_not_in_the_forced_cluster_asks_it_for_admission() -> None:
    process = member_of(3)
    mine = view(process.node)
    successor = Configuration.of(ELSEWHERE, 8, [one for one in mine.members if one.endpoint == at(1)], LAN.k)
    process.hears(NewClusterForced(at(1), HERE, 7, successor))
    assert process.sent(Probe)[-1][0] == at(1)
    process.hears(ProbeAck(at(1), successor.members[0].node_id, 0, ELSEWHERE, 8, 0, 1))
    assert view(process.node) is mine
    assert [to for to, _ in process.sent(JoinRequest)] == [at(1)]
    assert process.node.joining_id is not None


def test_a_request_to_force_a_cluster_ends_with_the_membership() -> None:
    process = member_of(3, rejoin=False)
    process.node.force_new_cluster(1.0)
    decide(process, removal(view(process.node), 0), 1.1)
    assert len(process.events(Evicted)) == 1
    (refused,) = process.events(ForceNewClusterRejected)
    assert refused.reason == f"{at(0)} left its cluster, or was evicted, before the others had answered"


def test_a_joiner_is_not_led_into_a_replaced_cluster() -> None:
    """Its members do not know yet that they were replaced, and it would be evicted with them."""
    process = member_of(3)
    process.node._context.lineage.enter(HERE, [ELSEWHERE])
    decide(process, removal(view(process.node), 0))
    process.run(1.0)
    process.run_answered(3.0)
    asked = process.node._parts.state.attempt
    assert asked is not None
    reply = JoinReply(at(1), JoinStatus.SAFE_TO_JOIN, ELSEWHERE, 3, (at(5),), attempt=asked._asking.attempt)
    process.hears(reply, 3.0)
    assert process.node.stats["replies_of_replaced_clusters"] == 1
    assert not process.sent(ObserveRequest)
