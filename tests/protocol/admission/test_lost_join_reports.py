"""A joiner is admitted although the first reports of its observers have reached no voter."""

import pytest

from rapid.simulation import Link, World


@pytest.mark.parametrize("voters", [1, 3, 5])
def test_members_without_a_vote_report_a_joiner_again_that_asks_again(voters: int) -> None:
    world = World(1)
    ensemble = world.add_members(voters)
    fleet = world.add_members(12, votes=False)
    world.start()
    world.expect_agreement(30.0)
    world.run(5.0)
    joiner = world.add("joiner:7400", seeds=[fleet[0]], votes=False)
    world.link(fleet, ensemble, Link(loss=1.0))
    world.start(joiner)
    world.run(0.25)  # too short for any probe to fail
    world.heal()
    assert world.view_of(joiner) is None
    assert world.run_until(lambda: world.view_of(joiner) is not None, 10.0)
