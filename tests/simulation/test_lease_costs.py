"""What leases cost: few messages, also after the network was slow for a while."""

import pytest

from rapid.protocol.messages import LeaseMessage, Message
from rapid.simulation import World
from rapid.simulation.links import Link, Uniform
from rapid.simulation.world import ANY
from tests.support.markers import SLOW

MOST = 5.5
"""Messages about leases for each member and second."""


@pytest.mark.parametrize("members", [5, pytest.param(30, marks=SLOW)])
def test_members_use_the_same_keeper_again_when_the_links_are_good(members: int) -> None:
    world = World(1)
    world.add_members(members)
    world.start()
    world.run_until(world.agreed, 30.0)
    for process in world.live:
        world.call(process, lambda node, now: node.use_lease(True, now))
    count = 0

    def watch(_: object, message: Message) -> None:
        nonlocal count
        count += isinstance(message, LeaseMessage)

    world.link(ANY, ANY, Link(latency=Uniform(0.05, 0.15)))
    world.run(20.0)
    world.heal()
    world.run(15.0)  # members that have slowed their renewals speed up again, and fall into step
    assert world.agreed()
    world.watch(watch)
    world.run(20.0)
    assert count / members / 20 <= MOST
