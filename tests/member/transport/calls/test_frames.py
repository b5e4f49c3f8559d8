"""Messages arrive whole however they are split into frames, and malformed frames are rejected."""

import struct
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rapid._member.transport.calls.frames import (
    CLOSE,
    NAME_LIMIT,
    PAYLOAD_LIMIT,
    PIECE,
    REQUEST,
    SMALL_PAYLOAD,
    Inbox,
    Message,
    Outbox,
)
from rapid.errors import WireError

FRAME_LIMIT = 64 * 1024
SIZES = st.sampled_from([0, 1, SMALL_PAYLOAD, SMALL_PAYLOAD + 1, FRAME_LIMIT - 23]) | st.integers(0, 200_000)


def transfer(outbox: Outbox, inbox: Inbox | None = None) -> list[tuple[int, int, bytes]]:
    inbox = inbox or Inbox(lambda *_: True)
    received: list[tuple[int, int, bytes]] = []
    while frame := outbox.pack():
        assert len(frame) <= FRAME_LIMIT
        received += inbox.unpack(frame)
    return received


def record(kind: int, call_id: int, size: int, piece: bytes) -> bytes:
    return struct.pack("<BQfHII", kind, call_id, 0, 0, size, len(piece)) + piece


@given(st.lists(st.tuples(SIZES, st.sampled_from([0, 5, NAME_LIMIT])), max_size=12))
def test_each_message_arrives_once_and_close_comes_last(sizes: list[tuple[int, int]]) -> None:
    outbox, sent = Outbox(FRAME_LIMIT), []
    outbox.put(Message(CLOSE, 0, b""))
    for call_id, (size, name) in enumerate(sizes):
        payload = (bytes(range(call_id, 251)) * (size // 200 + 1))[:size]
        outbox.put(Message(REQUEST, call_id, payload, b"n" * name))
        sent.append((REQUEST, call_id, payload))
    *received, last = transfer(outbox)
    assert sorted(received) == sent
    assert last == (CLOSE, 0, b"")


@pytest.mark.parametrize(
    ("sizes", "views"), [([60_000], 1), ([10, 60_000], 1), ([30_000] * 2, 0), ([100], 0)]
)
def test_only_a_payload_that_fills_its_frame_keeps_that_frame_in_memory(sizes: list[int], views: int) -> None:
    outbox = Outbox(FRAME_LIMIT)
    for call_id, size in enumerate(sizes):
        outbox.put(Message(REQUEST, call_id, bytes(size)))
    payloads = [payload for *_, payload in transfer(outbox)]
    assert payloads == [bytes(size) for size in sizes]
    assert sum(isinstance(payload, memoryview) for payload in payloads) == views


def test_the_format_is_fixed() -> None:
    outbox = Outbox(FRAME_LIMIT)
    outbox.put(Message(REQUEST, 7, b"hi", b"s", 2.0))
    assert outbox.pack() == bytes.fromhex("01 0700000000000000 00000040 0100 02000000 02000000 73 6869")


def test_a_small_message_overtakes_a_large_one() -> None:
    outbox, inbox = Outbox(FRAME_LIMIT), Inbox(lambda *_: True)
    outbox.put(Message(REQUEST, 1, bytes(1 << 20)))
    assert not list(inbox.unpack(outbox.pack()))
    outbox.put(Message(REQUEST, 2, b"small"))
    assert list(inbox.unpack(outbox.pack())) == [(REQUEST, 2, b"small")]


def test_small_messages_do_not_starve_a_large_one() -> None:
    outbox = Outbox(FRAME_LIMIT)
    outbox.put(Message(REQUEST, 0, bytes(100_000)))
    for call_id in range(1, 1000):
        outbox.put(Message(REQUEST, call_id, bytes(1000)))
    assert [call_id for _, call_id, _ in transfer(outbox)].index(0) < 200


@pytest.mark.parametrize("size", [5, 200_000])
def test_withdrawn_and_refused_messages_are_skipped(size: int) -> None:
    outbox = Outbox(FRAME_LIMIT)
    messages = [Message(REQUEST, call_id, bytes(size)) for call_id in range(3)]
    for message in messages:
        outbox.put(message)
    assert messages[0].take() is not None
    inbox = Inbox(lambda _, call_id, *__: call_id != 1)
    assert transfer(outbox, inbox) == [(REQUEST, 2, bytes(size))]


@pytest.mark.parametrize(
    "frame",
    [
        b"short",
        record(REQUEST, 1, 2, b"ab")[:-1],
        record(REQUEST, 1, 1, b"ab"),
        record(REQUEST, 1, PAYLOAD_LIMIT + 1, b"a"),
        record(PIECE, 0, 2, b"a"),
        record(REQUEST, 1, 2, b"a") + record(PIECE, 2, 2, b"b"),
        record(REQUEST, 1, 2, b"a") + record(PIECE, 1, 2, b"bc"),
        record(REQUEST, 1, 2, b"a") + record(REQUEST, 2, 2, b"b"),
    ],
)
def test_a_malformed_frame_is_rejected(frame: bytes) -> None:
    with pytest.raises(WireError):
        list(Inbox(lambda *_: True).unpack(frame))


@given(st.binary(max_size=80))
def test_arbitrary_bytes_raise_only_wire_errors(frame: bytes) -> None:
    with suppress(WireError):
        assert sum(len(payload) for *_, payload in Inbox(lambda *_: True).unpack(frame)) <= len(frame)
