"""Members whose metadata or vote change in a view that all agree on."""

from functools import partial

import pytest

from rapid.protocol.messages import UpdateRequest
from rapid.simulation import ANY, Link
from tests.protocol.voting import at, expect_size, mixed_cluster, process, roles, view, voters
from tests.simulation.scenarios import version
from tests.support.markers import SLOW, slow_for

SIZES = [(1, 0), (2, 0), (5, 0), (30, 0), (1, 4), (3, 2), (3, 30), (30, 5)]


@pytest.mark.parametrize(("count", "others"), slow_for(SIZES, (30, 0), (30, 5)))
def test_all_members_have_new_metadata_in_one_view(count: int, others: int) -> None:
    world = mixed_cluster(count, others)
    before = version(world)
    last = count + others - 1
    world.update(at(last), metadata={"role": "spot"})
    assert world.run_until(lambda: world.agreed() and version(world) > before, 2.0)
    assert version(world) == before + 1
    assert roles(world) == {f"m{last}:7400": "spot"}
    cut = process(world, 0).views[-1].cut
    assert cut is not None
    assert [str(one.endpoint) for one in cut.updated] == [f"m{last}:7400"]
    assert not cut.removed
    assert not cut.joined


@pytest.mark.parametrize(("count", "others"), slow_for(SIZES, (30, 0), (3, 30), (30, 5)))
def test_updates_of_many_members_at_once_are_few_views(count: int, others: int) -> None:
    world = mixed_cluster(count, others)
    before = version(world)
    world.update(ANY, metadata={"role": "draining"})
    world.run(5.0)
    assert len(roles(world)) == count + others
    assert version(world) - before <= 2


@pytest.mark.each_value
@pytest.mark.parametrize(("count", "others"), [(5, 0), pytest.param(30, 0, marks=SLOW), (1, 4), (3, 6)])
@pytest.mark.parametrize("after", [0.0, 0.001, 0.02, 0.05, 0.1, 0.15, 0.2, 0.4])
def test_the_later_of_two_updates_in_a_row_holds(count: int, others: int, after: float) -> None:
    world = mixed_cluster(count, others)
    last = count + others - 1
    for number, role in enumerate(["a", "b", "c", "d"]):
        world.after(number * after, partial(world.update, at(last), metadata={"role": role}))
    world.run(10.0)
    assert roles(world) == {f"m{last}:7400": "d"}
    settled = version(world)
    world.run(10.0)
    assert version(world) == settled


@pytest.mark.parametrize("after", [0.0, 0.05, 0.1, 0.2])
def test_metadata_and_a_vote_can_change_one_after_the_other(after: float) -> None:
    world = mixed_cluster(1, 3)
    world.update(at(0), metadata={"role": "old"})
    world.run(after)
    world.update(at(0), votes=False)
    world.run(10.0)
    assert roles(world) == {"m0:7400": "old"}
    assert "m0:7400" not in voters(world)


def test_a_promoted_member_votes_from_the_next_view_on() -> None:
    world = mixed_cluster(2, 3)
    world.update(at(2, 3, 4), votes=True)
    world.run(3.0)
    assert len(voters(world)) == 5
    world.crash(at(0, 1), silent=True)
    world.expect_agreement(15.0)
    assert voters(world) == set(map(str, at(2, 3, 4)))


def test_demoted_members_are_no_part_of_the_quorum() -> None:
    world = mixed_cluster(7, 0)
    world.update(at(3, 4, 5, 6), votes=False)
    world.run(3.0)
    world.crash(at(3, 4, 5, 6), silent=True)
    world.expect_agreement(30.0)
    assert voters(world) == set(map(str, at(0, 1, 2)))


@pytest.mark.parametrize(("count", "others"), [(5, 0), (3, 6)])
def test_an_update_a_join_and_a_removal_at_the_same_moment(count: int, others: int) -> None:
    world = mixed_cluster(count, others)
    world.update(at(1), metadata={"role": "updated"})
    world.start(world.add_members(3, votes=False))
    world.crash(at(2))
    world.leave(at(count + others - 1))
    world.expect_agreement(15.0)
    world.run(3.0)
    assert roles(world) == {"m1:7400": "updated"}
    assert view(world).size == count + others + 1


