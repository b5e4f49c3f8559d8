"""Large messages in pieces: each piece is decoded by itself, and together they give the message."""

from collections import deque
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rapid.consensus.statements import Accept, Prepare, Promise, Rank, Vote
from rapid.detection.alert import Alert, Status
from rapid.errors import WireError
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, CutDigest, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.proto import rapid_pb2 as pb
from rapid.proto import work
from rapid.proto.codec import Encoder, encode
from rapid.proto.frames import FRAME_OVERHEAD, ByteBudget, FrameReader, FrameWriter
from rapid.proto.pieces import LargeMessage, divided
from rapid.protocol.messages import Cuts, Decided, GossipBatch, Message, NewClusterForced, Restarted, Snapshot
from tests.support.markers import SLOW

from .strategies import ANY, ME, messages

CLUSTER = ClusterId(b"c" * 16)
NODE = NodeId(b"n" * 16)
DIGEST = CutDigest(b"d" * 16)
LIMIT = 4096
KINDS = {kind: strategy for kind, strategy in messages(ANY).items() if kind in (GossipBatch, Decided, Cuts)}
CONFIGURATIONS = {
    kind: strategy for kind, strategy in messages(ANY).items() if kind in (Snapshot, NewClusterForced)
}


def member(number: int, **metadata: str) -> Member:
    return Member(Endpoint(f"host-{number}", 7400), NODE, metadata)


def read(large: LargeMessage) -> list[Message]:
    """What comes of the pieces at the other end."""
    rejected: list[WireError] = []
    held = ByteBudget()
    reader = FrameReader(1 << 20, held=held)
    found = [
        message
        for frame in FrameWriter(ME, 1 << 20).frames(deque([large]))
        for message in reader.messages(frame, rejected.append)
    ]
    assert not rejected
    assert not reader.unfinished
    assert held.size == 0
    return found


def together(parts: list[Message]) -> GossipBatch:
    """What several batches of facts say."""
    fields: dict[str, Any] = {
        name: tuple(fact for part in parts for fact in getattr(part, name))
        for name in ("alerts", "proposals", "prepares", "promises", "accepts", "votes", "writes")
    }
    facts = [part for part in parts if isinstance(part, GossipBatch)]
    assert all(not part.complete for part in facts[:-1]), "only the last batch is the end of it"
    (collected,) = {part.collected for part in facts}
    return GossipBatch(
        ME, facts[0].cluster_id, facts[0].version, **fields, complete=facts[-1].complete, collected=collected
    )


@pytest.mark.slow
@given(st.one_of(*KINDS.values()), st.integers(100, 2000))
def test_the_pieces_of_a_message_give_it_again(message: Message, limit: int) -> None:
    large = divided(message, 400 + limit)
    if large is None:
        return
    assert sum(map(len, large)) <= large.size == len(large)
    found = read(large)
    assert (together(found) if isinstance(message, GossipBatch) else found[0]) == message
    assert isinstance(message, GossipBatch) or len(found) == 1


@given(st.one_of(*CONFIGURATIONS.values()), st.integers(100, 2000))
def test_the_pieces_of_a_configuration_give_it_again(
    message: Snapshot | NewClusterForced, limit: int
) -> None:
    large = divided(message, 400 + limit)
    if large is None:
        return
    assert sum(map(len, large)) <= large.size
    [found] = read(large)
    assert isinstance(found, Snapshot | NewClusterForced)
    assert type(found) is type(message)
    assert found.predecessors == message.predecessors
    copy, configuration = found.configuration, message.configuration
    assert copy.digest == configuration.digest
    assert copy.members == configuration.members
    assert [ring.endpoints for ring in copy.rings] == [ring.endpoints for ring in configuration.rings]
    assert [ring.keys for ring in copy.rings] == [ring.keys for ring in configuration.rings]


