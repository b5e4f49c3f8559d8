"""One node in each of its states, brought there by messages."""

from dataclasses import replace
from typing import Any

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId
from rapid.protocol.messages import (
    JoinReply,
    JoinStatus,
    Message,
    NewClusterForced,
    Probe,
    ProbeAck,
    Snapshot,
)
from rapid.protocol.outputs import Reply, Send
from tests.protocol.harness import at, view
from tests.protocol.process import LAN, Process, decide, removal, state_of
from tests.support.node_ids import id_of

FORMER, HERE, ELSEWHERE = (ClusterId(letter * 16) for letter in (b"b", b"c", b"e"))
OTHER = id_of("other")


def run(process: Process, until: float, *, answered: bool = False) -> None:
    """Wake it up to this time. ``answered``: processes outside any cluster answer its probes."""
    for _ in range(500):
        if (due := process.node.deadline()) is None or due > until:
            return
        process.node.wake(due)
        for output in process.node.drain():
            process.outputs.append(output)
            if answered and isinstance(output, Send) and isinstance(output.message, Probe):
                process.hears(ProbeAck(output.to, OTHER, output.message.sequence, None, 0, 0), due)
    raise AssertionError("something stays due")


def answers(process: Process, message: Message, token: str | None, now: float = 1.0) -> list[Message]:
    """What it answers on this connection, or without one at the sender's address."""
    process.outputs += process.node.drain()
    process.node.receive(message, now, token)
    outputs = process.node.drain()
    process.outputs += outputs
    if token is None:
        return [one.message for one in outputs if isinstance(one, Send) and one.to == message.sender]
    return [one.message for one in outputs if isinstance(one, Reply) and one.token == token]


def joining(*seeds: int, **options: Any) -> Process:
    process = Process(**options)
    process.node.join([at(seed) for seed in seeds or (1,)], 0.0)
    return process


def observed(*seeds: int, **options: Any) -> Process:
    """A joiner that has asked its observers."""
    process = joining(*seeds, **options)
    process.hears(JoinReply(at(1), JoinStatus.SAFE_TO_JOIN, HERE, 6, (at(1),), attempt=1), 0.0)
    return process


def admit(process: Process, now: float, size: int = 3) -> None:
    others = [state_of(size, number).member for number in range(1, size)]
    process.hears(Snapshot(at(1), Configuration.of(HERE, 7, [process.node.member, *others], LAN.k)), now)


def member(*seeds: int, size: int = 3, **options: Any) -> Process:
    """A member with a quorum."""
    process = observed(*seeds, **options)
    admit(process, 0.0, size)
    return process


def evicted(*seeds: int, **options: Any) -> Process:
    process = member(*seeds, **options)
    decide(process, removal(view(process.node), 0), 0.0)
    return process


def forced_notice() -> NewClusterForced:
    return NewClusterForced(at(1), HERE, 7, Configuration.of(ELSEWHERE, 8, [state_of(3, 1).member], LAN.k))


def merging(process: Process, *, forced: bool = False) -> Snapshot:
    """Have it ask the observers of another cluster; return the view that would admit it."""
    if forced:
        process.hears(forced_notice(), 0.0)
    process.hears(Probe(at(1), OTHER, 1, ELSEWHERE, 8, 0, 1 if forced else 5), 0.0)
    process.hears(JoinReply(at(1), JoinStatus.SAFE_TO_JOIN, ELSEWHERE, 8, (at(1),), attempt=1), 0.0)
    assert process.node.joining_id is not None
    me = replace(process.node.member, node_id=process.node.joining_id)
    members = [me, *(state_of(7, number).member for number in (1, 4, 5, 6))]
    return Snapshot(at(1), Configuration.of(ELSEWHERE, 9, members, LAN.k), (HERE,) if forced else ())


def move(process: Process, snapshot: Snapshot) -> None:
    """Admit it to the other cluster, and let its own agree on its departure."""
    process.hears(snapshot)
    decide(process, removal(view(process.node), 0))
