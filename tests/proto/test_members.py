"""Members that are encoded directly equal those that protobuf encodes."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from rapid.overlay import memory_size
from rapid.overlay.member import Endpoint, Member, NodeId
from rapid.proto import rapid_pb2 as pb
from rapid.proto import values
from rapid.proto.members import JOINED, MEMBERS, UPDATED, encode_members

ID = NodeId(bytes(range(16)))
TEXTS = st.text(max_size=150)
MEMBER_LISTS = st.lists(
    st.builds(
        Member,
        st.builds(Endpoint, st.text(min_size=1, max_size=150), st.integers(1, 65535)),
        st.just(ID),
        st.dictionaries(TEXTS, TEXTS, max_size=3),
        st.booleans(),
    ),
    max_size=4,
)
EDGES = [Member(Endpoint("h" * 127, port), ID, {"": "v" * 16384}) for port in (127, 128, 128, 16383, 16384)]


@pytest.mark.parametrize(
    ("tag", "kind", "field"),
    [(JOINED, pb.Cut, "joined"), (UPDATED, pb.Cut, "updated"), (MEMBERS, pb.Snapshot, "members")],
)
@settings(max_examples=25)
@given(members=MEMBER_LISTS)
@example(members=EDGES)
def test_protobuf_reads_the_same_members(tag, kind, field, members):
    assert kind.FromString(encode_members(tag, members)) == kind(**{field: map(values.member, members)})


def test_no_field_of_a_member_is_left_out():
    assert set(pb.Member.DESCRIPTOR.fields_by_name) == {"endpoint", "node_id", "metadata", "non_voter"}
    assert set(pb.Endpoint.DESCRIPTOR.fields_by_name) == {"host", "port"}


@settings(max_examples=25)
@given(MEMBER_LISTS)
def test_the_memory_of_members_is_the_sum_for_each(members):
    assert memory_size.of_members(members, 3) == sum(memory_size.of_member(one, 3) for one in members)