MANY = [member(number, role="x" * (number % 40)) for number in range(400)]
GONE = [Removal(Endpoint(f"gone-{number}", 1), NODE, left=number % 2 == 0) for number in range(400)]
LARGE = Cut.of(GONE, MANY)
RANKS = [Rank(number, number) for number in range(1, 200)]
EXAMPLES: list[Message] = [
    Snapshot(ME, Configuration.of(CLUSTER, 3, MANY, 5), (ClusterId(b"f" * 16),)),
    NewClusterForced(ME, CLUSTER, 2, Configuration.of(ClusterId(b"n" * 16), 3, MANY, 5)),
    Decided(ME, CLUSTER, 2, LARGE.digest, LARGE),
    Cuts(ME, CLUSTER, 2, (Cut.of(), LARGE, Cut.of(GONE[:1]), LARGE, Cut.of())),
    GossipBatch(
        ME,
        CLUSTER,
        2,
        tuple(Alert(ME, each, Status.UP, 1) for each in MANY),
        (LARGE, Cut.of(GONE[:2]), LARGE),
        tuple(map(Prepare, RANKS)),
        tuple(Promise(rank, rank, DIGEST, 1 << 2000) for rank in RANKS),
        tuple(Accept(rank, DIGEST) for rank in RANKS),
        tuple(Vote(rank, DIGEST, 1 << 2000) for rank in RANKS),
        complete=True,
    ),
]


@pytest.mark.parametrize("message", EXAMPLES, ids=lambda message: type(message).__name__)
def test_no_piece_is_above_the_limits(message: Message) -> None:
    large = Encoder(LIMIT).encode(message)
    assert isinstance(large, LargeMessage)
    parts = list(large)
    assert len(parts) >= 10
    assert max(map(len, parts)) <= LIMIT
    assert sum(map(len, parts)) <= large.size <= 2 * len(encode(message)) + LIMIT
    found = read(large)
    if isinstance(message, GossipBatch):
        assert together(found) == message
    elif isinstance(message, Decided | Cuts):
        assert found == [message]
    else:
        assert len(found) == 1


@pytest.mark.parametrize("limit", [pytest.param(10_000, marks=SLOW), 126 * 1024, (1 << 20) + 1, 1 << 24])
def test_a_piece_is_no_more_work_than_one_step_may_take(limit: int) -> None:
    busy = [member(number, **{f"k{n}": "" for n in range(500)}) for number in range(50)]
    many = [member(number) for number in range(9000)]
    for joined in (busy, many):
        large = divided(Decided(ME, CLUSTER, 2, DIGEST, Cut.of((), joined)), limit)
        assert large is not None
        assert max(work.of(pb.Message.FromString(part)) for part in large) <= work.LIMIT
        assert max(map(len, large)) <= limit


def test_small_messages_are_not_divided() -> None:
    for message in (
        Restarted(ME, NODE),
        GossipBatch(ME, CLUSTER, 1),
        Snapshot(ME, Configuration.of(CLUSTER, 1, MANY, 5)),
        Decided(ME, CLUSTER, 1, DIGEST, None),
    ):
        assert Encoder().encode(message) == encode(message)


def test_a_piece_is_encoded_once() -> None:
    message = Snapshot(ME, Configuration.of(CLUSTER, 3, MANY, 5))
    encoder = Encoder(LIMIT)
    large = encoder.encode(message)
    assert isinstance(large, LargeMessage)
    assert encoder.encode(Snapshot(ME, message.configuration)) is large
    assert encoder.encode(Snapshot(ME, message.configuration, (CLUSTER,))) is not large
    assert [one is other for one, other in zip(large, large, strict=True)] == [True] * len(large.pieces)


def chunks(*parts: pb.Message, kind: str, k: int = 0) -> list[bytes]:
    number = pb.Message.DESCRIPTOR.fields_by_name[kind].number
    header = pb.Header(kind=number, cluster_id=CLUSTER, version=2, k=k, size=1 << 20)
    return [
        pb.Frame(
            sender=pb.Endpoint(host="a", port=1),
            chunk=pb.Chunk(
                header=None if at else header, part=part.SerializeToString(), last=at == len(parts) - 1
            ),
        ).SerializeToString()
        for at, part in enumerate(parts)
    ]


BEGUN = pb.Decided(cluster_id=CLUSTER, version=2, digest=b"d" * 16, cut=pb.Cut(more=True))
OPEN = pb.Cuts(cluster_id=CLUSTER, version=2, cuts=[pb.Cut(more=True)])
TWICE_OPEN = pb.Cuts(cluster_id=CLUSTER, version=2, cuts=[pb.Cut(more=True)] * 2)
DONE = pb.Message(decided=pb.Decided(cut=pb.Cut()))
SNAPSHOT = pb.Snapshot(cluster_id=CLUSTER, version=2, k=3, digest=b"d" * 16)
SOMEBODY = pb.Member(endpoint=pb.Endpoint(host="b", port=1), node_id=NODE)


