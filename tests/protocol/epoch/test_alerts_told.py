"""The callback for alerts is called with each alert that counts."""

from collections.abc import Callable

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint, NodeId
from rapid.protocol.messages import Message, ProbeAck
from rapid.protocol.node import Node
from tests.protocol.harness import agree, at, view
from tests.protocol.scripted_network import ScriptedNetwork


def test_each_alert_is_passed_on_once_with_its_configuration() -> None:
    told: list[tuple[Configuration, Alert]] = []
    stage = ScriptedNetwork(alerted=lambda about, alert: told.append((about, alert)))
    first = stage.add(0)
    stage.options = {}
    others = [stage.add(number, 0) for number in range(1, 6)]
    assert stage.until(lambda: agree([first, *others], 6))
    assert {alert.status for _, alert in told} == {Status.UP}
    about = view(first)
    told.clear()
    victim = others.pop()
    stage.crash(victim)
    assert stage.until(lambda: agree([first, *others], 5))
    down = [(where, alert) for where, alert in told if alert.status is Status.DOWN]
    assert {where for where, _ in down} == {about}
    assert {alert.subject.endpoint for _, alert in down} == {victim.member.endpoint}
    rings: dict[Endpoint | None, int] = {}
    for _, alert in down:
        # nothing of an alert is told twice
        assert not rings.get(alert.observer, 0) & alert.rings
        rings[alert.observer] = rings.get(alert.observer, 0) | alert.rings
    observers = about.observers(victim.member.endpoint)
    for observer, bits in rings.items():
        assert all(observers[ring] == observer for ring in range(10) if bits >> ring & 1)
    # this member's own word is among them
    assert at(0) in rings
    assert sum(bits.bit_count() for bits in rings.values()) >= first.settings.h


def test_an_invalid_alert_is_not_passed_on() -> None:
    told: list[Alert] = []
    stage = ScriptedNetwork(alerted=lambda about, alert: told.append(alert))
    node, *others = stage.form(4)
    told.clear()
    configuration = view(node)
    subject, liar = others[0].member, others[1].member.endpoint
    foreign = [ring for ring, who in enumerate(configuration.observers(subject.endpoint)) if who != liar]
    assert node.epoch is not None
    node.epoch._add_alert(Alert(liar, subject, Status.DOWN, 1 << foreign[0]), None, stage.now)
    assert told == []


# -- the grounds

VICTIM = at(7)


def falls_silent(stage: ScriptedNetwork, victim: Node) -> None:
    stage.script = lambda source, to, message: None if VICTIM in (source, to) else message


def ends(stage: ScriptedNetwork, victim: Node) -> None:
    stage.crash(victim)


def turns_sick(stage: ScriptedNetwork, victim: Node) -> None:
    stage.sick.add(VICTIM)


def starts_anew(stage: ScriptedNetwork, victim: Node) -> None:
    stage.crash(victim)
    stage.add(7, 0)


def answers_some(stage: ScriptedNetwork, victim: Node) -> None:
    """Its observers on the first rings, at least L and not H of them, do not get its acks."""
    deaf: set[Endpoint] = set()
    observers = view(victim).observers(VICTIM)
    for observer in observers:
        if sum(other in deaf for other in observers) < 4:
            deaf.add(observer)
    assert 4 <= sum(observer in deaf for observer in observers) < victim.settings.h
    stage.script = lambda source, to, message: None if lost(source, to, message, deaf) else message


def lost(source: Endpoint, to: Endpoint, message: Message, deaf: set[Endpoint]) -> bool:
    return source == VICTIM and to in deaf and isinstance(message, ProbeAck)


@pytest.mark.parametrize(
    ("what_it_does", "grounds"),
    [
        (falls_silent, {AlertReason.SILENT}),
        (ends, {AlertReason.REFUSED}),
        (turns_sick, {AlertReason.UNHEALTHY}),
        (starts_anew, {AlertReason.REPLACED}),
        (answers_some, {AlertReason.SILENT, AlertReason.REINFORCED}),
    ],
)
def test_every_member_learns_the_reasons_for_which_a_member_was_reported(
    what_it_does: Callable[[ScriptedNetwork, Node], None], grounds: set[AlertReason]
) -> None:
    told: dict[Endpoint, list[Alert]] = {}
    stage = ScriptedNetwork(checks=True)
    nodes = []
    for number in range(10):
        heard = told.setdefault(at(number), [])
        stage.options["alerted"] = lambda about, alert, heard=heard: heard.append(alert)
        nodes.append(stage.add(number, *[0] * (number > 0)))
    assert stage.until(lambda: agree(nodes, 10))
    stage.run(15.0)
    observers = view(nodes[0]).observers(VICTIM)
    for heard in told.values():
        heard.clear()
    stage.options.pop("alerted")
    rest = [node for node in nodes if node.member.endpoint != VICTIM]
    what_it_does(stage, nodes[7])
    gone = nodes[7].node_id
    assert stage.until(lambda: all(is_gone(node, gone) for node in rest), 30.0)
    said: dict[int, AlertReason] = {}
    for node in rest:
        down = [alert for alert in told[node.member.endpoint] if alert.status is Status.DOWN]
        assert {alert.subject.endpoint for alert in down} == {VICTIM}
        for alert in down:
            for ring in range(10):
                if alert.rings >> ring & 1:
                    assert alert.observer == observers[ring]
                    # each of them is told of the same
                    assert said.setdefault(ring, alert.reason) is alert.reason
    assert len(said) >= nodes[0].settings.h
    assert set(said.values()) == grounds
    assert sum(alert.reason is AlertReason.UNSTATED for heard in told.values() for alert in heard) == sum(
        alert.status is Status.UP for heard in told.values() for alert in heard
    )


def is_gone(node: Node, node_id: NodeId) -> bool:
    member = view(node).member(VICTIM)
    return member is None or member.node_id != node_id
