"""Nodes with a health check of the application."""

from collections import Counter
from dataclasses import replace

import pytest

from rapid.detection.alert import AlertReason
from rapid.overlay.cut import Removal
from rapid.overlay.member import Endpoint, NodeId
from rapid.protocol.admission.join_handler import REASONS
from rapid.protocol.messages import JoinerUnreachable, JoinReply, JoinStatus, Message, Probe
from rapid.protocol.outputs import Evicted, Installed, JoinFailed
from rapid.settings import Settings
from tests.protocol.harness import Net, agree, at, view
from tests.protocol.scripted_network import ScriptedNetwork

OUTSIDE = at(9)


def test_an_unhealthy_member_that_answers_probes_is_removed_and_rejoins_when_healthy() -> None:
    net = Net(checks=True)
    nodes = net.form(6)
    net.run(20.0)
    assert agree(nodes, 6)
    net.sick.add(at(4))
    began, process = net.now, nodes[4].node_id
    rest = [node for node in nodes if node.member.endpoint != at(4)]
    assert net.until(lambda: agree(rest, 5))
    assert 3.0 < net.now - began < 5.0
    last = net.events[at(0)][-1]
    assert isinstance(last, Installed)
    assert last.cut is not None
    assert last.cut.removed == (Removal(at(4), process),)
    # its links are as good as ever
    assert net.until(lambda: any(isinstance(event, Evicted) for event in net.events[at(4)]), 1.0)
    net.run(20.0)
    assert agree(rest, 5), "and those who find it unwell do not let it in again"
    net.sick.clear()
    assert net.until(lambda: agree(nodes, 6), 90.0)
    assert nodes[4].node_id != process


def test_a_member_that_is_unhealthy_for_short_times_stays() -> None:
    net = Net(checks=True)
    nodes = net.form(6)
    net.run(20.0)
    for _ in range(5):
        net.sick.add(at(4))
        net.run(2.5)
        net.sick.clear()
        net.run(10.0)
    assert agree(nodes, 6)


@pytest.mark.slow
def test_the_failed_health_checks_of_one_observer_remove_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    net = Net(checks=True)
    nodes = net.form(30)
    one = nodes[3]
    watched = Counter(view(one).subjects(at(3)))
    subject = next(endpoint for endpoint, rings in watched.items() if rings == 1)
    checked, denied = one.on_health_checked, 0

    def deny(endpoint: Endpoint, node_id: NodeId, sequence: int, passed: bool, now: float) -> None:
        nonlocal denied
        denied += endpoint == subject
        checked(endpoint, node_id, sequence, endpoint != subject, now)

    monkeypatch.setattr(one, "on_health_checked", deny)
    net.run(30.0)
    assert denied > 20
    assert agree(nodes, 30)


def test_without_a_health_check_an_unhealthy_member_stays() -> None:
    net = Net()
    nodes = net.form(6)
    net.sick.add(at(4))
    net.run(10.0)
    assert agree(nodes, 6)


# -- joiners


def refused(blind: Endpoint | None = None, reason: AlertReason | None = None) -> tuple[str, list[JoinReply]]:
    """What a joiner that is unwell is told in the end, and each refusal on the way.

    The probes of ``blind`` do not reach it. Observers that are to name no ``reason`` of theirs name this.
    """
    stage = ScriptedNetwork(settings=Settings.lan(join_timeout=6.0), checks=True)
    stage.form(4)
    stage.sick.add(OUTSIDE)
    replies = []

    def script(source: Endpoint, to: Endpoint, message: Message) -> Message | None:
        if isinstance(message, JoinReply) and message.status is JoinStatus.UNREACHABLE:
            replies.append(message)
        if isinstance(message, JoinerUnreachable) and reason is not None:
            return replace(message, reason=reason)
        return None if (source, to) == (blind, OUTSIDE) and isinstance(message, Probe) else message

    stage.script = script
    joiner = stage.add(9, 0)
    assert stage.until(lambda: stage.told(joiner, JoinFailed), 10.0)
    [told] = [str(event.reason) for event in stage.events[OUTSIDE] if isinstance(event, JoinFailed)]
    return told, replies


def test_an_unhealthy_joiner_is_given_the_reason_by_its_relay_too() -> None:
    reason, replies = refused()
    assert {reply.detail for reply in replies} == {REASONS[AlertReason.UNHEALTHY]}
    # the sponsor's word is of the others
    assert any(reply.sender not in reply.observers for reply in replies)
    assert f": {OUTSIDE} was refused by its observers " in reason
    assert reason.endswith(f" ({REASONS[AlertReason.UNHEALTHY]})")


def test_a_joiner_is_given_the_reason_of_each_observer() -> None:
    reason, replies = refused(blind=at(3))
    told = {observer: reply.detail for reply in replies for observer in reply.observers}
    assert told.pop(at(3)) == REASONS[AlertReason.SILENT]
    assert set(told.values()) == {REASONS[AlertReason.UNHEALTHY]}
    assert f"{at(3)} ({REASONS[AlertReason.SILENT]})" in reason
    assert f" ({REASONS[AlertReason.UNHEALTHY]})" in reason


def test_an_unknown_reason_of_a_later_release_is_reported_as_unknown() -> None:
    _, replies = refused(reason=AlertReason.UNSTATED)
    assert {reply.detail for reply in replies if reply.sender not in reply.observers} == {
        "for a reason that this version does not know"
    }
