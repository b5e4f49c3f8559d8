"""Agreed values on the wire. A value may be larger than a frame, so it travels as consecutive parts."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from rapid.overlay.agreed_values import Value
from rapid.proto import rapid_pb2 as pb

PART_SIZE = 32 * 1024
"""The maximum data in one part, in bytes."""


class Part(NamedTuple):
    """One part of an agreed value: up to :data:`PART_SIZE` bytes of its data, from ``start`` on."""

    value: Value
    start: int

    @property
    def size(self) -> int:
        """An upper bound for the encoded size of this part, in bytes."""
        return 48 + len(self.value.name.encode()) + min(PART_SIZE, len(self.value.data) - self.start)

    def pack(self) -> pb.ValuePart:
        value, end = self.value, self.start + PART_SIZE
        data = value.data[self.start : end]
        if end < len(value.data):
            return pb.ValuePart(data=data, more=True)
        return pb.ValuePart(data=data, name=value.name, revision=value.revision, nonce=value.nonce)


def split(values: Iterable[Value]) -> Iterator[Part]:
    """Return the parts of these values, in order."""
    return (Part(value, start) for value in values for start in range(0, len(value.data) or 1, PART_SIZE))


def pack(values: Iterable[Value]) -> Iterator[pb.ValuePart]:
    return map(Part.pack, split(values))
