"""A cut changes only a part of a configuration: the result is right, and the work is bounded."""

import sys
from dataclasses import replace
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rapid.overlay import ring_storage, rings
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import LEVEL_KEY, Endpoint, Member, NodeId
from rapid.proto import rapid_pb2 as pb
from rapid.proto import values
from rapid.proto.durable import encode_configuration
from rapid.protocol.durable import DurableState
from rapid.protocol.lease.offers import OFFERS, Offer, encode_offers, read_offers
from rapid.views.translator import view_of
from tests.overlay.naive import CLUSTER, assert_matches

METADATA = [
    {},
    {"role": "ü"},
    {LEVEL_KEY: "3"},
    {"a": "", OFFERS: encode_offers([Offer("shards", "s", 2.0)])},
]


def draw_member(rng, number):
    node_id = NodeId.draw(rng, rng.choice([2, *[3] * 30]), durable=rng.random() < 0.5)
    return Member(
        Endpoint(f"h{number}", 7400), node_id, rng.choice(METADATA), number < 3 or rng.random() < 0.5
    )


def draw_cut(rng, members):
    """Return a cut that keeps the first three members, which vote. Addresses may be taken again at once."""
    others = [one for one in members.values() if int(one.endpoint.host[1:]) >= 3]
    rng.shuffle(others)
    count = rng.choice([0, 1, 3, len(others) // 3, len(others)])
    gone, updated = others[:count], others[count:][: rng.randrange(3)]
    held = members.keys() - {one.endpoint for one in gone}
    joined = [draw_member(rng, number) for number in rng.sample(range(150), rng.choice([0, 1, 4, 20, 80]))]
    return Cut.of(
        [Removal(one.endpoint, one.node_id, left=True) for one in gone],
        [one for one in joined if one.endpoint not in held],
        [replace(one, metadata=rng.choice(METADATA), votes=not one.votes) for one in updated],
    )


def assert_view_and_file(configuration):
    view, members = view_of(configuration), configuration.members
    visible = [{k: v for k, v in one.metadata.items() if k not in (OFFERS, LEVEL_KEY)} for one in members]
    assert list(view.members) == [
        replace(one, metadata=kept) for one, kept in zip(members, visible, strict=True)
    ]
    assert view.offers == {
        one.endpoint: read_offers(one.metadata) for one in members if OFFERS in one.metadata
    }
    stored = pb.Snapshot.FromString(encode_configuration(DurableState(members[0], configuration, ())))
    assert tuple(map(values.read_member, stored.members)) == members


@pytest.mark.slow
@settings(max_examples=25, deadline=None)
@given(seed=st.integers(), block=st.sampled_from([1, 2, 5, 16]))
def test_a_series_of_cuts_equals_a_recomputation(seed, block):
    rng = Random(seed)
    members = {one.endpoint: one for one in (draw_member(rng, number) for number in range(40))}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ring_storage, "BLOCK", block)
        history = [(Configuration.of(CLUSTER, 1, members.values(), 3), members)]
        for _ in range(8):
            before, old = history[-1]
            assert_view_and_file(before)
            cut = draw_cut(rng, old)
            gone = {removal.endpoint for removal in cut.removed}
            members = {endpoint: one for endpoint, one in old.items() if endpoint not in gone}
            members |= {one.endpoint: one for one in (*cut.joined, *cut.updated)}
            history.append((after := before.apply(cut), members))
            assert before.absent_from(after) == [one for one in before.endpoints if one not in members]
    # at the end, so that a cut that has changed a shared block shows in an earlier configuration
    for version, (configuration, members) in enumerate(history, 1):
        assert_matches(configuration, list(members.values()), version, sample=3)


def test_blocks_stay_small_as_a_ring_grows_and_few_as_it_shrinks():
    endpoints = [Endpoint("h", port) for port in range(1, 2001)]
    (ring,) = rings.rings_of(endpoints[:1], 1)
    for endpoint in endpoints[1:]:
        ring = ring.changed([], [(rings.ring_keys(endpoint, 1)[0], endpoint)])
    assert max(len(block.keys) for block in ring.blocks) < 2 * ring_storage.BLOCK
    for endpoint in endpoints[40:]:
        ring = ring.changed([(rings.ring_keys(endpoint, 1)[0], endpoint)], [])
    assert len(ring.blocks) <= 1 + 40 * ring_storage.SPARSE // ring_storage.BLOCK
    assert ring.endpoints == rings.rings_of(endpoints[:40], 1)[0].endpoints


def count_lines(function):
    """Return the number of Python lines that a function executes."""
    lines = 0

    def trace(frame, event, argument):
        nonlocal lines
        lines += event == "line"
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        function()
    finally:
        sys.settrace(previous)
    return lines


@pytest.mark.parametrize("voters", [None, 5])
def test_a_member_executes_no_line_for_each_unchanged_member(voters):
    """The path from the frames of a change to the application's view."""
    from benchmarks.cuts import SETTINGS, Process, make_member, report_and_decide

    def measure(size):
        members = [make_member(n, 1, votes=voters is None or 0 < n <= voters) for n in range(size)]
        process, counts = Process(members[0]), []
        process.enter(Configuration.of(CLUSTER, 1, members, SETTINGS.k))
        for number, gone in enumerate(members[-3:]):
            joiner = make_member(size + number, 1, votes=voters is None)
            cut = Cut.of([Removal(gone.endpoint, gone.node_id)], [joiner])
            alerts, decision = report_and_decide(process.node.configuration, cut, members[1].endpoint)
            frames = decision if voters else alerts + decision
            counts.append(count_lines(lambda frames=frames: process.receive(frames)))
        assert process.node.configuration.version == 4
        return min(counts)

    assert measure(4500) - measure(500) < 4000 / 2  # some lines run for each block
