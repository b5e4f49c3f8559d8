"""An observer that cannot open connections keeps no joiner out, and lets none in unseen."""

import pytest

from rapid.overlay.member import Endpoint
from rapid.protocol.outputs import JoinFailed
from rapid.simulation import Link, World
from tests.support.markers import SLOW

NOT_CONNECTING = Link(connects=False)


def prepare(size, voters=None, observers=1):
    """Return a world, a joiner that has not started, and observers that it needs for H reports."""
    world = World(1)
    members = [world.add(f"m{number}:7400", votes=number < (voters or size)) for number in range(size)]
    world.start()
    world.expect_agreement(30)
    world.run(5)
    for port in range(1, 10_000):
        rings = world.newest.subjects(address := Endpoint("joiner", port))
        needed = [member for member in members[voters or 1 :] if 1 < rings.count(member) < 5]
        if len(needed) >= observers:
            return world, world.add(address, seeds=members[:1]), needed[:observers]
    raise AssertionError("no joiner has such observers")


def explain_failure(world, joiner):
    world.start(joiner)
    world.run(40)
    assert joiner not in world.newest
    (failure,) = (event for _, event in world.processes_of(joiner)[0].events if isinstance(event, JoinFailed))
    return str(failure.reason)


@pytest.mark.parametrize(
    ("size", "voters", "exhausted"),
    [(3, None, 1), (5, None, 2), (8, 3, 1), pytest.param(24, None, 1, marks=SLOW)],
)
def test_the_other_observers_admit_the_joiner(size, voters, exhausted):
    world, joiner, observers = prepare(size, voters, exhausted)
    world.link(observers, joiner, NOT_CONNECTING, both=True)
    world.start(joiner)
    assert world.run_until(lambda: world.view_of(joiner) is not None, 5)
    assert world.newest.size == size + 1
    assert world.stats()["joiner_reports_delegated"]


def test_a_joiner_that_no_observer_reaches_stays_out():
    world, joiner, _ = prepare(3)
    world.link(list(world.newest.endpoints), joiner, NOT_CONNECTING)
    assert "the observer has run out of file descriptors" in explain_failure(world, joiner)
    assert not world.stats()["joiner_reports_delegated"]


def test_behind_a_firewall_the_error_names_the_observers_on_both_sides():
    world, joiner, (blocked,) = prepare(3)
    others = set(world.newest.subjects(joiner)) - {blocked}
    world.black_hole(blocked, joiner)
    refused, reached = explain_failure(world, joiner).split("its observers")[1].split("reached by")
    assert (str(blocked) in refused, str(blocked) in reached) == (True, False)
    assert all(str(observer) in reached for observer in others)
