"""Observers that learn of a view later than the joiners that ask them for it."""

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import Cuts, Decided, GossipBatch, Message, ObserveRequest, Snapshot
from tests.protocol.harness import agree, at, view
from tests.protocol.scripted_network import ScriptedNetwork


def test_an_observer_that_installs_the_view_late_still_reports_the_joiner() -> None:
    stage = ScriptedNetwork()
    nodes = stage.form(4)
    late, held = nodes[3], list[tuple[Endpoint, Message]]()
    asked: list[int] = []

    def script(source: Endpoint, to: Endpoint, message: Message) -> Message | None:
        if to != late.member.endpoint:
            return message
        if isinstance(message, GossipBatch | Decided | Cuts | Snapshot):
            held.append((source, message))
            return None
        asked.extend([message.version] if isinstance(message, ObserveRequest) else [])
        return message

    stage.script = script
    first = stage.add(8, 0)
    here = [*nodes[:3], first]
    assert stage.until(lambda: agree(here, 5))
    known = view(nodes[0])
    assert view(late).version == known.version - 1
    number = next(n for n in range(20, 99) if 2 <= known.subjects(at(n)).count(late.member.endpoint) <= 6)
    second = stage.add(number, 0)
    assert stage.until(lambda: known.version in asked, 1.0)
    stage.run(0.1)
    stage.script = lambda source, to, message: message
    for source, message in held:
        stage.deliver(source, late.member.endpoint, message)
    assert stage.until(lambda: agree([*nodes, first, second], 6), 1.0)