@pytest.mark.parametrize(("count", "others"), [(5, 0), (3, 6)])
def test_a_member_that_leaves_or_crashes_while_it_is_updated_is_removed(count: int, others: int) -> None:
    for after in (0.0, 0.05, 0.1):
        for end in ("leave", "crash"):
            world = mixed_cluster(count, others)
            world.update(at(4), metadata={"role": "gone"})
            world.run(after)
            getattr(world, end)(at(4))
            expect_size(world, count + others - 1, 15.0)


def test_an_update_is_asked_for_until_it_is_in_a_view() -> None:
    world = mixed_cluster(3, 6)
    world.link(ANY, ANY, Link(loss=1.0))
    world.update(at(7), metadata={"role": "late"})
    world.run(1.0)
    world.heal()
    world.run(10.0)
    assert roles(world) == {"m7:7400": "late"}


@pytest.mark.parametrize(("count", "others"), [(5, 0), (3, 6)])
def test_a_late_request_does_not_take_a_later_update_back(count: int, others: int) -> None:
    world = mixed_cluster(count, others)
    requests: list[UpdateRequest] = []
    world.watch(lambda _, message: requests.append(message) if isinstance(message, UpdateRequest) else None)
    world.update(at(4), metadata={"role": "old"})
    world.run(3.0)
    world.update(at(4), metadata={"role": "new"})
    world.run(3.0)
    before = version(world)
    old = [request for request in requests if request.member.metadata["role"] == "old"]
    for request in old:
        for number in range(count):
            if number != 4:
                world.inject(at(number)[0], request)
    world.run(5.0)
    assert roles(world) == {"m4:7400": "new"}
    assert version(world) == before


def test_an_update_that_changes_nothing_is_not_asked_for() -> None:
    world = mixed_cluster(3, 6)
    before = version(world)
    requests: list[UpdateRequest] = []
    world.watch(lambda _, message: requests.append(message) if isinstance(message, UpdateRequest) else None)
    world.update(ANY, metadata={})
    world.update(at(0), votes=True)
    world.run(5.0)
    assert not requests
    assert version(world) == before


@pytest.mark.parametrize("after", [0.0, 0.02, 0.1, 0.2])
def test_an_update_can_be_taken_back_before_it_is_in_a_view(after: float) -> None:
    world = mixed_cluster(3, 6)
    world.update(at(4), metadata={"role": "new"}, votes=True)
    world.run(after)
    world.update(at(4), metadata={}, votes=False)
    world.run(5.0)
    assert roles(world) == {}
    assert voters(world) == set(map(str, at(0, 1, 2)))


def test_an_evicted_member_joins_again_with_the_update_that_it_has_asked_for() -> None:
    world = mixed_cluster(3, 4)
    world.isolate(at(5))
    world.update(at(5), metadata={"role": "new"})
    world.run(20.0)
    assert "m5:7400" not in {
        str(endpoint) for endpoint in process(world, 0).views[-1].configuration.endpoints
    }
    world.heal()
    world.expect_agreement(60.0)
    world.run(5.0)
    assert roles(world) == {"m5:7400": "new"}


@pytest.mark.parametrize("after", [0.0, 0.05, 0.1, 0.2, 0.4])
def test_an_update_during_a_merge_holds_in_the_other_cluster(after: float) -> None:
    """The process has asked for admission there with its former metadata."""
    world = mixed_cluster(5, 0, merge=True)
    first = at(0)[0]
    one = world.add("b:1", seeds=["b:1", first], merge=True)
    world.partition([at(*range(5)), [one]])
    world.start(one)
    world.run(5.0)
    world.heal()
    assert world.run_until(lambda: world.processes_of(one)[-1].node.joining_id is not None, 30.0)
    world.run(after)
    world.update(one, metadata={"role": "new"})
    world.expect_agreement(60.0)
    world.run(5.0)
    assert roles(world) == {str(one): "new"}


def test_an_update_before_the_first_view_is_in_the_first_views() -> None:
    world = mixed_cluster(3, 4)
    (joiner,) = world.add_members(1, votes=False)
    world.start([joiner])
    world.update([joiner], metadata={"role": "early"}, votes=True)
    world.expect_agreement(5.0)
    world.run(3.0)
    assert roles(world) == {str(joiner): "early"}
    assert str(joiner) in voters(world)
