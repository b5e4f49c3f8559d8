"""Initial inputs for a fuzzer: the messages of a real cluster."""

from collections import deque

from rapid.overlay.agreed_values import Value
from rapid.proto import rapid_pb2 as pb
from rapid.proto import value_parts
from rapid.proto.codec import encode
from rapid.proto.frames import FrameWriter
from rapid.proto.pieces import Encoded, divided
from rapid.protocol.messages import Decided, GossipBatch, Joiners, Leaving, Message, UpdateRequest
from tests.protocol.harness import at

from . import targets
from .fuzz_target import FuzzTarget

PAUSE = 2
TOGETHER = 12
"""The number of messages in one script."""
PIECE = 500
"""Bytes: so few that the messages of a small cluster are divided."""
VALUE = Value("plan", 1, b"data", 7)


def of(target: str) -> list[bytes]:
    """Return the initial inputs of a target."""
    return codec() if target == "codec" else node()


def codec() -> list[bytes]:
    """Return the longest message of each kind, all of them as one stream, and a stream for each in pieces."""
    longest = longest_messages()
    encoded = list(map(encode, longest))
    large = [pieces for message in longest if (pieces := divided(message, PIECE)) is not None]
    return [*encoded, _frame(encoded), *(_frame([pieces]) for pieces in large), _value_in_parts()]


def longest_messages() -> list[Message]:
    """Return the longest message of each kind."""
    ordered = sorted((said for _, said in _overheard()), key=lambda said: len(encode(said)))
    return list({type(said): said for said in ordered}.values())


def _frame(encoded: list[Encoded]) -> bytes:
    frames = FrameWriter(targets.SPEAKER, targets.FRAME_LIMIT).frames(deque(encoded))
    return b"".join(targets.piece(0, 0, frame) for frame in frames)


def _value_in_parts() -> bytes:
    """The encoder divides only values that are longer than any input of the fuzzer."""
    parts = [pb.ValuePart(data=b"da", more=True), *value_parts.pack([VALUE])]
    batch = pb.GossipBatch(cluster_id=bytes(16), version=1, writes=parts)
    return pb.Message(gossip_batch=batch).SerializeToString()


def node() -> list[bytes]:
    """Scripts of what was said to one member; some in which another crashes as well."""
    victim = FuzzTarget().victim.member.endpoint
    steps = [
        targets.piece(said.sender.port % 8, PAUSE, encode(said)) for to, said in _overheard() if to == victim
    ]
    scripts = [b"".join(steps[at : at + TOGETHER]) for at in range(0, len(steps), TOGETHER)]
    return [*scripts, *(script + targets.piece(2, PAUSE, b"") for script in scripts[::4])]


def _overheard() -> list[tuple[object, Message]]:
    """Return the messages of a join, a write, leases, a restart, a missed leave and a forced cluster."""
    said: list[tuple[object, Message]] = []
    deaf: list[object] = []

    def hear(_: object, to: object, message: Message) -> bool:
        said.append((to, message))
        return to not in deaf or not isinstance(message, GossipBatch | Decided)

    target = FuzzTarget()
    net, members = target.net, target.members
    net.keep = hear
    net.blocked = {(members[1].member.endpoint, at(5))}
    newcomer = net.add(5, 0)
    net.run(3.0)
    net.blocked = set()
    members[1].update(net.now, metadata={"role": "updated"})
    net.settle(members[1])
    members[2].write(VALUE, None, net.now)
    net.settle(members[2])
    for member in members[:3]:
        member.use_lease(True, net.now)
        net.settle(member)
    net.run(30.0)  # the first lease waits for the embargo
    for member in members[:3]:
        member.use_lease(False, net.now)
        net.settle(member)
    net.run(4.0)
    net.crash(members[3])
    back = net.add(3, 0)
    net.run(5.0)
    deaf.append(newcomer.member.endpoint)
    back.leave(net.now)
    net.settle(back)
    net.run(5.0)
    deaf.clear()
    net.crash(*members[1:3])
    net.run(15.0)
    target.victim.force_new_cluster(net.now)
    net.settle(target.victim)
    net.run(4.0)
    # only a crowd sends these, and it would dwarf the rest
    view, joiners = newcomer.configuration, (back.member, newcomer.member)
    report = Joiners(at(1), view.cluster_id, view.version, joiners, verified=True)
    # and only a non-voter whose own reports reach no voter sends these
    leaving = Leaving(at(5), newcomer.node_id, view.cluster_id, view.version)
    update = UpdateRequest(at(5), newcomer.member, view.cluster_id, view.version)
    return [*said, *((target.victim.member.endpoint, one) for one in (report, leaving, update))]
