"""Agreed values on the wire: whole, and in pieces that fit a frame."""

from collections import deque
from random import Random

import pytest

from rapid.errors import WireError
from rapid.overlay.agreed_values import VALUE_LIMIT, AgreedValues, Value
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.proto import rapid_pb2 as pb
from rapid.proto.codec import FRAME_LIMIT, Encoder, decode, encode
from rapid.proto.frames import ByteBudget, FrameReader, FrameWriter
from rapid.proto.value_parts import PART_SIZE
from rapid.proto.values import read_values
from rapid.protocol.messages import Cuts, Decided, GossipBatch, NewClusterForced, Snapshot

ME = Endpoint("a", 1)
CLUSTER = ClusterId(b"c" * 16)


def through_frames(message):
    rejected, found = [], []
    reader = FrameReader(FRAME_LIMIT, held=ByteBudget())
    for frame in FrameWriter(ME, FRAME_LIMIT).frames(deque([Encoder().encode(message)])):
        assert len(frame) <= FRAME_LIMIT
        found += reader.messages(frame, rejected.append)
    assert not rejected
    return found


@pytest.mark.parametrize("size", [0, 5, PART_SIZE, PART_SIZE + 1, VALUE_LIMIT])
@pytest.mark.parametrize("carry", [through_frames, lambda message: [decode(encode(message), ME)]])
def test_values_arrive_in_every_message_that_has_them(size, carry):
    values = tuple(Value(name, 3, Random(name).randbytes(size), 2**64 - 1) for name in ("a", "b", "ü" * 256))
    member = Member(ME, NodeId.draw(Random(1)))
    cut = Cut.of(updated=[member], writes=values)
    for message in (Decided(ME, CLUSTER, 1, cut.digest, cut), Cuts(ME, CLUSTER, 1, (cut, Cut.of(), cut))):
        assert carry(message) == [message]
    configuration = Configuration.of(CLUSTER, 2, [member], 10, AgreedValues(values))
    for message in (Snapshot(ME, configuration), NewClusterForced(ME, CLUSTER, 1, configuration)):
        [arrived] = carry(message)
        assert tuple(arrived.configuration.values) == values
    batches = carry(GossipBatch(ME, CLUSTER, 1, proposals=(cut,), writes=values))
    assert tuple(write for batch in batches for write in batch.writes) == values
    assert [proposal for batch in batches for proposal in batch.proposals] == [cut]


@pytest.mark.parametrize(
    "parts",
    [
        [pb.ValuePart(data=b"x", more=True)],
        [pb.ValuePart(data=bytes(VALUE_LIMIT), more=True), pb.ValuePart(data=b"x", name="a")],
        [pb.ValuePart(name="a" * 513)],
    ],
)
def test_an_unfinished_or_oversized_value_is_malformed(parts):
    with pytest.raises(WireError):
        read_values(parts)
