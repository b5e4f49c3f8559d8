"""The values inside messages."""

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


def long_list():
    hosts = ["10.0.0.1", "fd00::1", "Näme_1", "10.0.0.1"]
    return [
        Member(
            Endpoint(hosts[n % 4], 65535 - n),
            NodeId(bytes([n]) * 16),
            {"n": str(n)} if n % 3 else {},
            n % 5 > 0,
        )
        for n in range(values.BY_COLUMNS)
    ]


def test_a_long_list_is_read_like_its_single_members():
    members = long_list()
    read = values.read_members([values.member(one) for one in members])
    assert repr(read) == repr(members)
    assert set(read) == set(members)
    assert {type(one.metadata) for one in read} == {type(members[0].metadata)}


@pytest.mark.parametrize(
    ("field", "value", "reason"),
    [
        *[("host", host, values.ENDPOINT) for host in ("", "a b", "a\n", "a:b", "a/b", "\x07", "a" * 256)],
        *[("port", port, values.ENDPOINT) for port in (0, 65536)],
        *[("node_id", bytes(size), values.IDENTIFIER) for size in (0, 15, 17)],
    ],
)
def test_one_malformed_member_spoils_a_long_list(field, value, reason):
    raw = [values.member(one) for one in long_list()]
    setattr(raw[7] if field == "node_id" else raw[7].endpoint, field, value)
    with pytest.raises(WireError) as raised:
        values.read_members(raw)
    assert raised.value.reason == reason
