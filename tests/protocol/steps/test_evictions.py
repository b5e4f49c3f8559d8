"""The steps of one node from repeated evictions, through its probation, to its request to join."""

from dataclasses import replace
from math import inf

import pytest

from rapid.overlay.configuration import Configuration
from rapid.protocol.context import ANY_NODE
from rapid.protocol.messages import JoinRequest, ObserveRequest, Probe, ProbeAck, Snapshot
from rapid.protocol.outputs import JoinDelayed, JoinFailed, Rejected, Send
from rapid.settings import Settings
from tests.protocol.harness import at, view
from tests.protocol.process import LAN, decide, removal, state_of
from tests.protocol.situations import HERE, OTHER, answers, evicted, member, run

SETTINGS = Settings.lan(probe_interval=2.0, rejoin_timeout=30.0)


def evicted_twice():
    """Return a member whose next eviction calls for a probation of at least 60 s."""
    process = member(size=5, settings=SETTINGS)
    for _ in range(2):
        process.node._parts.damping.on_evicted()
    return process


def make_ack(sender, sequence, **fields):
    return replace(ProbeAck(sender, OTHER, sequence, HERE, 8, 0, 4), **fields)


def run_among_members(process, until, **fields):
    """Answer its probes up to this time; return when it asks to join, or inf."""
    while (now := process.node.deadline()) <= until:
        process.node.wake(now)
        for output in process.node.drain():
            process.outputs.append(output)
            match output:
                case Send(message=JoinRequest()):
                    return now
                case Send(message=Probe() as probe):
                    process.hears(make_ack(output.to, probe.sequence, **fields), now)
    return inf


def on_probation():
    process = evicted_twice()
    decide(process, removal(view(process.node), 0), 0.0)
    process.node.drain()
    assert run_among_members(process, 5.0) == inf
    return process


def test_it_asks_to_join_after_its_probation_and_tells_the_application_meanwhile():
    process = on_probation()
    assert run_among_members(process, 70.0) == pytest.approx(64.0, abs=1)
    delayed = process.events(JoinDelayed)[0]
    assert (delayed.rejoining, delayed.evictions, round(delayed.remaining)) == (True, 3, 52)


def test_members_that_blame_the_network_end_a_probation():
    assert run_among_members(on_probation(), 70.0, sender_network_is_troubled=True) < 10.0


@pytest.mark.parametrize(("quorum_lost", "period"), [(False, 90), (True, 60)])
def test_a_stay_lasts_until_the_last_answer_of_a_member_with_a_quorum(quorum_lost, period, monkeypatch):
    process = evicted_twice()
    monkeypatch.setattr(process.node._parts.damping, "on_paused", lambda now: None)  # the test skips 60 s
    node_id = view(process.node).member(at(1)).node_id
    process.hears(ProbeAck(at(1), node_id, 0, HERE, 7, 0, 5, quorum_lost=quorum_lost), 60.0)
    decide(process, removal(view(process.node), 0), 60.0)
    assert f"another {period} s" in str(process.node.join_problem)


def test_an_interruption_is_explained_and_followed_by_ten_quiet_intervals():
    process = on_probation()
    run(process, 9.0)
    assert str(process.node.join_problem).startswith("none of these addresses answers")
    process.outputs.clear()
    run(process, 28.0)
    assert not process.sent(Probe)
    run(process, 29.0)
    assert process.sent(Probe)


def test_after_an_interruption_the_timeout_runs_from_the_first_answer_of_a_member():
    process = on_probation()
    for now, size in ((10.0, 0), (12.0, 4), (14.0, 4)):
        run(process, now)
        process.hears(make_ack(at(1), 0, size=size), now)
    run(process, 61.9)
    assert not process.events(JoinFailed)
    run(process, 12.0 + 30.0 + 10 * 2.0)
    assert process.events(JoinFailed)


def test_a_probation_probes_the_observers_of_a_newer_view():
    process = on_probation()
    run_among_members(process, 8.0, version=9)
    newer = Configuration.of(HERE, 9, [state_of(9, number).member for number in range(5, 9)], LAN.k)
    for number in range(1, 5):
        process.hears(Snapshot(at(number), newer), 8.0)
    process.outputs.clear()
    run_among_members(process, 13.0, version=9)
    assert set() < set(dict(process.sent(Probe))) <= set(newer.endpoints)


def test_an_evicted_process_answers_a_probe_on_its_connection():
    assert answers(evicted(), Probe(at(1), ANY_NODE, 5, HERE, 8, 0, 2), "a connection")


def test_an_evicted_process_observes_no_joiner():
    process = evicted()
    process.hears(ObserveRequest(at(8), state_of(9, 8).member, HERE, 8))
    assert process.events(Rejected) == [Rejected("observe_request_for_other_cluster", at(8))]


def test_an_evicted_process_stays_out_while_its_observers_find_it_unhealthy():
    process = member()
    process.hears(Probe(at(1), process.node.node_id, 1, HERE, 7, 0, 3, sender_checks_health=True), 0.0)
    decide(process, removal(view(process.node), 0), 0.0)
    process.node.drain()
    assert run_among_members(process, 5.0, applicant_passed=False) == inf
    assert run_among_members(process, 10.0, applicant_passed=True) < inf