@pytest.mark.parametrize(
    ("kind", "k", "parts", "reason"),
    [
        ("decided", 0, [pb.Message(decided=BEGUN)], "chunk"),
        ("decided", 0, [pb.Message(decided=BEGUN), pb.Message(restarted=pb.Restarted())], "header"),
        ("decided", 0, [pb.Message(decided=BEGUN), *[DONE] * 2], "chunk"),
        ("cuts", 0, [pb.Message(cuts=OPEN)], "chunk"),
        ("cuts", 0, [pb.Message(cuts=TWICE_OPEN)], "chunk"),
        (
            "gossip_batch",
            0,
            [pb.Message(gossip_batch=pb.GossipBatch(cluster_id=CLUSTER, version=3))],
            "header",
        ),
        (
            "gossip_batch",
            0,
            [
                pb.Message(
                    gossip_batch=pb.GossipBatch(cluster_id=CLUSTER, version=2, proposals=[pb.Cut(more=True)])
                )
            ],
            "chunk",
        ),
        ("snapshot", 3, [pb.Message(snapshot=SNAPSHOT)], "configuration"),
        (
            "snapshot",
            3,
            [pb.Message(snapshot=SNAPSHOT), *[pb.Message(snapshot=pb.Snapshot(members=[SOMEBODY]))] * 2],
            "configuration",
        ),
        (
            "snapshot",
            3,
            [pb.Message(snapshot=SNAPSHOT), pb.Message(snapshot=pb.Snapshot(members=[SOMEBODY]))],
            "configuration",
        ),
        ("snapshot", 3, [pb.Message(snapshot=pb.Snapshot())], "header"),
        ("snapshot", 3, [pb.Message(snapshot=pb.Snapshot(members=[pb.Member()] * 2000))], "work"),
    ],
)
def test_pieces_that_do_not_give_a_message_are_rejected(
    kind: str, k: int, parts: list[pb.Message], reason: str
) -> None:
    rejected: list[WireError] = []
    held = ByteBudget()
    reader = FrameReader(1 << 20, held=held)
    for frame in chunks(*parts, kind=kind, k=k):
        reader.messages(frame, rejected.append)
    assert [error.reason for error in rejected] == [reason]
    assert (held.size, reader.unfinished) == (0, False)


def test_an_unfinished_cut_outside_of_pieces_is_rejected() -> None:
    data = pb.Message(decided=BEGUN).SerializeToString()
    rejected: list[WireError] = []
    frame = pb.Frame(sender=pb.Endpoint(host="a", port=1), messages=[data]).SerializeToString()
    assert FrameReader(1 << 20).messages(frame, rejected.append) == []
    assert [error.reason for error in rejected] == ["chunk"]


def test_gossip_is_passed_on_piece_by_piece() -> None:
    """Many of them are much work for the protocol, too, which is not to do it in one go."""
    facts = GossipBatch(ME, CLUSTER, 2, tuple(Alert(ME, each, Status.UP, 1) for each in MANY))
    large = Encoder(LIMIT).encode(facts)
    held = ByteBudget()
    reader = FrameReader(1 << 20, held=held)
    first = next(iter(FrameWriter(ME, LIMIT + FRAME_OVERHEAD).frames(deque([large]))))
    [told] = reader.messages(first, print)
    assert isinstance(told, GossipBatch)
    assert told.alerts == facts.alerts[: len(told.alerts)] != ()
    assert reader.unfinished
    assert held.size == 0


@pytest.mark.parametrize("count", [1, 20], ids=["one by one", "by columns"])
@pytest.mark.parametrize(("excess", "reason"), [(0, "configuration"), (1, "work")])
def test_the_metadata_of_a_snapshot_count_towards_the_work_of_a_piece(count, excess, reason):
    piece = pb.Snapshot()
    for number in range(count):
        piece.members.add(endpoint=pb.Endpoint(host="m", port=1 + number), node_id=bytes(16))
    for number in range(work.LIMIT - work.CHANGE * count + excess):
        piece.members[number % count].metadata[f"{number:x}"] = ""
    rejected, reader = [], FrameReader(1 << 20)
    for frame in chunks(pb.Message(snapshot=SNAPSHOT), pb.Message(snapshot=piece), kind="snapshot", k=3):
        reader.messages(frame, rejected.append)
    assert [error.reason for error in rejected] == [reason]
