"""Encodes long lists of members.

Building a protobuf object for each member takes five times as long as writing its four fields directly.
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from rapid.overlay.member import Member

# tags of length-delimited fields in rapid.proto
JOINED: Final = b"\x12"
"""``Cut.joined``"""
UPDATED: Final = b"\x22"
"""``Cut.updated``"""
MEMBERS: Final = b"\x2a"
"""``Snapshot.members``"""


class _Varints(dict[int, bytes]):
    """Maps lengths and ports to their varint encodings, and caches the one-byte ones."""

    def __missing__(self, number: int) -> bytes:
        if number >= 0x80:
            return bytes((number & 0x7F | 0x80,)) + self[number >> 7]
        encoded = self[number] = bytes((number,))
        return encoded


_VARINT = _Varints()


def encode_members(tag: bytes, members: Iterable[Member]) -> bytes:
    """Encode members as a repeated field. Protobuf reads concatenated results as one list."""
    parts: list[bytes] = []
    last_port, port_field = 0, b""
    for member in members:
        name, port = member.endpoint
        if port != last_port:
            last_port, port_field = port, b"\x10" + _VARINT[port]
        host = name.encode()
        endpoint = b"\n%b%b%b" % (_VARINT[len(host)], host, port_field)
        node_id = member.node_id
        encoded = b"\n%b%b\x12%b%b" % (_VARINT[len(endpoint)], endpoint, _VARINT[len(node_id)], node_id)
        if member.metadata:
            encoded += b"".join(map(_encode_entry, member.metadata.items()))
        if not member.votes:
            encoded += b"\x20\x01"
        parts += (tag, _VARINT[len(encoded)], encoded)
    return b"".join(parts)


@lru_cache(maxsize=64)  # many members have the same role or zone
def _encode_entry(entry: tuple[str, str]) -> bytes:
    key, value = entry[0].encode(), entry[1].encode()
    encoded = b"\n%b%b\x12%b%b" % (_VARINT[len(key)], key, _VARINT[len(value)], value)
    return b"\x1a" + _VARINT[len(encoded)] + encoded


def encode_page(members: tuple[Member, ...]) -> bytes:
    """Encode one page of a snapshot's members. :meth:`Configuration.summarise` caches the results."""
    return encode_members(MEMBERS, members)
