"""Estimates the memory, in bytes, of data that peers send, in order to enforce limits."""

from collections.abc import Sequence
from itertools import chain

from rapid.overlay.agreed_values import Value
from rapid.overlay.cut import Cut
from rapid.overlay.member import Member

JOINER = 2048
"""A joiner without metadata: its reports, ten alerts and their entries in the log."""
CHANGE = 512
"""One change in a cut, or one statement; a member without metadata in a configuration without rings."""
PLACE = 24
"""A member on one ring, with its key while the ring is built."""
METADATA = 256
"""The mapping of a member that has metadata."""
ENTRY = 200
"""One metadata entry without its characters."""
WIDEST = 4
"""Bytes of a character in a string that is not all ASCII."""


def of_joiner(member: Member) -> int:
    return JOINER + of_metadata(member)


def of_cut(cut: Cut) -> int:
    metadata = _of_all_metadata((*cut.joined, *cut.updated))
    return CHANGE * (1 + cut.size) + metadata + sum(map(of_value, cut.writes))


def of_value(value: Value) -> int:
    """Return the estimated size of an agreed value, in bytes.

    The data counts like the widest text, so that the cuts of one answer also fit into one message.
    """
    return CHANGE + WIDEST * (len(value.name) + len(value.data))


def of_member(member: Member, k: int = 0) -> int:
    """Return the size of a member in a configuration of ``k`` rings."""
    return CHANGE + PLACE * k + of_metadata(member)


def of_members(members: Sequence[Member], k: int = 0) -> int:
    """Return the sum of :func:`of_member` over these members."""
    return (CHANGE + PLACE * k) * len(members) + _of_all_metadata(members)


def _of_all_metadata(members: Sequence[Member]) -> int:
    mappings = [member.metadata for member in members if member.metadata]
    texts = [*chain.from_iterable(mappings), *chain.from_iterable([one.values() for one in mappings])]
    text = sum(map(len if all(map(str.isascii, texts)) else _of_text, texts))
    return METADATA * len(mappings) + ENTRY * (len(texts) // 2) + text


def of_metadata(member: Member) -> int:
    if not member.metadata:
        return 0
    return METADATA + sum(ENTRY + _of_text(key) + _of_text(value) for key, value in member.metadata.items())


def _of_text(text: str) -> int:
    return len(text) if text.isascii() else WIDEST * len(text)
