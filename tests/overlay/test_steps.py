"""Large configurations and cuts are built in bounded steps, and equal a naive computation."""

import pytest

from rapid.overlay import steps
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import Endpoint, Member, NodeId
from rapid.overlay.rings import key_columns, ring_keys
from rapid.overlay.steps import Computation, complete
from tests.overlay.naive import CLUSTER, assert_matches, cut_digest

NODE = NodeId(b"n" * 16)


def member(number, entries=0):
    return Member(
        Endpoint(f"höst-{number // 3}", 7400 + number % 3), NODE, {f"k{n}": "v" for n in range(entries)}
    )


def run(work):
    """Return the result and the number of steps."""
    computation, count = Computation(work), 1
    while not computation.advance():
        count += 1
    return computation.result, count


def test_a_step_ends_when_its_work_is_done():
    def work():
        yield from [steps.STEP // 2] * 5
        return "done"

    assert run(work()) == ("done", 3)
    assert complete(work()) == "done"


def test_keys_are_the_same_for_many_endpoints_as_for_one():
    endpoints = [member(number).endpoint for number in range(2 * steps.AT_ONCE)]
    assert list(zip(*key_columns(endpoints, 4), strict=True)) == [ring_keys(one, 4) for one in endpoints]


@pytest.mark.parametrize(("old", "new"), [(1, 1500), (1500, 600)], ids=["sorted anew", "inserted"])
def test_a_large_join_takes_several_steps(old, new):
    members = [member(number, number % 2) for number in range(old + new)]
    before = Configuration.of(CLUSTER, 1, members[:old], 10)
    after, count = run(before.apply_in_steps(Cut.of((), members[old:])))
    assert count > 2
    assert_matches(after, members, version=2, sample=50)


def test_a_small_change_of_a_large_cluster_takes_one_step():
    before = Configuration.of(CLUSTER, 1, map(member, range(3000)), 10)
    assert run(before.apply_in_steps(Cut.of([Removal(member(5).endpoint, NODE)], [member(3000)])))[1] == 1


def test_much_metadata_takes_more_steps():
    plain, rich = ([member(number, entries) for number in range(1000)] for entries in (0, 30))
    assert run(Cut.in_steps((), rich))[1] > run(Cut.in_steps((), plain))[1] + 1
    few, many = (
        run(Configuration.in_steps(CLUSTER, 1, {one.endpoint: one for one in members}, 2))[1]
        for members in (plain, rich)
    )
    assert many > few + 1


@pytest.mark.parametrize("size", [0, 5, 700])
def test_the_digest_of_a_cut_does_not_depend_on_its_steps(size):
    removed = [Removal(member(-number).endpoint, NODE, number % 2 == 0) for number in range(size)]
    joined = [member(number, number % 3) for number in reversed(range(size))]
    joined += [Member(one.endpoint, NodeId(bytes(16))) for one in joined[:2]]
    updated = [member(10_000 - number) for number in range(size)]
    cut = Cut.of(removed, joined, updated)
    assert list(cut.joined) == sorted(joined, key=lambda one: (one.endpoint, one.node_id))
    assert cut.digest == cut_digest(removed, joined, updated)
