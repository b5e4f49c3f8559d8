"""One member's reactions to probes, to their answers and to the reports of others."""

from dataclasses import replace

import pytest

from rapid.detection.alert import Alert, Status
from rapid.overlay.cut import Cut
from rapid.protocol.context import ANY_NODE
from rapid.protocol.messages import EmbargoNotice, GossipBatch, JoinReply, JoinStatus, Probe, ProbeAck
from rapid.protocol.outputs import HealthCheckRequest, Left, QuorumLost, Send
from tests.protocol.clusters.test_seats import without
from tests.protocol.harness import at, view
from tests.protocol.process import decide, removal, state_of
from tests.protocol.situations import ELSEWHERE, HERE, OTHER, admit, answers, forced_notice, joining, member


def list_probed(process, message, now):
    """Return the addresses that a message makes the process probe at once."""
    before = len(process.sent(Probe))
    process.hears(message, now)
    process.run(now)
    return [to for to, _ in process.sent(Probe)[before:]]


def test_a_busy_subject_is_neither_reported_nor_missed_in_the_quorum():
    process = member()
    while (now := process.node.deadline()) < 30:
        process.node.wake(now)
        for output in process.node.drain():
            process.outputs.append(output)
            if isinstance(output, Send) and isinstance(probe := output.message, Probe):
                process.node.on_busy(output.to, probe.target, probe.sequence, now)
    assert len(process.sent(Probe)) > 20
    assert (process.reported, process.events(QuorumLost)) == ([], [])


@pytest.mark.parametrize(
    ("status", "fields", "is_probed"),
    [
        (Status.DOWN, {}, True),
        (Status.DOWN, {"collected": False}, False),
        (Status.DOWN, {"version": 8}, False),
        (Status.DOWN, {"proposals": (Cut.of(),)}, False),
        (Status.LEAVING, {}, False),
    ],
    ids=["a request", "a flood", "another epoch", "a proposal", "a leave"],
)
def test_an_observer_probes_at_once_when_the_root_asks_for_its_report(status, fields, is_probed):
    process = member(size=30)
    process.run_answered(3.0)
    mine = view(process.node)
    subject = mine.member(mine.subjects(at(0))[0])
    request = GossipBatch(at(1), HERE, 7, (Alert(None, subject, status, 0b10),), collected=True)
    assert (subject.endpoint in list_probed(process, replace(request, **fields), 3.0)) is is_probed


def test_a_member_learns_which_observers_have_a_health_check():
    process = member()
    process.hears(Probe(at(1), process.node.node_id, 1, HERE, 7, 0, 3, sender_checks_health=True))
    process.hears(Probe(at(2), ANY_NODE, 1, HERE, 7, 0, 3, sender_checks_health=True))
    assert process.node.health_check_differs == (at(1),)


@pytest.mark.parametrize("expected", [1, 2])
def test_an_answer_says_whether_the_process_elects_a_founder(expected):
    (ack,) = answers(joining(expected=expected), Probe(at(1), ANY_NODE, 1, None, 0, 0), "a connection")
    assert ack.sender_elects_founder is (expected == 2)


# -- evicted processes

EVICTED = replace(state_of(3, 2).member, node_id=OTHER)
APPLICATION = Probe(at(2), ANY_NODE, 0, HERE, 8, 0, applicant=EVICTED)


def after_eviction(**options):
    process = member(**options)
    decide(process, removal(view(process.node), 2), 0.0)
    return process


def list_checks(process):
    return [output for output in process.outputs if isinstance(output, HealthCheckRequest)]


@pytest.mark.parametrize("is_healthy", [False, True])
def test_an_evicted_process_learns_whether_it_passes_the_health_check(is_healthy):
    process = after_eviction(checks=True)
    (first,) = answers(process, APPLICATION, "a connection")
    (check,) = list_checks(process)
    process.node.on_health_checked(at(2), OTHER, check.sequence, is_healthy, 1.0)
    (second,) = answers(process, APPLICATION, "a connection")
    assert (check.member, first.applicant_passed, second.applicant_passed) == (EVICTED, False, is_healthy)


@pytest.mark.parametrize(
    "fields",
    [
        {"sender": at(1)},
        {"sender": at(9), "applicant": replace(EVICTED, endpoint=at(9))},
        {"cluster_id": ELSEWHERE},
    ],
    ids=["for another address", "a stranger", "of another cluster"],
)
def test_nobody_else_makes_the_health_check_run(fields):
    process = after_eviction(checks=True)
    (ack,) = answers(process, replace(APPLICATION, **fields), "a connection")
    assert (ack.applicant_passed, list_checks(process)) == (None, [])


# -- other clusters


@pytest.mark.parametrize("sender", [1, 2])
def test_a_member_outside_a_forced_cluster_probes_one_of_its_members_once(sender):
    process, notice = member(), replace(forced_notice(), sender=at(sender))
    process.run_answered(3.0)
    assert list_probed(process, notice, 3.0) == [at(1)]
    assert list_probed(process, notice, 3.0) == []


def test_a_joiner_names_the_missing_seeds_until_a_member_has_stopped_waiting():
    process, waiting = joining(1, 8, 9, expected=2), EmbargoNotice(1, 0.0, awaited_seeds=2)
    process.hears(
        JoinReply(
            at(1),
            JoinStatus.SAFE_TO_JOIN,
            HERE,
            6,
            (at(1),),
            attempt=1,
            cluster_is_recent=True,
            embargo=waiting,
        ),
        0.0,
    )
    process.node.on_discovered([at(1), at(8), at(9)], 0.0)
    admit(process, 0.0)
    process.hears(Probe(at(7), ANY_NODE, 1, HERE, 7, 0, 3))
    assert f"{at(8)}, {at(9)}" in str(process.node.work_obstacle(20.0))
    process.hears(Probe(at(1), ANY_NODE, 1, HERE, 7, 0, 3))
    assert process.node.work_obstacle(20.0) is None


# -- after its own departure


@pytest.mark.parametrize(
    ("sender", "cluster_id", "has_left"), [(2, HERE, True), (9, HERE, False), (2, ELSEWHERE, False)]
)
def test_a_leaver_answers_probes_until_the_staying_members_know_the_decision(sender, cluster_id, has_left):
    process = member(size=4)
    process.node.leave(0.5)
    # the member that reports the decision leaves too
    decide(process, without(process.node.member, state_of(4, 1).member, left=True))
    assert not process.events(Left)
    (ack,) = answers(process, Probe(at(sender), ANY_NODE, 4, cluster_id, 8, 0, 2), "a connection")
    assert (type(ack), ack.sequence) == (ProbeAck, 4)
    assert process.events(Left) == [Left(agreed=True)] * has_left
