"""Members that leave together, or beside failures which nobody has detected yet. The rest keep a quorum."""

from math import inf

import pytest

from rapid.protocol.epoch import departures
from rapid.protocol.leave_procedure import LeaveProcedure
from rapid.protocol.messages import GossipBatch
from rapid.protocol.outputs import LeaveDelayed, Left
from rapid.settings import Settings
from rapid.simulation import World


def cluster(voters, workers=0, *, settings=None, durable=False, seed=1):
    world = World(seed, settings)
    members = world.add_members(voters, durable=durable)
    members += world.add_members(workers, votes=False) if workers else []
    world.start()
    world.expect_agreement(30.0)
    world.run(3.0)
    return world, members


def stop(world, members, timeout=2.0, limit=inf):
    """Have members leave, and return the seconds until all have ended."""
    began, processes = world.now, [world.processes_of(member)[-1] for member in members]
    for process in processes:
        world.call(process, lambda node, now: node.leave(now, timeout, limit))
    assert world.run_until(lambda: not any(process.alive for process in processes), 30.0)
    return world.now - began


def events(world, member, kind):
    return [event for _, event in world.processes_of(member)[-1].events if isinstance(event, kind)]


def recovers(world):
    return world.run_until(lambda: world.agreed() and world.has_quorum(world.newest), 30.0)


@pytest.mark.parametrize("durable", [False, True])
@pytest.mark.parametrize(("voters", "workers"), [(3, 0), (4, 0), (8, 0), (1, 3), (3, 3)])
def test_a_whole_cluster_leaves_within_half_a_second(voters, workers, durable):
    world, members = cluster(voters, workers, durable=durable)
    assert stop(world, members, timeout=inf) < 0.5
    assert [events(world, member, Left) for member in members] == [[Left(True)]] * len(members)


def test_the_last_members_wait_for_a_leaver_that_has_missed_the_decision():
    world, members = cluster(1, 2)
    *informed, late = members
    world.leave(members)
    world.black_hole(informed, late, both=False)
    world.run(0.6)
    assert [world.processes_of(member)[-1].node.configuration.size for member in members] == [0, 0, 3]
    world.heal()
    world.run(3.0)
    assert [events(world, member, Left) for member in members] == [[Left(True)]] * 3


def test_a_needed_voter_stays_until_the_failure_is_decided_and_says_why():
    world, (_, leaver, dead) = cluster(3)
    world.crash(dead, silent=True)
    assert 2.0 < stop(world, [leaver]) < 8.0
    assert events(world, leaver, LeaveDelayed | Left) == [
        LeaveDelayed((dead,), pytest.approx(18)),
        Left(True),
    ]
    assert world.stats()["leaves_delayed"] == 1
    assert recovers(world)


@pytest.mark.parametrize(
    ("settings", "limit"), [(Settings(leave_timeout=3, stay_factor=1), inf), (None, 3.0)]
)
def test_a_limit_of_the_application_holds_for_a_needed_voter(settings, limit):
    world, (_, leaver, dead) = cluster(3, settings=settings)
    world.crash(dead, silent=True)
    assert stop(world, [leaver], limit=limit) == pytest.approx(3.0)
    assert events(world, leaver, Left) == [Left(False)]


def test_a_needed_voter_stays_for_twenty_seconds_at_most():
    world, (_, leaver, dead) = cluster(3, settings=Settings(detector_window=50, detector_failures=50))
    world.crash(dead, silent=True)
    assert stop(world, [leaver]) == pytest.approx(20.0)


def test_a_voter_does_not_stay_without_a_majority():
    world, (leaver, _, *dead) = cluster(4)
    world.crash(dead, silent=True)
    assert stop(world, [leaver]) == pytest.approx(2.0)


def test_a_voter_ends_its_stay_when_the_majority_is_gone():
    world, (other, leaver, dead) = cluster(3)
    world.crash(dead, silent=True)
    world.after(2.5, lambda: world.crash(other, silent=True))
    assert stop(world, [leaver]) == pytest.approx(2.5 + world.settings.leave_timeout, abs=0.4)


def test_a_member_that_pauses_beside_a_leaver_is_not_evicted():
    world, (_, leaver, paused) = cluster(3)
    world.pause(paused, 2.0)
    assert stop(world, [leaver], 1.0) < 2.2
    world.run(10.0)
    assert world.agreed()
    assert not world.stats()["Evicted"]


@pytest.mark.parametrize("alive", range(3))
def test_the_last_vote_goes_to_a_member_that_answers_without_waiting_for_the_detection(alive):
    world, (voter, *workers) = cluster(1, 3)
    heir = workers.pop(alive)
    world.crash(workers, silent=True)
    assert stop(world, [voter]) < 0.05 + world.settings.probe_timeout
    assert world.newest.voters == (heir,)
    assert recovers(world)


def test_a_slow_heir_gets_the_vote_once_it_answers():
    world, (voter, *workers) = cluster(1, 2)
    world.pause(workers[0], 3.0)
    world.pause(workers[1], 1.0)
    assert stop(world, [voter]) < 1.1
    assert world.newest.voters == (workers[1],)


def survives_lost_notices(seed):
    world, (heir, *voters) = cluster(5, seed=seed)
    outages = []

    def cut_off(_, message):
        if isinstance(message, GossipBatch) and message.proposals and not outages:
            outages.append(world.now)
            world.black_hole(voters, heir, both=False)
            world.after(1.0, world.heal)

    world.watch(cut_off)
    world.leave(voters)
    assert world.run_until(lambda: len(world.live) < 5, 5.0)
    world.crash([one.host.endpoint for one in world.live if one.host.endpoint not in world.newest])
    return recovers(world)


def survives_among_many(seed):
    world, members = cluster(9, 1, seed=seed)
    world.crash(members[5:9], silent=True)
    stop(world, members[:1])
    return recovers(world)


@pytest.mark.parametrize(
    ("survives", "bug"),
    [
        (survives_lost_notices, (LeaveProcedure, "hand_over", lambda *_: None)),
        (survives_among_many, (departures.Departures, "permit", lambda *_: True)),
    ],
)
def test_the_quorum_survives_but_not_with_a_planted_bug(survives, bug, monkeypatch):
    with monkeypatch.context() as plant:
        plant.setattr(*bug)
        seed = next(seed for seed in range(60) if not survives(seed))
    assert survives(seed)


def test_the_new_seat_of_a_killed_voter_does_not_count_as_an_answer():
    world, (leaver, killed, silent, *_) = cluster(5, durable=True)
    world.crash(silent, silent=True)
    world.crash(killed)
    stop(world, [leaver])
    assert recovers(world)


def test_a_later_timeout_does_not_end_the_stay():
    world, (_, leaver, dead) = cluster(3)
    world.crash(dead, silent=True)
    world.after(
        2.1, lambda: world.call(world.processes_of(leaver)[-1], lambda node, now: node.leave(now, 0.1))
    )
    stop(world, [leaver])
    assert recovers(world)


@pytest.mark.parametrize(("voters", "workers", "limit"), [(3, 1, inf), (3, 0, 0.01), (24, 0, inf)])
def test_a_non_voter_a_voter_at_its_limit_and_one_of_many_end_at_their_timeout(
    voters, workers, limit, monkeypatch
):
    world, (*_, leaver) = cluster(voters, workers)
    monkeypatch.setattr(departures.Departures, "permit", lambda *_: False)
    assert stop(world, [leaver], 5.0, limit) == pytest.approx(min(5.0, limit))
    assert events(world, leaver, LeaveDelayed | Left) == [Left(False)]
