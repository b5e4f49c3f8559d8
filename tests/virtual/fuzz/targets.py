"""Fuzz targets: functions that take arbitrary bytes, from hypothesis or from a coverage-guided fuzzer.

Each raises when a guarantee is violated.
"""

from collections.abc import Iterator

from rapid.errors import WireError
from rapid.overlay.member import Endpoint
from rapid.proto.codec import decode, encode
from rapid.proto.frames import ByteBudget, FrameReader
from rapid.proto.values import REASONS
from rapid.protocol.messages import Message, NewClusterForced, Snapshot

from .fuzz_target import FuzzTarget

SPEAKER = Endpoint("10.0.0.1", 7001)
FRAME_LIMIT = 1 << 16
MESSAGE_LIMIT = 1 << 18
HEADER = 4
"""Bytes before each piece of a script: who speaks, after which pause, and the length of what is said."""


def codec(data: bytes) -> None:
    """Decode the bytes as one message, and as the frames of a stream."""
    if (message := _read(data)) is not None:
        _returns(message)
    held = ByteBudget(MESSAGE_LIMIT)
    reader = FrameReader(FRAME_LIMIT, MESSAGE_LIMIT, held)
    try:
        for _, _, frame in pieces(data):
            for message in reader.messages(frame, _refused):
                _returns(message)
    except WireError as error:
        _refused(error)
    assert held.size <= MESSAGE_LIMIT
    reader.close()
    assert held.size == 0


def node(data: bytes) -> None:
    """These bytes as a script: messages to one member of a small cluster, or to one that is about to join.

    Where nothing is said, something happens to the cluster.
    """
    target = FuzzTarget()
    for speaker, pause, encoded in pieces(data):
        if not encoded:
            target.happen(speaker, pause)
        elif (message := _read(encoded)) is not None:
            target.hear(speaker, pause, message)
    target.check(told=len(data))


def pieces(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield the pieces of a script. The last one may be truncated."""
    at = 0
    while at + HEADER <= len(data):
        speaker, pause = data[at], data[at + 1]
        end = at + HEADER + int.from_bytes(data[at + 2 : at + HEADER], "big")
        yield speaker, pause, data[at + HEADER : end]
        at = end


def piece(speaker: int, pause: int, said: bytes) -> bytes:
    """Encode one piece of a script."""
    return bytes([speaker, pause]) + len(said).to_bytes(2, "big") + said


def _read(data: bytes) -> Message | None:
    try:
        return decode(data, SPEAKER)
    except WireError as error:
        _refused(error)
        return None


def _refused(error: WireError) -> None:
    assert error.reason in REASONS


def _returns(message: Message) -> None:
    """Check that a decoded message can be encoded, and decoded again to an equal one."""
    again = decode(encode(message), message.sender)
    if isinstance(message, Snapshot | NewClusterForced):
        assert type(again) is type(message)
        assert again.configuration.digest == message.configuration.digest
        assert again.predecessors == message.predecessors
    else:
        assert again == message
