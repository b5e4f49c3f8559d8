"""The values inside messages."""

from __future__ import annotations

import pytest

from rapid.errors import WireError
from rapid.overlay.member import METADATA_LIMIT, Endpoint, Member, NodeId
from rapid.proto import values


def member(port: int, entries: int) -> Member:
    return Member(Endpoint("a", port), NodeId(bytes(16)), {str(key): "x" for key in range(entries)})


def test_members_with_the_same_small_metadata_share_them() -> None:
    first, second = (values.read_member(values.member(member(port, 1))) for port in (1, 2))
    assert first == member(1, 1)
    assert first.metadata is second.metadata


@pytest.mark.parametrize("entries", [1, values.CACHED_ENTRIES + 1])
def test_metadata_beyond_the_limit_are_refused_each_time(entries: int) -> None:
    raw = values.member(member(1, entries))
    raw.metadata["0"] = "x" * METADATA_LIMIT
    for _ in range(2):
        with pytest.raises(WireError, match=values.METADATA):
            values.read_member(raw)
