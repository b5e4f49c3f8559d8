"""A voter's leave or demotion never costs the cluster its quorum, and an operator can release a seat."""

import pytest

from rapid.errors import StateError
from rapid.protocol import membership
from rapid.protocol.epoch.departures import Departures
from rapid.protocol.messages import Leaving
from rapid.simulation import World
from rapid.views.view import ViewChange


def cluster(voters=3, workers=4, *, durable=True):
    world = World(1)
    voting = [world.add(f"v{number}:7400", durable=durable) for number in range(voters)]
    others = [world.add(f"w{number}:7400", votes=False) for number in range(workers)]
    world.start()
    world.expect_agreement(30.0)
    world.run(8.0)
    return world, voting, others


def admits_a_joiner(world, seed):
    joiner = world.add("joiner:7400", seeds=[seed])
    world.start(joiner)
    return world.run_until(lambda: joiner in world.view_of(seed), 30.0)


def leave(world, voter):
    world.leave(voter)


def demote(world, voter):
    world.update(voter, votes=False)


def survives(depart, *, dead_for, durable=True, workers=4):
    """Let one of three voters die, and another depart later."""
    world, voters, _ = cluster(workers=workers, durable=durable)
    world.crash(voters[2], silent=True)
    world.run(dead_for)
    depart(world, voters[1])
    world.run(15.0)
    return not world.newest.votes(voters[1]) and admits_a_joiner(world, voters[0])


@pytest.mark.parametrize("workers", [0, 4])
@pytest.mark.parametrize("depart", [leave, demote])
@pytest.mark.parametrize(("dead_for", "durable"), [(30.0, True), (2.0, True), (2.0, False)])
def test_the_last_live_voter_continues(depart, dead_for, durable, workers) -> None:
    assert survives(depart, dead_for=dead_for, durable=durable, workers=workers)


def test_the_check_finds_a_departure_that_keeps_the_dead_seat(monkeypatch) -> None:
    monkeypatch.setattr("rapid.detection.proposal.with_quorum", lambda configuration, cut: cut)
    assert not survives(leave, dead_for=30.0)


def test_the_check_finds_a_departure_before_the_failure_is_known(monkeypatch) -> None:
    monkeypatch.setattr(Departures, "_find_awaited", lambda departures, cut: [])
    assert not survives(leave, dead_for=2.0, durable=False)


def test_a_leave_among_healthy_voters_does_not_wait() -> None:
    world, voters, _ = cluster()
    world.leave(voters[1])
    assert world.run_until(lambda: voters[1] not in world.view_of(voters[0]), 0.1)


def test_the_voter_of_a_released_seat_returns_as_a_new_member() -> None:
    world, voters, _ = cluster()
    before = world.newest.member(voters[2]).node_id
    world.crash(voters[2])
    world.run(5.0)
    world.leave(voters[1])
    world.run(5.0)
    world.restart(voters[2])
    world.expect_agreement(30.0)
    assert world.newest.member(voters[2]).node_id != before


def fail_to_leave(workers=2):
    """Have one of two voters leave while the other restarts."""
    world, (stays, leaves), _ = cluster(2, workers)
    world.restart(stays, after=7.0)
    world.leave(leaves)
    world.run(20.0)
    assert not world.processes_of(leaves)[-1].ended_by.agreed
    return world, stays, leaves


def test_a_leave_that_nobody_agreed_to_can_be_repeated() -> None:
    world, stays, leaves = fail_to_leave()
    world.restart(leaves)
    world.run(20.0)
    assert not world.processes_of(stays)[-1].quorum_lost
    world.leave(leaves)
    world.run(5.0)
    assert world.processes_of(leaves)[-1].ended_by.agreed
    assert world.processes_of(leaves)[-1].host.disk is None
    assert admits_a_joiner(world, stays)


def is_removed_by_an_old_request():
    """A removal as "left" waits for no lease, and the next process may hold one."""
    world, stays, leaves = fail_to_leave(workers=0)
    old = world.newest
    request = Leaving(leaves, old.member(leaves).node_id, old.cluster_id, old.version)
    world.restart(leaves)
    world.run(20.0)
    world.update(leaves, metadata={"in": "a later version"})
    world.run(2.0)
    assert world.newest.member(leaves).node_id == request.node_id
    before = world.newest
    world.inject(stays, request)
    world.run(2.0)
    return world.newest is not before


def test_the_old_request_to_leave_does_not_remove_the_next_process() -> None:
    assert not is_removed_by_an_old_request()


def test_the_check_finds_an_old_request_that_counts(monkeypatch) -> None:
    monkeypatch.setattr(membership, "is_durable", lambda member: False)
    assert is_removed_by_an_old_request()


def release(world, at, seat):
    world.call(world.processes_of(at)[-1], lambda node, now: node.release_seat(seat, now))


def test_an_operator_releases_a_seat_and_applications_see_no_removal() -> None:
    world, voters, workers = cluster()
    changes = []
    world.follow(workers[0], changes.append)
    world.crash(voters[2])
    world.run(5.0)
    assert world.newest.voter_count == 3
    world.update(workers[1], metadata={"a view": "in between"})
    release(world, voters[0], voters[2])
    world.run(2.0)
    assert world.agreed()
    assert (world.newest.voter_count, world.newest.seats) == (2, ())
    assert not any(change.removed for change in changes[1:] if isinstance(change, ViewChange))


def test_a_release_is_refused_with_the_reason() -> None:
    world, voters, workers = cluster()
    world.crash(voters[2])
    world.run(5.0)
    with pytest.raises(StateError, match="v1:7400 has no seat; .*v2:7400"):
        release(world, voters[0], voters[1])
    with pytest.raises(StateError, match=r"does not vote: .* one of v"):
        release(world, workers[0], voters[2])
    world.crash(voters[1])
    world.run(30.0)
    with pytest.raises(StateError, match="needs a quorum"):
        release(world, voters[0], voters[2])
