"""A process that resumes from a state file is not judged by the probes that its predecessor has missed."""

import pytest

from rapid.detection.monitor import Monitor
from rapid.protocol.epoch.resumption import ATTEMPTS, RESUMED
from rapid.simulation import World


def durable_cluster():
    world = World(1, trace_limit=0)
    members = world.add_members(5, durable=True)
    world.start()
    world.expect_agreement(60.0)
    world.run(8.0)
    return world, members


def is_evicted_by_two_short_outages():
    """Each outage costs two probes, and four of ten make a member faulty."""
    world, members = durable_cluster()
    for _ in range(3):
        world.crash(members[-1], silent=True)
        world.restart(members[-1], after=2.8)
        world.run(5.0)
    return world.stats()["Evicted"] or world.newest.seats or world.newest.version > 2


def test_misses_before_a_restart_do_not_add_up_with_later_ones():
    assert not is_evicted_by_two_short_outages()


def test_the_check_finds_observers_that_keep_the_old_outcomes(monkeypatch):
    monkeypatch.setattr(Monitor, "resumed", lambda *arguments: False)
    assert is_evicted_by_two_short_outages()


def test_reports_of_the_predecessor_are_withdrawn_at_once():
    world, members = durable_cluster()
    world.black_hole(members[-1], members[:2])
    assert world.run_until(lambda: members[-1] in world.live[2].node.epoch.detector.reported, 10.0)
    world.heal()
    world.restart(members[-1])
    world.run(0.3)
    assert not any(members[-1] in process.node.epoch.detector.reported for process in world.live)


@pytest.mark.parametrize("cut", [False, True])
def test_an_observer_is_told_until_it_answers_and_not_for_ever(cut):
    world, members = durable_cluster()
    told, observers = [], set(world.newest.observers(members[-1]))
    world.watch(
        lambda sender, message: told.append(sender) if getattr(message, "sequence", 0) == RESUMED else 0
    )
    if cut:
        world.black_hole(members[-1], min(observers))
    world.restart(members[-1])
    world.run(3.0)
    assert told.count(members[-1]) == len(observers) + cut * (ATTEMPTS - 1)


def test_a_resumed_member_that_fails_again_is_removed():
    world, members = durable_cluster()
    world.restart(members[-1])
    world.run(0.1)
    world.crash(members[-1], silent=True)
    assert world.run_until(lambda: members[-1] not in world.newest, 7.0)
